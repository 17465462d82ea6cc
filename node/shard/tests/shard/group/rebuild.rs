//! Snapshots for a follower that holds its commit index while writes continue.

use std::time::Duration;

use thermocline_harness::eventually;
use thermocline_shard::Role;
use thermocline_shard::raft::Pace;

use super::support::Group;
use super::{ONE, TWO, WITNESS};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_the_log_has_passed_is_refused_and_the_next_one_is_installed() {
    let pace = Pace { election: Duration::from_secs(5), ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    let follower = group.replica(TWO);
    for is_first in [true, false] {
        group.settled(&[ONE, TWO]).await;
        let _hold = follower.damage().hold_commit();
        group.put("before").await;
        let (vote, meta, snapshot) = group.replica(ONE).take_snapshot().await.unwrap();
        let (snapshot, _folder) = crate::arrived(snapshot).await;
        let last = meta.last_log_id.map(|id| id.index);
        group.put("after").await;
        if is_first {
            eventually("the log has passed it", async || (group.last_index(TWO) > last).then_some(())).await;
            let refused = follower.on_snapshot(vote, meta, snapshot).await.unwrap_err();
            assert!(refused.to_string().contains("passed the snapshot"), "{refused}");
        } else {
            follower.on_snapshot(vote, meta, snapshot).await.unwrap();
            eventually("it is installed", async || (follower.applied() == last).then_some(())).await;
        }
    }
    group.settled(&[ONE, TWO]).await;
    assert_eq!(group.hash(ONE), group.hash(TWO));
    drop(follower);
    group.stop().await;
}
