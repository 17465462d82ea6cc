//! Replicas that have the data, answer reads and never vote.

use std::collections::BTreeSet;
use std::time::Duration;

use thermocline_engine::KeyRange;
use thermocline_harness::eventually;
use thermocline_shard::host::{Consistency, LogBounds};
use thermocline_shard::job::{JobKind, JobOutcome};
use thermocline_shard::{NodeId, ReplicaId, ShardId};

use super::fleet::Fleet;
use super::logs::{SMALL, value};
use super::merging::{ALONE, told};
use super::{FOUR, ONE, SHARD, THREE, TWO, grown_with};

const READER: ReplicaId = ReplicaId(50);
const RIGHT: ShardId = ShardId(2);

/// Two data replicas, a witness and a reader.
async fn with_reader(log_bounds: LogBounds) -> Fleet {
    let fleet = grown_with(log_bounds).await;
    fleet.job(SHARD, 3, JobKind::AddReader { replica: READER, node: FOUR }).await;
    fleet
}

/// The reader shows what was acknowledged a moment ago.
async fn answers(fleet: &Fleet, key: &'static str) {
    fleet.put(key).await;
    let host = fleet.host(FOUR);
    eventually("the reader answers", async || {
        let owner = host.owner(key.as_bytes())?;
        let reading = owner.begin_read(&KeyRange::single(key.as_bytes()), Consistency::Follower).await.ok()?;
        assert!(host.store().get(key.as_bytes()).unwrap().is_some(), "{key}");
        reading.confirm().ok()
    })
    .await;
}

async fn follower(fleet: &Fleet) -> NodeId {
    if fleet.leader(SHARD).await.0 == ONE { TWO } else { ONE }
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_answers_whoever_leads_and_after_a_restart_and_no_write_counts_on_it() {
    let fleet = with_reader(LogBounds::default()).await;
    answers(&fleet, "key100").await;
    let (leader, other) = (fleet.leader(SHARD).await.0, follower(&fleet).await);
    fleet.cut(leader);
    eventually("another one leads", async || (fleet.leader(SHARD).await.0 == other).then_some(())).await;
    answers(&fleet, "key101").await;
    fleet.join(leader);
    fleet.restart(FOUR).await;
    answers(&fleet, "key102").await;
    fleet.settled(SHARD).await;
    assert_eq!(fleet.hash(FOUR), fleet.hash(ONE));
    fleet.cut(FOUR);
    fleet.put("key103").await;
    fleet.join(FOUR);
    // The leader and the reader are two of four, and one of three that vote.
    let led = fleet.leader(SHARD).await.0;
    [ONE, TWO, THREE].into_iter().filter(|node| *node != led).for_each(|node| fleet.cut(node));
    assert!(tokio::time::timeout(Duration::from_secs(3), fleet.put("key104")).await.is_err());
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_halves_of_a_shard_have_a_reader_and_so_has_the_one_that_they_become_again() {
    let fleet = with_reader(LogBounds::default()).await;
    fleet.split(SHARD, "key025", RIGHT, 100).await;
    for (shard, key) in [(SHARD, "key000x"), (RIGHT, "key040x")] {
        answers(&fleet, key).await;
        fleet.settled(shard).await;
        assert_eq!(fleet.nodes_of(shard).await, BTreeSet::from([ONE, TWO, THREE, FOUR]));
    }
    fleet.begin_merge(4, SHARD, RIGHT).await;
    fleet.ended(SHARD, 4, JobOutcome::Done).await;
    fleet.gone(RIGHT).await;
    answers(&fleet, "key041x").await;
    fleet.settled(SHARD).await;
    assert_eq!(fleet.hash(FOUR), fleet.hash(ONE));
    fleet.job(SHARD, 5, JobKind::Remove { leaving: READER, leaving_node: FOUR }).await;
    assert!(fleet.host(FOUR).all().is_empty());
    assert_eq!(fleet.hash(FOUR).records, 0);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_reader_stops_no_write_holds_no_log_for_long_and_goes_by_the_index_where_it_was_let_go() {
    let fleet = with_reader(SMALL).await;
    let replica = |node| fleet.host(node).of_shard(SHARD).unwrap().replica().clone();
    fleet.settled(SHARD).await;
    fleet.cut(FOUR);
    // Four times what is kept for it.
    for number in 0..64 {
        fleet.put_value(&format!("large{number:03}"), value()).await;
    }
    for node in [ONE, TWO, THREE] {
        let short = async || (replica(node).log_bytes() <= SMALL.kept_bytes).then_some(());
        eventually("the log is short again", short).await;
    }
    let leader = fleet.leader(SHARD).await.0;
    let marked = async || (replica(leader).purged() > replica(FOUR).group().last).then_some(());
    eventually("what it lacks is in no log", marked).await;
    fleet.join(FOUR);
    answers(&fleet, "after").await;
    fleet.cut(FOUR);
    fleet.job(SHARD, 4, JobKind::Remove { leaving: READER, leaving_node: FOUR }).await;
    let told = told(&fleet, SHARD).await;
    fleet.join(FOUR);
    let alone = async || (replica(FOUR).heard_ago() > ALONE).then_some(());
    eventually("nobody speaks to it", alone).await;
    fleet.host(FOUR).sweep(&told).await.unwrap();
    assert!(fleet.host(FOUR).all().is_empty());
    assert_eq!(fleet.hash(FOUR).records, 0);
    fleet.stop().await;
}
