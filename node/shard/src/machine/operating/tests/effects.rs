//! Entries that the leader has evaluated.

use thermocline_engine::{ApplyEntry, CallerRecord, Effort, LogicalHash, RecordChange};

use super::*;
use crate::evaluation::{Context, Evaluated};
use crate::machine::{Exported, ExportedData, HashDone, RangeOf, StoredRecord};

const STALE: Outcome = blocked(Obstacle::Locked);

/// An engine whose data the state machine cannot read.
struct WriteOnly(Arc<Engine>);

fn forbidden<T>() -> Result<T, EngineError> {
    Err(EngineError::Corrupt { tier: "hot".into(), key: "a".into(), detail: "apply may only write changes".into() })
}

impl ShardStore for WriteOnly {
    const WAITS: bool = false;

    fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<(), EngineError> {
        self.0.apply_changes(changes, records)
    }

    fn records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        self.0.caller_records(prefix)
    }

    fn apply(
        &self,
        _: &[ApplyEntry],
        _: &mut dyn FnMut(&[WriteOutcome]) -> Vec<CallerRecord>,
    ) -> Result<Vec<WriteOutcome>, EngineError> {
        forbidden()
    }

    fn get(&self, _: &[u8]) -> Result<Option<StoredRecord>, EngineError> {
        forbidden()
    }

    fn logical_hash(&self, _: &KeyRange) -> Result<LogicalHash, EngineError> {
        forbidden()
    }

    fn hash_later(&self, _: KeyRange, _: Effort, done: HashDone) {
        done(forbidden());
    }

    fn export(&self, _: &[Bytes], _: RangeOf<'_>) -> Result<Exported, EngineError> {
        forbidden()
    }

    fn install(&self, _: &KeyRange, _: &ExportedData, _: &[CallerRecord]) -> Result<(), EngineError> {
        forbidden()
    }

    fn sync(&self) -> Result<(), EngineError> {
        ShardStore::sync(&*self.0)
    }
}

fn write_only() -> (tempfile::TempDir, Shard<WriteOnly>) {
    let (directory, shard) = on_disk();
    (directory, Shard::open(LEFT, Arc::new(WriteOnly(Arc::clone(shard.machine.store()))), shard.index))
}

impl Shard<WriteOnly> {
    fn evaluate(&self, kinds: Vec<Kind>, request: Option<RequestId>) -> Vec<Evaluated> {
        let group: Vec<_> =
            kinds.into_iter().map(|kind| Operation { epoch: 1, ..operation::new(kind, request) }).collect();
        let context = Context { range: &KeyRange::all(), term: 1, now_ms: self.wall_ms };
        context.evaluate(&group, &Stored(&*self.machine.store().0), || false).unwrap()
    }

    fn commit(&mut self, evaluated: Vec<Evaluated>) -> Vec<Outcome> {
        let (effects, replies): (Vec<_>, Vec<_>) = evaluated.into_iter().map(|one| (one.effect, one.reply)).unzip();
        self.apply(operation::encode_effects(wire::Effects { at_millis: 0, wall_ms: self.wall_ms, effects }));
        let outcomes = self.machine.ledger().take_outcomes(self.index).unwrap().into_iter().zip(replies);
        outcomes
            .map(|(outcome, reply)| reply.filter(|_| matches!(outcome, Outcome::Done(_))).unwrap_or(outcome))
            .collect()
    }
}

#[test]
fn effects_reach_the_state_of_unevaluated_entries_without_a_read_in_apply() {
    let ((_first, mut unevaluated), (_second, mut leader)) = (on_disk(), write_only());
    let mut both = |wall_ms, kinds: Vec<Kind>| {
        (unevaluated.wall_ms, leader.wall_ms) = (wall_ms, wall_ms);
        assert_eq!(leader.commit(leader.evaluate(kinds.clone(), None)), unevaluated.run_all(kinds, None));
        let records = |engine: &Engine| ShardStore::scan(engine, &KeyRange::all(), false, 1000).unwrap();
        assert_eq!(records(&leader.machine.store().0), records(unevaluated.machine.store()));
        unevaluated.stored("a").map_or(0, |(_, version)| version)
    };
    let expire =
        Kind::SetExpiry(wire::SetExpiry { key: "a".into(), expiry: Some(v1::Expiry { ttl_ms: 50, at_ms: 0 }) });
    both(1000, vec![expire.clone(), redis(&["RPUSH a 1 2"; 100]), redis(&["LPOP a"]), redis(&["LRANGE a 0 3"])]);
    let version = both(1000, vec![put("a", 500), require("a", Expected::Exists(true)), redis(&["APPEND a x"])]);
    both(1010, vec![require("a", Expected::Absent(true)), require("a", Expected::VersionEquals(version))]);
    both(1020, vec![Kind::Archive(listed("a", version))]);
    both(1030, vec![expire.clone(), redis(&["APPEND a x"])]);
    assert_eq!(both(1040, vec![Kind::Recall(listed("a", version))]), version);
    let version = both(1050, vec![expire]);
    assert_eq!(both(1100, vec![Kind::Reclaim(listed("a", version))]), 0);
    for expected in [Expected::Exists(true), Expected::Absent(true)] {
        let Kind::Update(update) = require("a", expected) else { panic!("not an update") };
        let prepare = wire::Prepare { update: Some(update), condition_indexes: vec![7], ..wire::Prepare::default() };
        both(1100, vec![Kind::Prepare(prepare)]);
    }
    assert_eq!(leader.machine.ledger().locks(), 1);
}

