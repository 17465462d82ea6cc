mod attempts;
mod cuts;
mod deferral;
mod effects;

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineOptions, Environment, Medium, TierSpec};
use thermocline_proto::v1;
use thermocline_proto::v1::condition::Expected;

use super::*;
use crate::command::{Command, Split};
use crate::feed::{Cursor, Journal, Page, Span};
use crate::machine::{Beginning, Group, MemoryStore, Snapshot, Step};
use crate::operation::{Change, Operation, Update, plain, span_of};
use crate::session::ClientId;
use crate::{Epoch, NodeId, Role, ShardDescriptor, ShardId};

const LEFT: ReplicaId = ReplicaId(5);
const RIGHT: ReplicaId = ReplicaId(6);
const REQUEST: RequestId = RequestId { client: ClientId([7; 16]), sequence: 1, retry: false };

struct AnyMembers;

impl Group for AnyMembers {
    fn beginning(&self, _: &Split) -> Result<Option<Beginning>, MachineError> {
        Ok(Some(Beginning { applied: "begin".into(), membership: "members".into() }))
    }

    fn places(&self) -> Result<Option<Vec<(NodeId, Role)>>, MachineError> {
        Ok(None)
    }
}

/// A leader's state machine.
struct Shard<S> {
    machine: Machine<S>,
    index: u64,
    wall_ms: u64,
}

impl<S: ShardStore> Shard<S> {
    fn open(replica: ReplicaId, store: Arc<S>, index: u64) -> Self {
        Self { machine: Machine::open(replica, Role::Data, store).unwrap(), index, wall_ms: 1000 }
    }

    fn begun(store: S) -> Self {
        let mut shard = Self::open(LEFT, Arc::new(store), 0);
        let whole = ShardDescriptor { shard: ShardId(1), range: KeyRange::all(), epoch: Epoch(1), version_base: 0 };
        shard.apply(Command::Begin(whole).encode());
        shard
    }

    fn reopened(&self, replica: ReplicaId) -> Self {
        Self::open(replica, Arc::clone(self.machine.store()), self.index)
    }

    fn apply(&mut self, command: Bytes) {
        self.index += 1;
        let election = Election { term: 1, leader: self.machine.replica() };
        let applied = self.index.to_string().into();
        let step = Step { index: self.index, election, command: Some(command), applied, membership: None };
        self.machine.apply(vec![step], &AnyMembers).unwrap();
    }

    fn run_all(&mut self, kinds: Vec<Kind>, request: Option<RequestId>) -> Vec<Outcome> {
        let epoch = self.machine.descriptor().unwrap().epoch.0;
        let operations = kinds.into_iter().map(|kind| Operation { epoch, ..operation::new(kind, request) }).collect();
        self.apply(operation::encode(wire::Operations { at_millis: 0, wall_ms: self.wall_ms, operations }));
        self.machine.ledger().take_outcomes(self.index).unwrap()
    }

    fn run(&mut self, kind: Kind) -> Outcome {
        self.run_all(vec![kind], None).remove(0)
    }

    fn version_of(&mut self, kind: Kind) -> u64 {
        match self.run(kind) {
            Outcome::Done(version) | Outcome::Prepared(version) => version,
            other => panic!("{other:?}"),
        }
    }

