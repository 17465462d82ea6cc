//! A group that nobody writes to.

use std::time::Duration;

use thermocline_harness::eventually;
use thermocline_shard::raft::Pace;

use super::{ONE, TWO, WITNESS, group};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_at_rest_hears_of_its_leader_mostly_by_signs_that_nobody_answers() {
    let group = group().await;
    group.put("last").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    // On a machine that is busy answers are late, and leaders ask for more of them.
    eventually("most signs are not answered", async || {
        let (leader, heartbeats, signs) = (group.leader().await, group.heartbeats(), group.signs());
        let term = group.replica(leader).term();
        tokio::time::sleep(Pace::default().heartbeat * 20).await;
        let (heartbeats, signs) = (group.heartbeats() - heartbeats, group.signs() - signs);
        (group.replica(leader).term() == term && signs > heartbeats && heartbeats > 0).then_some(())
    })
    .await;
    group.put("woken").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_that_a_replica_follows_counts_as_heard_by_a_sign() {
    let group = group().await;
    group.put("before").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    let leader = group.leader().await;
    let (vote, ..) = group.snapshot_of(leader).await;
    let mut earlier = vote;
    earlier.leader_id.term -= 1;
    // Nobody else is heard by it.
    group.cut(WITNESS);
    let witness = group.replica(WITNESS);
    let silence = Duration::from_millis(500);
    eventually("nobody was heard for a while", async || (witness.heard_ago() >= silence).then_some(())).await;
    witness.on_sign(&earlier);
    assert!(witness.heard_ago() >= silence, "it follows another one by now");
    witness.on_sign(&vote);
    assert!(witness.heard_ago() < silence);
    group.stop().await;
}
