//! Leaders that evaluate writes under latches.

mod scripts;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use thermocline_engine::{Engine, KeyRange};
use thermocline_harness::eventually;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;
use thermocline_shard::evaluation::{Attempt, Group, ReadFailure, RecordReader, Stored};
use thermocline_shard::host::{LogBounds, Resident, SubmitError, WriteError};
use thermocline_shard::machine::{Answer, Applied};
use thermocline_shard::operation::{self, Kind, Obstacle, Operation, Outcome, Update, blocked, plain, span_of};
use thermocline_shard::{NodeId, ReplicaId};
use thermocline_structures::{Program, Protocol};
use tokio::sync::{Mutex, Notify};

use super::fleet::Fleet;
use super::{ONE, SHARD, TWO, grown};

/// The key `cold` is on a device that a test can block, and the key `lost` is unreadable.
struct Device {
    engine: Arc<Engine>,
    reads: AtomicUsize,
    gate: Mutex<()>,
    has_read_cold: Notify,
}

impl RecordReader for Device {
    fn read(&self, group: Arc<Group>) -> BoxFuture<'_, Result<Attempt, ReadFailure>> {
        Box::pin(async move {
            self.reads.fetch_add(1, Ordering::SeqCst);
            let attempt = group.evaluate(&Stored(&*self.engine))?;
            if group.keys().contains(&"cold".into()) {
                self.has_read_cold.notify_one();
                drop(self.gate.lock().await);
            }
            if group.keys().contains(&"lost".into()) { Err("unreadable".into()) } else { Ok(attempt) }
        })
    }
}

struct Leader {
    resident: Arc<Resident<Engine>>,
    device: Arc<Device>,
}

/// Moves leadership to a node, and waits until a quorum has acknowledged it. An elected leader refuses writes before that.
async fn lead(fleet: &Fleet, node: NodeId) {
    let target = fleet.host(node).all().remove(0);
    let has_moved = async || {
        let (leader, _) = fleet.leader(SHARD).await;
        if leader != node {
            fleet.host(leader).all()[0].replica().transfer_to(target.replica().id()).await.unwrap();
            return None;
        }
        target.replica().read_barrier().await.ok()
    };
    eventually("leadership has moved", has_moved).await;
}

impl Leader {
    async fn on(fleet: &Fleet, node: NodeId) -> Self {
        lead(fleet, node).await;
        let host = fleet.host(node);
        let (engine, reads) = (Arc::clone(host.store()), AtomicUsize::new(0));
        let device = Arc::new(Device { engine, reads, gate: Mutex::new(()), has_read_cold: Notify::new() });
        host.evaluate_with(device.clone());
        Self { resident: host.all().remove(0), device }
    }

    async fn submit(&self, kind: Kind) -> Result<Outcome, SubmitError> {
        let epoch = self.resident.descriptor().unwrap().epoch.0;
        self.resident.submit(Operation { epoch, ..operation::new(kind, None) }).await
    }

    async fn run(&self, kind: Kind) -> Outcome {
        self.submit(kind).await.unwrap()
    }

    /// Queues operations in their order.
    async fn start(&self, kinds: Vec<Kind>) -> impl Future<Output = Vec<Outcome>> {
        let mut all = join_all(kinds.into_iter().map(|kind| self.run(kind)));
        assert!(futures::poll!(&mut all).is_pending());
        all
    }
}

async fn alone() -> (Fleet, Leader) {
    let fleet = Fleet::start_with(&[ONE], LogBounds::default()).await;
    fleet.begin(ONE, ReplicaId(10), SHARD).await;
    let leader = Leader::on(&fleet, ONE).await;
    (fleet, leader)
}

fn redis(line: &str) -> Kind {
    let mut program = Program::new(Protocol::Resp2, 0);
    program.push(&line.split(' ').map(|word| word.to_owned().into()).collect::<Vec<Bytes>>());
    Kind::Program(wire::Program { keys: program.keys().to_vec(), code: program.encode(), ..wire::Program::default() })
}

fn integer(number: usize) -> Outcome {
    Outcome::Reply(format!(":{number}\r\n").into())
}

fn put(key: &'static str, value: &'static str) -> Update {
    Update { conditions: Vec::new(), changes: vec![plain(key.into(), Some(value.into()))] }
}

