//! Heartbeats and linearizable reads while a log sync does not finish, as behind a large entry of any shard on the node.

use std::time::Duration;

use thermocline_harness::eventually;
use thermocline_shard::Role;
use thermocline_shard::raft::Pace;

use super::support::{Group, put};
use super::{ONE, TWO, WITNESS};

/// A group led by `ONE`, whose election timeout a starved machine does not reach.
async fn group() -> Group {
    let pace = Pace { election: Duration::from_secs(10), ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    group.put("first").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_confirm_their_leader_during_a_sync_but_do_not_acknowledge_the_unsynced_entry() {
    let group = group().await;
    let (leader, before) = (group.replica(ONE), group.last_index(ONE));
    let stalls = [TWO, WITNESS].map(|follower| group.stall(follower));
    let write = tokio::spawn(async move { leader.propose(&put("unsynced")).await });
    let have_received = || [TWO, WITNESS].iter().all(|follower| group.last_index(*follower) > before);
    eventually("the followers have the entry", async || have_received().then_some(())).await;

    for _ in 0..3 {
        group.replica(ONE).read_barrier().await.unwrap();
    }
    assert!(!write.is_finished(), "only the leader has synced the entry");

    drop(stalls);
    write.await.unwrap().unwrap();
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_serves_reads_while_its_purge_waits_for_the_disk() {
    let group = group().await;
    group.forget_log(ONE).await;
    group.put("second").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    let stall = group.stall(ONE);
    group.forget_log(ONE).await;

    let read = tokio::time::timeout(Duration::from_secs(60), group.replica(ONE).read_barrier()).await;
    assert!(matches!(read, Ok(Ok(()))), "{read:?}");

    drop(stall);
    group.stop().await;
}
