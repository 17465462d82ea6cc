//! A follower whose log device is under its reserve.

use std::sync::Arc;

use thermocline_engine::log::StateKey;
use thermocline_harness::eventually;
use thermocline_shard::{NodeId, ReplicaId};

use super::fleet::Fleet;
use super::{ONE, SHARD, TWO, grown};

/// The leader and the follower of a grown shard.
async fn data_replicas(fleet: &Fleet) -> [(NodeId, ReplicaId); 2] {
    fleet.settled(SHARD).await;
    let leader = fleet.leader(SHARD).await;
    [leader, if leader.0 == ONE { (TWO, ReplicaId(11)) } else { (ONE, ReplicaId(10)) }]
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_refused_committed_entries_catches_up_when_space_returns() {
    let fleet = grown().await;
    let [_, (node, replica)] = data_replicas(&fleet).await;
    let first = fleet.host(node).resident(replica).unwrap();
    fleet.logs(node).set_reserve(u64::MAX);
    fleet.put("refused").await;
    // Once reopened, it is sent entries that the others have committed meanwhile.
    let has_stopped_again = async || {
        let host = fleet.host(node);
        let has_stopped =
            host.resident(replica).is_some_and(|now| !Arc::ptr_eq(&now, &first) && now.replica().group().failed);
        (has_stopped || !host.failed().is_empty()).then_some(())
    };
    eventually("the follower has stopped twice", has_stopped_again).await;

    fleet.logs(node).set_reserve(0);
    fleet.put("after").await;
    fleet.settled(SHARD).await;
    assert_eq!(fleet.hash(ONE), fleet.hash(TWO));
    drop(first);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_saved_commit_index_is_past_its_log_starts_and_catches_up() {
    let fleet = grown().await;
    let [(leading, leader), (node, replica)] = data_replicas(&fleet).await;
    fleet.cut(node);
    for key in ["missed", "missed too", "committed"] {
        fleet.put(key).await;
    }
    let committed = fleet.logs(leading).read_state(leader.0, StateKey::Committed).unwrap();
    fleet.logs(node).note_state(replica.0, StateKey::Committed, committed);

    fleet.restart(node).await;
    assert_eq!(fleet.host(node).failed(), []);
    fleet.join(node);
    fleet.settled(SHARD).await;
    assert_eq!(fleet.hash(ONE), fleet.hash(TWO));
    fleet.stop().await;
}