#[suite::slow]
#[tokio::test]
async fn a_cold_key_delays_only_its_own_writes_which_keep_their_order_and_share_an_entry() {
    let (fleet, leader) = alone().await;
    let blocked_device = leader.device.gate.lock().await;
    let first = leader.start(vec![redis("INCR cold")]).await;
    leader.device.has_read_cold.notified().await;
    let delete = Kind::DeleteRange(span_of(&KeyRange::prefix(b"c")));
    let later = leader.start(vec![redis("INCR cold"), redis("SET cold 10"), redis("INCR cold"), delete]).await;
    let counting = leader.start(vec![redis("INCR cold"); 20]).await;

    leader.run(redis("SET hot 5")).await;
    assert_eq!(leader.device.reads.load(Ordering::SeqCst), 1, "a plain SET reads nothing");
    assert_eq!(leader.run(redis("INCR hot")).await, integer(6));

    let before = leader.resident.replica().group().last;
    drop(blocked_device);
    assert_eq!(first.await, [integer(1)]);
    assert_eq!(later.await[..3], [integer(2), Outcome::Reply("+OK\r\n".into()), integer(11)]);
    assert_eq!(counting.await, (1..=20).map(integer).collect::<Vec<_>>());
    assert!(leader.resident.replica().group().last - before < 10);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn writes_wait_in_order_behind_a_lock_and_a_prepare_out_of_key_order_yields() {
    let (fleet, leader) = alone().await;
    let prepare = wire::Prepare { update: Some(put("a", "10")), ..wire::Prepare::default() };
    let Outcome::Prepared(version) = leader.run(Kind::Prepare(prepare.clone())).await else { panic!("not prepared") };
    let yielding = wire::Prepare { mode: wire::PrepareMode::Yield.into(), ..prepare };
    let waiting = leader.start(vec![redis("INCR a"); 2]).await;
    assert_eq!(leader.run(Kind::Prepare(yielding)).await, blocked(Obstacle::Locked));
    let transaction = Some(wire::TransactionId { anchor: "a".into(), version });
    leader.run(Kind::Finish(wire::Finish { transaction, span: Some(span_of(&KeyRange::all())), version })).await;
    assert_eq!(waiting.await, [integer(11), integer(12)]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn an_unreadable_record_fails_only_the_command_that_needs_it() {
    let (fleet, leader) = alone().await;
    let results = join_all(["INCR a", "RENAME lost a", "INCR a"].map(|line| leader.submit(redis(line)))).await;
    assert!(matches!(&results[..], [Ok(_), Err(SubmitError::Read(_)), Ok(last)] if *last == integer(2)), "{results:?}");
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn large_effects_wait_for_memory_and_small_ones_do_not() {
    let (fleet, leader) = alone().await;
    let blocked_device = leader.device.gate.lock().await;
    let first = leader.start(vec![redis("SETRANGE cold 5000000 x")]).await;
    leader.device.has_read_cold.notified().await;
    let mut second = Box::pin(leader.start(vec![redis("SETRANGE large 5000000 x")]).await);
    assert_eq!(leader.run(redis("INCR small")).await, integer(1));
    assert!(futures::poll!(&mut second).is_pending());
    drop(blocked_device);
    assert_eq!([first.await, second.await].concat(), vec![integer(5_000_001); 2]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_conditional_plain_write_does_not_start_the_shards_clock() {
    let (fleet, leader) = alone().await;
    let absent = v1::Condition { key: "a".into(), expected: Some(v1::condition::Expected::Absent(true)) };
    let create = Kind::Update(Update { conditions: vec![absent], ..put("a", "1") });
    let outcomes = leader.start(vec![create; 2]).await.await;
    assert!(
        matches!(outcomes[..], [Outcome::Done(version), Outcome::ConditionFailed(failed)] if failed.actual_version == version)
    );
    assert_eq!(leader.resident.ledger().clock_ms(), 0);
    fleet.stop().await;
}

/// Increments a key that another leader increments by 10 after it was read.
async fn increment_across_leaders(fleet: &Fleet) -> Result<Outcome, SubmitError> {
    let leader = Leader::on(fleet, ONE).await;
    let blocked_device = leader.device.gate.lock().await;
    let mut stale = Box::pin(leader.submit(redis("INCR cold")));
    tokio::select! {
        early = &mut stale => return early,
        () = leader.device.has_read_cold.notified() => {}
    }
    assert_eq!(Leader::on(fleet, TWO).await.submit(redis("INCRBY cold 10")).await?, integer(10));
    lead(fleet, ONE).await;
    drop(blocked_device);
    stale.await
}

#[suite::slow]
#[tokio::test]
async fn a_command_is_evaluated_again_if_another_leader_came_between_its_read_and_its_entry() {
    // A stall of the machine ends a leader's lease. Resubmitting would not be stale, so the whole scenario is repeated.
    for _ in 0..3 {
        let fleet = grown().await;
        let outcome = Box::pin(increment_across_leaders(&fleet)).await;
        fleet.stop().await;
        if !matches!(outcome, Err(SubmitError::Write(WriteError::NotLeader { .. }))) {
            assert_eq!(outcome.unwrap(), integer(11));
            return;
        }
    }
    panic!("a leader refused a write in every attempt");
}

#[suite::slow]
#[tokio::test]
async fn a_load_does_not_insert_a_locked_key() {
    let (fleet, leader) = alone().await;
    let prepare = wire::Prepare { update: Some(put("b", "10")), ..wire::Prepare::default() };
    assert!(matches!(leader.run(Kind::Prepare(prepare)).await, Outcome::Prepared(_)));
    let epoch = leader.resident.descriptor().unwrap().epoch;
    for (keys, is_refused) in [(["a", "b"], true), (["a", "c"], false)] {
        let records = keys.map(|key| v1::TieredRecord { key: key.into(), ..v1::TieredRecord::default() }).to_vec();
        let request = v1::LoadRecordsRequest { records, ..v1::LoadRecordsRequest::default() };
        let Applied::Writes(answers) = leader.resident.load(epoch, request).await.unwrap() else { panic!("no answer") };
        assert_eq!(matches!(answers[..], [Answer::Frozen]), is_refused, "{keys:?}: {answers:?}");
    }
    fleet.stop().await;
}
