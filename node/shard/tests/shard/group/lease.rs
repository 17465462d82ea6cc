//! Leader leases. They are so long here that only the injected clock ends one.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures::FutureExt;
use openraft::raft::VoteRequest;
use thermocline_engine::{ApplyEntry, Mutation};
use thermocline_harness::eventually;
use thermocline_shard::machine::ShardStore;
use thermocline_shard::raft::{Pace, Vote};
use thermocline_shard::{Replica, Role};

use super::support::{Group, put};
use super::{ONE, TWO, WITNESS};

const GRANT: Duration = Duration::from_secs(1000);
const LEASE: Duration = Duration::from_secs(800);

/// A group in which `ONE` holds a lease.
async fn group() -> Group {
    let pace = Pace { election: GRANT, ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    group.put("first").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    group.replica(ONE).read_barrier().await.unwrap();
    group.leases().set_enabled(true);
    assert!(!group.replica(ONE).has_lease(), "the round began while leases were disabled");
    group.replica(ONE).read_barrier().await.unwrap();
    assert!(group.replica(ONE).has_lease());
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_serves_reads_without_a_message_until_it_expires() {
    let group = group().await;
    group.cut(ONE);
    group.replica(ONE).read_barrier().now_or_never().unwrap().unwrap();
    group.pass(LEASE);
    assert!(group.replica(ONE).read_barrier().now_or_never().is_none());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_ends_the_lease_even_if_its_request_has_not_arrived() {
    let group = group().await;
    group.cut(ONE);
    group.replica(ONE).transfer_to(TWO).await.unwrap();
    eventually("the lease ends", async || (!group.replica(ONE).has_lease()).then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_does_not_wait_for_the_lease() {
    let group = group().await;
    group.replica(ONE).transfer_to(TWO).await.unwrap();
    eventually("the successor reads", async || group.replica(TWO).read_barrier().await.ok()).await;
    assert!(!group.replica(ONE).has_lease());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_voter_honours_the_lease_that_it_granted() {
    let mut group = group().await;
    let last = group.snapshot_of(ONE).await.1.last_log_id;
    group.cut(ONE);
    for (voter, candidate) in [(WITNESS, TWO), (TWO, WITNESS)] {
        group.kill(voter).await;
        group.restart(voter).await;
        let request = || VoteRequest::new(Vote::new(9, candidate), last);
        let grants = async |pre| group.replica(voter).on_vote(request(), pre).await.unwrap().vote_granted;
        assert!(!grants(true).await && !grants(false).await);
        group.pass(GRANT);
        assert!(grants(true).await && grants(false).await);
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_serves_reads_during_a_stalled_apply_and_no_follower_gets_ahead() {
    let group = group().await;
    let (leader, engine) = (group.replica(ONE), group.store(ONE).clone());
    let ((locked, has_locked), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
    // Holds the key's stripe in the leader's engine.
    let stall = std::thread::spawn(move || {
        let mutations = vec![Mutation::Delete { key: "key".into() }];
        let entry = ApplyEntry { version: 1, conditions: Vec::new(), mutations };
        let mut wait = |_: &[_]| {
            locked.send(()).unwrap();
            released.recv().unwrap_err();
            Vec::new()
        };
        ShardStore::apply(&engine, &[entry], &mut wait).unwrap();
    });
    has_locked.recv().unwrap();
    let (proposer, before) = (Arc::clone(&leader), group.last_index(ONE));
    let write = tokio::spawn(async move { proposer.propose(&put("key")).await });
    eventually("the write is committed", async || {
        leader.group().matched.values().all(|matched| *matched > before).then_some(())
    })
    .await;
    let sent = group.heartbeats();
    eventually("heartbeats have passed", async || (group.heartbeats() > sent + 6).then_some(())).await;
    assert!(leader.try_read_barrier());
    assert_eq!(group.store(TWO).get(b"key").unwrap(), None);

    drop(release);
    stall.join().unwrap();
    write.await.unwrap().unwrap();
    eventually("the follower applies it", async || group.store(TWO).get(b"key").unwrap()).await;
    group.stop().await;
}
