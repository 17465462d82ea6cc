//! Entries that a follower has acknowledged before its Raft core has seen them.

use std::time::Duration;

use openraft::raft::VoteRequest;
use thermocline_harness::eventually;
use thermocline_shard::Role;
use thermocline_shard::raft::{Pace, Vote};

use super::support::Group;
use super::{ONE, TWO, WITNESS};

/// `ONE` leads, and has just committed entries that `TWO` took on the fast path and the witness lacks. Also returns the last key.
async fn ahead_of_its_core() -> (Group, String) {
    let pace = Pace { election: Duration::from_secs(2), ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    group.cut(WITNESS);
    let write = async || {
        let key = format!("key{}", group.last_index(ONE).unwrap());
        group.put_at(ONE, &key).await;
        // The core's metrics alone may be one entry late.
        (group.last_index(TWO) > Some(group.replica(TWO).group().last + 1)).then_some(key)
    };
    let key = eventually("the follower's log is ahead of its core", write).await;
    (group, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_compares_a_candidate_with_its_whole_log() {
    let (group, _) = ahead_of_its_core().await;
    let response = group.replica(TWO).on_vote(VoteRequest::new(Vote::new(9, WITNESS), None), true).await.unwrap();
    assert_eq!(response.last_log_id.map(|id| id.index), group.last_index(TWO));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_campaigns_with_its_whole_log() {
    let (mut group, key) = ahead_of_its_core().await;
    group.cut(ONE);
    group.kill(ONE).await;
    let has_seen_all = async || (Some(group.replica(TWO).group().last) == group.last_index(TWO)).then_some(());
    eventually("the core has the whole log without any message", has_seen_all).await;
    group.join(WITNESS);
    group.put("after").await;
    assert!(group.store(TWO).get(key.as_bytes()).unwrap().is_some());
    group.stop().await;
}
