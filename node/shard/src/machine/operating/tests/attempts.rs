//! The receipts of the nodes' attempts.

use super::*;
use crate::evaluation::Context;
use crate::session::receipt::{EXPIRED, Receipt};
use crate::session::staged_receipt;

const FENCED: Outcome = blocked(Obstacle::Aborted);

/// Attempts that are in flight together.
fn id(number: u32) -> wire::AttemptId {
    wire::AttemptId { session: 9, sequence: number.into(), slot: number, confirmed: 0 }
}

fn resolve(key: &'static str, number: u32) -> Kind {
    Kind::Resolve(wire::Resolve { key: key.into(), attempt: Some(id(number)) })
}

fn attempt(kind: Kind, number: u32) -> Operation {
    Operation { epoch: 1, attempt: Some(id(number)), ..operation::new(kind, None) }
}

impl Shard<MemoryStore> {
    fn effect_of(&self, operation: Operation) -> wire::Effect {
        let context = Context { range: &KeyRange::all(), term: 1, now_ms: self.wall_ms };
        context.evaluate(&[operation], &Stored(&**self.machine.store()), || false).unwrap().remove(0).effect
    }

    fn apply_effect(&mut self, effect: wire::Effect) -> Outcome {
        let entry = wire::Effects { at_millis: 0, wall_ms: self.wall_ms, effects: vec![effect] };
        self.apply(operation::encode_effects(entry));
        self.machine.ledger().take_outcomes(self.index).unwrap().remove(0)
    }
}

#[test]
fn an_attempt_is_applied_once_or_fenced() {
    for is_evaluated in [true, false] {
        let mut shard = Shard::begun(MemoryStore::default());
        let increment = |shard: &mut Shard<MemoryStore>, number| {
            let operation = attempt(redis(&["INCR a"]), number);
            let effect = if is_evaluated { shard.effect_of(operation) } else { operation::unevaluated(operation) };
            shard.apply_effect(effect)
        };
        increment(&mut shard, 1);
        let original = Outcome::Reply(":1\r\n".into());
        assert_eq!([increment(&mut shard, 1), shard.run(resolve("a", 1))], [original.clone(), original]);
        assert_eq!([shard.run(resolve("a", 2)), increment(&mut shard.reopened(LEFT), 2)], [FENCED; 2]);
        assert_eq!(shard.stored("a").unwrap().0, "1");
    }
}

#[test]
fn blind_sets_and_commands_without_changes_log_no_reply() {
    let mut shard = Shard::begun(MemoryStore::default());
    let sets = shard.effect_of(attempt(redis(&["SET a 1", "SET a 2"]), 1));
    assert_eq!(sets.receipt.clone().unwrap().kind, Some(Receipt::Oks(2)));
    shard.apply_effect(sets);
    assert_eq!(shard.run(resolve("a", 1)), Outcome::Reply("+OK\r\n+OK\r\n".into()));

    let unchanged = shard.effect_of(attempt(redis(&["SETNX a 3"]), 2));
    assert_eq!(unchanged.receipt, None);
    shard.apply_effect(unchanged);
    assert_eq!(shard.run(resolve("a", 2)), FENCED);
}

#[test]
fn a_long_reply_follows_a_restart_a_split_and_a_snapshot() {
    let mut shard = Shard::begun(MemoryStore::default());
    shard.run(redis(&["SETRANGE a 1000 x"]));
    let original = shard.apply_effect(operation::unevaluated(attempt(redis(&["GETDEL a"]), 1)));
    assert!(matches!(&original, Outcome::Reply(reply) if reply.len() > 1000));
    let split = Split { at: "a".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    let mut moved = Shard::begun(MemoryStore::default());
    moved.machine.install(&Snapshot::take(&**shard.machine.store(), RIGHT, Role::Data).unwrap()).unwrap();
    for mut replica in [shard.reopened(RIGHT), moved.reopened(LEFT), moved] {
        assert_eq!(replica.run(resolve("a", 1)), original);
    }
}

#[test]
fn a_staged_receipt_shares_the_fate_of_its_transaction() {
    let (mut shard, reply) = (Shard::begun(MemoryStore::default()), Outcome::Reply(":5\r\n".into()));
    let with_receipt = |number| {
        let Kind::Prepare(prepare) = prepare(None, &["b"]) else { panic!("not a prepare") };
        Kind::Prepare(wire::Prepare { receipts: vec![staged_receipt("a".into(), id(number), &reply, 0)], ..prepare })
    };
    for (number, decision, outcome) in [(1, 1 << 30, reply.clone()), (2, 0, FENCED)] {
        let transaction = wire::TransactionId { anchor: "a".into(), version: shard.version_of(with_receipt(number)) };
        assert_eq!(shard.run(resolve("a", number)), blocked(Obstacle::Locked));
        shard.finish(&transaction, decision);
        assert_eq!(shard.run(resolve("a", number)), outcome);
        assert_eq!(shard.run(with_receipt(number)), blocked(Obstacle::SessionExpired));
    }
}

#[test]
fn a_watching_program_that_is_logged_unevaluated_runs_only_in_the_term_of_its_check() {
    let mut shard = Shard::begun(MemoryStore::default());
    let Kind::Program(mut program) = redis(&["SETRANGE a 8000000 x", "SETRANGE b 8000000 x"]) else {
        panic!("not a program")
    };
    program.watches.push(wire::WatchToken { key: "a".into(), token: 1 });
    let operation = attempt(Kind::Program(program), 1);
    // A member may run an older build.
    assert_eq!(shard.effect_of(Operation { attempt: None, ..operation.clone() }).guard, None);

    let effect = shard.effect_of(operation);
    assert!(matches!(kind_of(&effect), Some(Kind::Program(_))));
    let guard = effect.guard.map(|guard| wire::Guard { term: 0, ..guard });
    assert_eq!(shard.apply_effect(wire::Effect { guard, ..effect.clone() }), blocked(Obstacle::Locked));
    assert_eq!(shard.apply_effect(effect), Outcome::Reply(":8000001\r\n:8000001\r\n".into()));
}

#[test]
fn a_long_reply_is_not_staged_with_large_changes() {
    for (reply_bytes, update_bytes, is_kept) in [(8 << 20, 100, true), (8 << 20, 8 << 20, false), (100, 60 << 20, true)]
    {
        let reply = Outcome::Reply(vec![b'x'; reply_bytes].into());
        let staged = staged_receipt("a".into(), id(1), &reply, update_bytes).receipt.unwrap().kind.unwrap();
        assert_eq!(staged != EXPIRED, is_kept, "{reply_bytes} bytes of reply, {update_bytes} of changes");
    }
}
