//! A witness that commits do not wait for.

use std::time::Duration;

use thermocline_harness::eventually;
use thermocline_shard::Role;
use thermocline_shard::raft::Pace;

use super::{Group, ONE, TWO, WITNESS};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_reports_the_acknowledgement_of_a_paused_witness_before_openraft_sees_it() {
    let pace = Pace { election: Duration::from_secs(3600), ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    let leader = group.replica(ONE);
    // An attempt that outlasts the pause is repeated.
    let attempt = async || {
        // The entry commits without the witness, whose acknowledgement therefore starts a pause.
        let stall = group.stall(WITNESS);
        group.put_at(ONE, "key").await;
        drop(stall);
        let last = group.last_index(ONE).unwrap();
        let is_reported = || leader.group().matched[&WITNESS] >= Some(last);
        eventually("the witness has the entry", async || is_reported().then_some(())).await;

        // This read needs a new heartbeat to the witness, which shows openraft's match index.
        group.cut(TWO);
        leader.read_barrier().await.unwrap();
        group.join(TWO);
        (group.highest_previous(WITNESS) < last).then_some(())
    };
    eventually("the reported match index is ahead of openraft's", attempt).await;
    group.stop().await;
}