    /// Locks keys for a new transaction.
    fn start(&mut self, keys: &[&'static str]) -> wire::TransactionId {
        wire::TransactionId { anchor: keys[0].into(), version: self.version_of(prepare(None, keys)) }
    }

    fn finish(&mut self, transaction: &wire::TransactionId, version: u64) {
        let span = Some(span_of(&self.machine.descriptor().unwrap().range));
        self.version_of(Kind::Finish(wire::Finish { transaction: Some(transaction.clone()), span, version }));
    }

    fn stored(&self, key: &str) -> Option<(Bytes, u64)> {
        self.machine.store().peek(key.as_bytes()).unwrap().map(|record| (record.value, record.version))
    }
}

fn on_disk() -> (tempfile::TempDir, Shard<Engine>) {
    let directory = tempfile::tempdir().unwrap();
    let tiers = vec![TierSpec::new("hot", 0, Medium::Nvme, directory.path().join("hot"), 1 << 30)];
    let engine = Engine::open(EngineOptions::new(tiers, 64 << 20), Environment::system(1)).unwrap();
    (directory, Shard::begun(engine))
}

fn put(key: &'static str, ttl_ms: u64) -> Kind {
    let change = Change { expiry: Some(v1::Expiry { ttl_ms, at_ms: 0 }), ..plain(key.into(), Some("put".into())) };
    Kind::Update(Update { conditions: Vec::new(), changes: vec![change] })
}

fn require(key: &'static str, expected: Expected) -> Kind {
    let condition = v1::Condition { key: key.into(), expected: Some(expected) };
    Kind::Update(Update { conditions: vec![condition], changes: Vec::new() })
}

fn prepare(transaction: Option<&wire::TransactionId>, keys: &[&'static str]) -> Kind {
    let changes = keys.iter().map(|key| plain((*key).into(), Some("staged".into()))).collect();
    let update = Some(Update { conditions: Vec::new(), changes });
    Kind::Prepare(wire::Prepare { transaction: transaction.cloned(), update, ..wire::Prepare::default() })
}

/// The first prepare of commands that share a transaction. Each value is its step.
fn prepare_steps(steps: &[(&'static str, u32)]) -> Kind {
    let changes = steps.iter().map(|&(key, step)| Change { step, ..plain(key.into(), Some(step.to_string().into())) });
    let update = Some(Update { conditions: Vec::new(), changes: changes.collect() });
    Kind::Prepare(wire::Prepare { update, ..wire::Prepare::default() })
}

fn commit(transaction: &wire::TransactionId, version: u64) -> Kind {
    Kind::Commit(wire::Decision { transaction: Some(transaction.clone()), version, spans: Vec::new() })
}

fn listed(key: &'static str, version: u64) -> wire::RecordList {
    wire::RecordList { records: vec![v1::Record { key: key.into(), value: "put".into(), version }], orphans: false }
}

#[test]
fn an_expired_record_stays_gone_under_a_leader_with_a_slower_clock() {
    let (_directory, mut shard) = on_disk();
    let version = shard.version_of(put("a", 500));
    shard.wall_ms = 1499;
    shard.version_of(Kind::Reclaim(listed("a", version)));
    shard.version_of(require("a", Expected::VersionEquals(version)));
    shard.wall_ms = 1500;
    shard.version_of(Kind::Tick("a".into()));

    let mut slower = shard.reopened(LEFT);
    assert_eq!(slower.run(require("a", Expected::Exists(true))), Outcome::ConditionFailed(failure(0, None)));
    slower.version_of(Kind::Reclaim(listed("a", version)));
    assert_eq!(slower.stored("a"), None);
}

#[test]
fn a_clock_reset_needs_the_same_clock_and_epoch_and_outlasts_a_restart_a_split_and_a_snapshot() {
    let reset = |epoch, from_ms| crate::machine::clock_reset::encode(wire::ClockReset { epoch, from_ms, to_ms: 1000 });
    let in_the_future = || {
        let mut shard = Shard { wall_ms: 9000, ..Shard::begun(MemoryStore::default()) };
        shard.version_of(Kind::Tick("a".into()));
        shard
    };
    let clock = |shard: &Shard<_>| shard.machine.ledger().clock_ms();
    let mut shard = in_the_future();
    for (epoch, from_ms, after) in [(2, 9000, 9000), (1, 8999, 9000), (1, 9000, 1000)] {
        shard.apply(reset(epoch, from_ms));
        assert_eq!([clock(&shard), clock(&shard.reopened(LEFT))], [after; 2]);
    }
    let split = Split { at: "m".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    let mut lagging = in_the_future();
    lagging.machine.install(&Snapshot::take(&**shard.machine.store(), RIGHT, Role::Data).unwrap()).unwrap();
    assert_eq!([clock(&shard.reopened(RIGHT)), clock(&lagging), clock(&lagging.reopened(LEFT))], [1000; 3]);
}

#[test]
fn a_stub_keeps_its_version_and_never_replaces_a_newer_value() {
    let (_directory, mut shard) = on_disk();
    let first = shard.version_of(put("a", 0));
    shard.version_of(Kind::Archive(listed("a", first)));
    assert_eq!(shard.stored("a"), Some((Bytes::new(), first)));
    assert!(matches!(
        shard.run(Kind::SetExpiry(wire::SetExpiry { key: "a".into(), expiry: None })),
        Outcome::Archived(_)
    ));
    shard.version_of(Kind::Recall(listed("a", first)));
    assert_eq!(shard.stored("a"), Some(("put".into(), first)));

    let outcomes = shard.run_all(vec![put("a", 0), Kind::Archive(listed("a", first))], None);
    let (value, second) = shard.stored("a").unwrap();
    assert_eq!((value, &outcomes[0]), ("put".into(), &Outcome::Done(second)));
}

#[test]
fn a_range_delete_waits_for_locks_and_needs_its_own_entry() {
    let (_directory, mut shard) = on_disk();
    let delete = Kind::DeleteRange(span_of(&KeyRange::new("a", "c").unwrap()));
    assert_eq!(shard.run_all(vec![put("a", 0), put("c", 0), delete.clone()], None)[2], blocked(Obstacle::Invalid));
    let transaction = shard.start(&["b"]);
    assert_eq!(shard.run(delete.clone()), blocked(Obstacle::Locked));
    shard.finish(&transaction, 0);
    shard.version_of(delete);
    assert_eq!(["a", "b", "c"].map(|key| shard.stored(key).is_some()), [false, false, true]);
}

#[test]
fn small_operations_that_rewrite_large_values_do_not_pile_up_in_one_entry() {
    let mut shard = Shard::begun(MemoryStore::default());
    let changes = vec![plain("a".into(), Some(vec![0; 5 << 20].into()))];
    shard.version_of(Kind::Update(Update { conditions: Vec::new(), changes }));
    let rewrite = Kind::SetExpiry(wire::SetExpiry { key: "a".into(), expiry: None });
    let outcomes = shard.run_all(vec![rewrite.clone(); 100], None);
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == blocked(Obstacle::Locked)).count(), 98);
    shard.version_of(rewrite);
}

#[test]
fn a_change_that_the_engine_would_refuse_does_not_stop_the_replica() {
    let (_directory, mut shard) = on_disk();
    assert_eq!(shard.run(put("", 0)), blocked(Obstacle::Invalid));
}

#[test]
fn an_aborted_transaction_cannot_commit_even_if_its_first_prepare_arrives_again() {
    let mut shard = Shard::begun(MemoryStore::default());
    let transaction = shard.start(&["a"]);
    assert_eq!(shard.run(Kind::Abort(transaction.clone())), blocked(Obstacle::Aborted));
    shard.start(&["a"]);
    assert_eq!(shard.run(commit(&transaction, 1 << 30)), blocked(Obstacle::Aborted));
}

#[test]
fn changes_are_staged_under_earlier_locks_only_while_those_are_held() {
    for is_aborted in [true, false] {
        let mut shard = Shard::begun(MemoryStore::default());
        let lock = wire::Prepare { lock_keys: vec!["a".into()], ..wire::Prepare::default() };
        let version = shard.version_of(Kind::Prepare(lock.clone()));
        let transaction = wire::TransactionId { anchor: "a".into(), version };
        assert_eq!(shard.run(put("a", 0)), blocked(Obstacle::Locked));
        if is_aborted {
            shard.run(Kind::Abort(transaction.clone()));
        }
        let Kind::Prepare(changes) = prepare(Some(&transaction), &["a"]) else { panic!("not a prepare") };
        let mode = wire::PrepareMode::Stage.into();
        shard.run(Kind::Prepare(wire::Prepare { lock_keys: lock.lock_keys, mode, ..changes }));
        assert_eq!(shard.run(commit(&transaction, 1 << 30)) == blocked(Obstacle::Aborted), is_aborted);
        shard.finish(&transaction, 1 << 30);
        assert_eq!(shard.stored("a"), (!is_aborted).then(|| ("staged".into(), 1 << 30)));
    }
}

#[test]
fn a_delayed_prepare_does_not_apply_a_change_twice() {
    let mut shard = Shard::begun(MemoryStore::default());
    let (transaction, decided) = (wire::TransactionId { anchor: "elsewhere".into(), version: 1 }, 1 << 30);
    shard.version_of(prepare(Some(&transaction), &["z"]));
    assert_eq!(shard.run(put("z", 0)), blocked(Obstacle::Locked));
    shard.finish(&transaction, decided);
    assert_eq!(shard.stored("z"), Some(("staged".into(), decided)));

    let later = shard.version_of(put("z", 0));
    assert!(later > decided);
    shard.version_of(prepare(Some(&transaction), &["z"]));
    shard.finish(&transaction, decided);
    assert_eq!((shard.stored("z"), shard.machine.ledger().locks()), (Some(("put".into(), later)), 0));
}

#[test]
fn the_feed_has_each_step_of_a_transaction_under_its_own_version() {
    let mut shard = Shard::begun(MemoryStore::default());
    let version = shard.version_of(prepare_steps(&[("a", 0), ("a", 1), ("a", 5000), ("b", 1)]));
    shard.run(put("c", 0));
    let (mut shard, journal, decided) = (shard.reopened(LEFT), Arc::new(Journal::new(1 << 20)), 1 << 30);
    shard.machine.record_in(Arc::clone(&journal), shard.index).unwrap();
    let (mut cursor, mut page) = (Cursor::new(Span::ALL, shard.machine.position().unwrap()), Page::new(1 << 20, false));
    shard.finish(&wire::TransactionId { anchor: "a".into(), version }, decided);

    journal.read(&mut cursor, shard.machine.position().unwrap(), &mut page);
    let seen = page.into_changes().into_iter().map(|change| (change.key[0], change.version - decided));
    assert_eq!(seen.collect::<Vec<_>>(), [(b'a', 0), (b'a', 1), (b'b', 1), (b'a', 5000)]);
    assert_eq!(shard.stored("a"), Some(("5000".into(), decided + 5000)));
    assert!(shard.version_of(put("a", 0)) > decided + 5000);
}

#[test]
fn the_locks_of_steps_share_a_record_that_follows_a_split_and_a_snapshot() {
    let stored = |shard: &Shard<MemoryStore>, replica| {
        let found = shard.machine.store().records(&records::key(records::SESSION, replica)).unwrap();
        let besides_header = found.iter().filter(|(key, _)| crate::ledger::is_ledger_record(key)).count() - 1;
        (besides_header, shard.reopened(replica).machine.ledger().locks())
    };
    let mut shard = Shard::begun(MemoryStore::default());
    let version =
        shard.version_of(Kind::Prepare(wire::Prepare { lock_keys: vec!["a".into()], ..wire::Prepare::default() }));
    let transaction = wire::TransactionId { anchor: "a".into(), version };
    let Kind::Prepare(steps) = prepare_steps(&[("a", 1), ("x", 1), ("y", 2)]) else { panic!("not a prepare") };
    shard.version_of(Kind::Prepare(wire::Prepare { transaction: Some(transaction.clone()), ..steps }));
    shard.run(put("b", 0));
    assert_eq!(stored(&shard, LEFT), (1, 3));

    let split = Split { at: "m".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    assert_eq!([stored(&shard, LEFT), stored(&shard, RIGHT)], [(1, 1), (1, 2)]);
    let mut moved = Shard::begun(MemoryStore::default());
    for kind in [prepare_steps(&[("outdated", 1)]), put("b", 0), prepare_steps(&[("outdated and deferred", 1)])] {
        moved.version_of(kind);
    }
    moved.machine.install(&Snapshot::take(&**shard.machine.store(), RIGHT, Role::Data).unwrap()).unwrap();
    shard.finish(&transaction, 1 << 30);
    assert_eq!([stored(&shard, LEFT), stored(&moved, LEFT)], [(0, 0), (1, 2)]);
}

#[test]
fn a_retried_request_gets_the_outcome_of_its_committed_attempt() {
    let mut shard = Shard::begun(MemoryStore::default());
    let transaction = shard.start(&["a"]);
    shard.run_all(vec![commit(&transaction, 9000)], Some(REQUEST));
    shard.finish(&transaction, 9000);
    let reject = Kind::Reject(wire::Reject { anchor: "a".into(), failed: None });
    assert_eq!(shard.run_all(vec![prepare(None, &["a"]), reject], Some(REQUEST)), vec![Outcome::Done(9000); 2]);
    assert_eq!(shard.machine.ledger().locks(), 0);
}

#[test]
fn locks_and_decisions_follow_their_keys_through_a_split_and_a_snapshot() {
    let mut shard = Shard::begun(MemoryStore::default());
    shard.start(&["a", "x"]);
    let committed = shard.start(&["y"]);
    shard.version_of(commit(&committed, 9000));
    let split = Split { at: "m".into(), epoch: Epoch(1), right: ShardId(2), replicas: vec![(LEFT, RIGHT)] };
    shard.apply(Command::Split(split).encode());
    let counts = |shard: &Shard<_>| (shard.machine.ledger().locks(), shard.machine.ledger().decisions());
    assert_eq!(
        [counts(&shard), counts(&shard.reopened(LEFT)), counts(&shard.reopened(RIGHT))],
        [(1, 0), (1, 0), (2, 1)]
    );

    let mut moved = Shard::begun(MemoryStore::default());
    moved.start(&["outdated"]);
    moved.machine.install(&Snapshot::take(&**shard.machine.store(), RIGHT, Role::Data).unwrap()).unwrap();
    assert_eq!([counts(&moved), counts(&moved.reopened(LEFT))], [(2, 1); 2]);
    assert_eq!(moved.run(Kind::Abort(committed)), Outcome::Done(9000));
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_only_for_the_locks_that_it_found_in_its_range() {
    let mut shard = Shard::begun(MemoryStore::default());
    let (ledger, second) = (Arc::clone(shard.machine.ledger()), std::time::Duration::from_secs(1));
    let (transaction, all) = (shard.start(&["a"]), KeyRange::all());
    assert_eq!(ledger.readable(&KeyRange::single(b"b"), second).await, Some(1000));
    assert_eq!(ledger.readable(&all, second).await, None);

    let mut read = std::pin::pin!(ledger.readable(&all, second));
    assert!(futures::poll!(&mut read).is_pending());
    shard.start(&["b"]);
    shard.finish(&transaction, 0);
    assert_eq!(read.await, Some(1000));
}

/// A program of Redis commands on the key `a`.
fn redis(lines: &[&'static str]) -> Kind {
    let mut program = thermocline_structures::Program::new(thermocline_structures::Protocol::Resp2, 0);
    lines.iter().for_each(|line| program.push(&line.split(' ').map(Bytes::from).collect::<Vec<_>>()));
    Kind::Program(wire::Program { keys: vec!["a".into()], code: program.encode(), ..wire::Program::default() })
}

#[test]
fn programs_that_read_much_and_write_nothing_do_not_pile_up_in_one_entry() {
    let mut shard = Shard::begun(MemoryStore::default());
    shard.run(redis(&["SETRANGE a 8000000 x"]));
    let outcomes = shard.run_all(vec![redis(&["STRLEN a"; 5]); 3], None);
    assert!(matches!(outcomes[..2], [Outcome::Reply(_), Outcome::Reply(_)]));
    assert_eq!(outcomes[2], blocked(Obstacle::Locked));
    assert_eq!(shard.run(redis(&["STRLEN a"])), Outcome::Reply(":8000001\r\n".into()));
}

#[test]
fn only_commands_that_need_the_value_recall_a_stub() {
    let (_directory, mut shard) = on_disk();
    let version = shard.version_of(put("a", 5000));
    shard.version_of(Kind::Archive(listed("a", version)));
    assert!(matches!(shard.run(redis(&["APPEND a x"])), Outcome::Archived(_)));
    let outcome = shard.run(redis(&["EXISTS a", "TYPE a", "TTL a", "DEL a"]));
    assert_eq!(outcome, Outcome::Reply(":1\r\n+string\r\n:5\r\n:1\r\n".into()));
    assert_eq!(shard.stored("a"), None);
}