#[test]
fn effects_of_another_term_or_epoch_are_refused() {
    let (_directory, mut shard) = write_only();
    let [mut first, second] = [(); 2].map(|()| shard.evaluate(vec![redis(&["INCR a"]); 2], None));
    first[0].effect.guard.as_mut().unwrap().term = 0;
    assert_eq!(shard.commit(first), [STALE, STALE]);
    let split = Split { at: "m".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    assert_eq!(shard.commit(second), [Outcome::WrongEpoch(2), STALE]);
    assert!(Engine::peek(&shard.machine.store().0, b"a").unwrap().is_none());
}

#[test]
fn effects_are_refused_if_the_shards_clock_disagrees_on_an_expiry() {
    let (_directory, mut shard) = write_only();
    shard.version_of(put("a", 500));
    let saw_it = shard.evaluate(vec![redis(&["PERSIST a"])], None);
    shard.wall_ms = 1500;
    let [hid_it, again] = [(); 2].map(|()| shard.evaluate(vec![redis(&["PERSIST a"])], None));
    shard.wall_ms = 1499;
    assert_eq!(shard.commit(hid_it), [STALE]);
    shard.wall_ms = 1500;
    assert_eq!(shard.commit(saw_it), [STALE]);
    assert_eq!(shard.commit(again), [Outcome::Reply(":0\r\n".into())]);
}

#[test]
fn a_retry_gets_its_first_outcome_and_voids_the_effects_that_build_on_it() {
    let (_directory, mut shard) = write_only();
    let (exists, failed) = (require("a", Expected::Exists(true)), Outcome::ConditionFailed(failure(0, None)));
    assert_eq!(shard.commit(shard.evaluate(vec![exists.clone()], Some(REQUEST)))[0], failed);
    shard.version_of(put("a", 0));
    assert_eq!(shard.commit(shard.evaluate(vec![exists, redis(&["APPEND a x"])], Some(REQUEST))), [failed, STALE]);
}

#[test]
fn a_group_ends_at_its_size_limit_and_before_a_version_that_is_not_assigned() {
    let (_directory, shard) = write_only();
    assert_eq!(shard.evaluate(vec![redis(&["SETRANGE a 600000 x"]); 5], None).len(), 2);
    for expected in [Expected::Absent(true), Expected::VersionEquals(u64::MAX)] {
        assert_eq!(shard.evaluate(vec![put("a", 0), require("a", expected)], None).len(), 1);
    }
}

#[test]
fn a_program_whose_effect_is_too_large_for_an_entry_is_logged_unevaluated_and_ends_its_group() {
    let (_directory, shard) = write_only();
    let large = redis(&["SETRANGE a 8000000 x", "SETRANGE b 8000000 x"]);
    let evaluated = shard.evaluate(vec![large.clone(), redis(&["APPEND a x"])], None);
    let command = operation::unevaluated(Operation { epoch: 1, ..operation::new(large, None) });
    assert!(matches!(&evaluated[..], [only] if only.effect == command && only.reply.is_none()));
    assert!(shard.evaluate(vec![redis(&["SETRANGE a 8000000 x"])], None)[0].effect.guard.is_some());
}

#[test]
fn an_unevaluated_write_of_an_unreadable_record_halts_a_replica_unless_it_is_the_only_copy() {
    let (_directory, mut shard) = write_only();
    shard.machine.set_only_copy(true);
    assert_eq!(shard.run(redis(&["INCR a"])), blocked(Obstacle::Locked));
    shard.machine.set_only_copy(false);
    let operations = vec![Operation { epoch: 1, ..operation::new(redis(&["INCR a"]), None) }];
    let command = Some(operation::encode(wire::Operations { at_millis: 0, wall_ms: 0, operations }));
    let election = Election { term: 1, leader: LEFT };
    let step = Step { index: shard.index + 1, election, command, applied: "at".into(), membership: None };
    assert!(shard.machine.apply(vec![step], &AnyMembers).unwrap_err().unreadable().is_some());
}
