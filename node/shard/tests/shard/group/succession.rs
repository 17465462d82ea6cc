//! Who takes over from a leader, and how an unfit leader steps aside.

use std::time::Duration;

use thermocline_harness::eventually;
use thermocline_shard::fitness::Cause;
use thermocline_shard::raft::{Pace, ProposeError};
use thermocline_shard::{ReplicaId, Role};

use super::support::{Group, put};
use super::{ONE, TWO, WITNESS};

/// A group led by `ONE`, in which only a transfer changes the leader.
async fn group_without_elections() -> Group {
    let pace = Pace { election: Duration::from_secs(3600), ..Pace::default() };
    let group = Group::start_at(pace, &[(ONE, Role::Data), (TWO, Role::Data), (WITNESS, Role::Witness)]).await;
    group.put("first").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    group
}

async fn until_leads(group: &Group, replica: ReplicaId) {
    let leads = async || {
        group.exchange_fitness();
        group.replica(replica).leads().then_some(())
    };
    eventually("the healthier replica leads", leads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_log_sync_is_stuck_is_no_successor_although_it_answers_heartbeats() {
    let group = group_without_elections().await;
    let leader = group.replica(ONE);
    eventually("the follower is a successor", async || leader.successor(&[TWO])).await;
    let stall = group.stall(TWO);
    group.put("unsynced").await;
    let is_passed_over = || leader.successor(&[TWO]).is_none() && leader.group().can_be_asked_to_lead(TWO);
    eventually("it is passed over", async || is_passed_over().then_some(())).await;
    drop(stall);
    eventually("it has caught up", async || leader.successor(&[TWO])).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfit_leader_steps_aside_only_for_a_healthier_replica() {
    let group = group_without_elections().await;
    let term = group.replica(ONE).term();
    group.fitness(ONE).report(Cause::Clock, "a year ahead");
    group.fitness(TWO).report(Cause::Clock, "a year behind");
    group.exchange_fitness();
    tokio::time::sleep(Pace::default().heartbeat * 8).await;
    group.put_at(ONE, "still led").await;
    assert_eq!(group.replica(ONE).term(), term);

    group.fitness(TWO).clear(Cause::Clock);
    until_leads(&group, TWO).await;
    group.put("after").await;
    group.settled(&[ONE, TWO]).await;
    group.exchange_fitness();
    assert_eq!(group.replica(TWO).successor(&[ONE]), None, "leadership does not go back");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_hangs_is_replaced_and_lets_no_request_wait() {
    let group = super::group().await;
    group.put("first").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    let (sick, healthy) = if group.leader().await == ONE { (ONE, TWO) } else { (TWO, ONE) };
    let stall = group.stall(sick);
    group.fitness(sick).report(Cause::DiskFailed, "the log hangs");
    until_leads(&group, healthy).await;

    group.exchange_fitness();
    let replica = group.replica(sick);
    assert!(!replica.leads() && replica.group().leader != Some(sick));
    assert!(matches!(replica.propose(&put("refused")).await, Err(ProposeError::NotLeader { .. })));
    assert!(matches!(replica.read_barrier().await, Err(ProposeError::NotLeader { .. })));

    drop(stall);
    group.fitness(sick).clear(Cause::DiskFailed);
    group.put("after").await;
    group.settled(&[ONE, TWO, WITNESS]).await;
    assert_eq!(group.hash(ONE), group.hash(TWO));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_whose_logs_are_all_full_keeps_serving_reads() {
    let group = group_without_elections().await;
    let fill_up = |replica| {
        group.fill_up(replica, true);
        group.fitness(replica).report(Cause::DiskFull, "the log is full");
    };
    [TWO, WITNESS].into_iter().for_each(fill_up);
    let (leader, before) = (group.replica(ONE), group.appends());
    let write = tokio::spawn(async move { leader.propose(&put("waits for room")).await });
    eventually("the followers have refused the entry", async || (group.appends() > before + 4).then_some(())).await;
    fill_up(ONE);
    assert!(group.replica(ONE).propose(&put("refused")).await.is_err());

    group.replica(ONE).read_barrier().await.unwrap();
    assert!([ONE, TWO, WITNESS].iter().all(|replica| !group.replica(*replica).group().failed));
    [ONE, TWO, WITNESS].into_iter().for_each(|replica| group.fill_up(replica, false));
    write.await.unwrap().unwrap();
    group.stop().await;
}
