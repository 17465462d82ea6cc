//! Faults that never end: the leader finds the member, keeps the log of the second copy, and completes the replacement.
#![allow(clippy::unwrap_used)]

use thermocline_shard::command::{Command, Split};
use thermocline_shard::host::{FaultKind, LogBounds};
use thermocline_shard::job::JobKind;
use thermocline_shard::{NodeId, ReplicaId, Role, ShardId};

use super::{FIRST_SHARD, World, leaders};
use crate::network::Weather;
use crate::operator::Led;
use crate::plan::Plan;

const SPARE: NodeId = NodeId(4);
const NEW: ReplicaId = ReplicaId(9000);
/// Clients write this much within seconds.
const KEPT_BYTES: u64 = 8 << 10;
const SLOW_SYNC_MS: u64 = 12_000;
/// Entries that fill the kept log several times.
const WRITES: u64 = 500;
/// Twice the time that clients need for a write beside a faulty data replica. They make two reads for three writes, and about one read
/// in five waits 1.5 s for that replica: 200 ms a write. Pauses and round trips add 50 ms, and four clients share the work.
const MS_PER_WRITE: u64 = 2 * (200 + 50) / 4;

type Member = (ReplicaId, NodeId);

/// One shard under load, and a spare node.
fn world(kept_bytes: u64) -> World {
    world_of(4, kept_bytes)
}

/// One shard under load, on the first three of these nodes.
fn world_of(nodes: u64, kept_bytes: u64) -> World {
    let weather = Weather { delay: (1, 2), slow: 0.0, slow_millis: 0, lost: 0.0, doubled: 0.0 };
    let plan = Plan { nodes, clients: 4, pause: 40, leases: false, weather, ..Plan::drawn(1, 0) };
    let mut world = World::new(plan, None).unwrap();
    let bounds =
        LogBounds { step_bytes: kept_bytes / 8, lag_bytes: kept_bytes / 2, kept_bytes, ..LogBounds::default() };
    world.nodes.values_mut().for_each(|node| node.log_bounds = bounds);
    world.begin().unwrap();
    world.grow().unwrap();
    world
}

fn led(world: &World) -> Led {
    leaders(&world.nodes).remove(&FIRST_SHARD).unwrap()
}

fn follower(world: &World, role: Role) -> Member {
    let Led { node, group, .. } = led(world);
    let (id, member) =
        group.members.into_iter().find(|(_, member)| member.role == role && member.node != node).unwrap();
    (id, member.node)
}

/// Waits until the leader has reported a member's fault for as long as the planner waits by default, and no other fault.
fn lasting_fault(world: &mut World, (replica, _): Member) -> FaultKind {
    let lasts = |world: &mut World| (led(world).resident.faults().get(&replica)?.lasted.as_secs() > 30).then_some(());
    world.until("the fault is reported", 90_000, lasts).unwrap();
    let faults = led(world).resident.faults();
    assert_eq!(faults.len(), 1, "{faults:?}");
    faults[&replica].kind
}

/// Replaces a member, and checks that clients then keep writing.
fn replace(world: &mut World, (leaving, leaving_node): Member, node: NodeId, role: Role) {
    let leader = led(world);
    world.operator.begin(
        &leader,
        &world.nodes,
        JobKind::Move { replica: NEW, node, role, leaving, leaving_node },
        world.now,
    );
    let has_ended = |world: &mut World| {
        let Led { group, resident, .. } = led(world);
        (group.votes(NEW) && !group.votes(leaving) && resident.view().jobs.running().is_none()).then_some(())
    };
    world.until("the job ends", 20_000, has_ended).unwrap();
    let goal = led(world).group.applied + WRITES;
    world
        .until("writes go on", WRITES * MS_PER_WRITE, |world| (led(world).group.applied > goal).then_some(()))
        .unwrap();
}

/// Ends the fault, and checks the histories, the copies, and that no removed replica is left.
fn heal_and_check(mut world: World, (_, node): Member) {
    let sick = world.nodes.get_mut(&node).unwrap();
    sick.latency = 1;
    sick.store.set_failed(false);
    let is_wiped = |world: &mut World| {
        let (host, members) = (world.nodes[&node].host()?, led(world).group.members);
        (host.failed().is_empty() && host.all().iter().all(|own| members.contains_key(&own.replica().id())))
            .then_some(())
    };
    world.until("the node wipes its removed replica", 120_000, is_wiped).unwrap();
    check(world);
}

/// Checks that every member catches up, that no acknowledged write is lost, and that the copies are equal.
fn check(mut world: World) {
    world.come_to_rest().unwrap();
    world.read_all().unwrap();
    world.judge_histories().unwrap();
    world.judge_copies().unwrap();
}

/// Waits until a shard's leader reports the member on `node` as unreachable, and no other fault.
fn until_unreachable(world: &mut World, shard: ShardId, node: NodeId) {
    let is_reported = |world: &mut World| {
        let Led { group, resident, .. } = leaders(&world.nodes).remove(&shard)?;
        let faults = resident.faults().into_iter().map(|(replica, fault)| (group.members[&replica].node, fault.kind));
        faults.eq([(node, FaultKind::Unreachable)]).then_some(())
    };
    world.until("the fault is reported", 20_000, is_reported).unwrap();
}

/// Moves data replicas, given by shard and node, to one node at the same time. Each shard must then take writes.
fn move_all(world: &mut World, replicas: &[(ShardId, NodeId)], node: NodeId) {
    let new = |shard: ShardId| ReplicaId(NEW.0 + 10 * shard.0 + node.0);
    for &(shard, leaving_node) in replicas {
        let leader = leaders(&world.nodes).remove(&shard).unwrap();
        let leaving = *leader.group.members.iter().find(|(_, member)| member.node == leaving_node).unwrap().0;
        let job = JobKind::Move { replica: new(shard), node, role: Role::Data, leaving, leaving_node };
        world.operator.begin(&leader, &world.nodes, job, world.now);
    }
    for &(shard, _) in replicas {
        let mut ended_at = None;
        let has_recovered = |world: &mut World| {
            let Led { group, resident, .. } = leaders(&world.nodes).remove(&shard)?;
            let has_ended =
                group.votes(new(shard)) && group.members.len() == 3 && resident.view().jobs.running().is_none();
            (has_ended && group.applied > *ended_at.get_or_insert(group.applied) + 20).then_some(())
        };
        world.until("the job ends and writes go on", 30_000, has_recovered).unwrap();
    }
}

#[test]
fn the_replicas_of_two_lost_nodes_are_replaced_together() {
    let (mut world, right) = (world_of(5, LogBounds::default().kept_bytes), ShardId(2));
    let Led { node, resident, group } = led(&world);
    let replicas = group.members.keys().map(|replica| (*replica, ReplicaId(replica.0 + 1000))).collect();
    let split =
        Command::Split(Split { at: "05/".into(), epoch: resident.descriptor().unwrap().epoch, right, replicas });
    world.nodes[&node].spawn(async move { drop(resident.replica().propose(&split).await) });
    world.until("the shard splits", 10_000, |world| leaders(&world.nodes).contains_key(&right).then_some(())).unwrap();
    world.rest(50).unwrap();
    // No shard has a replica on both lost nodes, so each keeps its quorum.
    move_all(&mut world, &[(right, node)], SPARE);
    let lost = [(FIRST_SHARD, node), (right, SPARE)];
    for (_, node) in lost {
        world.nodes.get_mut(&node).unwrap().kill(false, false);
    }
    for (shard, node) in lost {
        until_unreachable(&mut world, shard, node);
    }
    move_all(&mut world, &lost, NodeId(5));
    check(world);
}

#[test]
fn a_replica_behind_a_broken_link_is_replaced() {
    let mut world = world(LogBounds::default().kept_bytes);
    let (leader, (_, cut_off)) = (led(&world).node, follower(&world, Role::Data));
    world.network.cut(leader, cut_off);
    world.network.cut(cut_off, leader);
    until_unreachable(&mut world, FIRST_SHARD, cut_off);
    move_all(&mut world, &[(FIRST_SHARD, cut_off)], SPARE);
    // The final reads go to every node.
    world.network.join_all();
    check(world);
}

#[test]
fn a_replica_is_replaced_although_its_failed_disk_cannot_be_wiped() {
    // The observer allows no purge past a data replica, so the log must outlast the repair.
    let mut world = world(LogBounds::default().kept_bytes);
    let sick = follower(&world, Role::Data);
    world.nodes[&sick.1].store.set_failed(true);
    lasting_fault(&mut world, sick);
    replace(&mut world, sick, SPARE, Role::Data);
    heal_and_check(world, sick);
}

#[test]
fn writes_wait_for_a_slow_second_copy_until_the_witness_stands_in() {
    let mut world = world(KEPT_BYTES);
    let (slow, witness) = (follower(&world, Role::Data), follower(&world, Role::Witness));
    world.nodes.get_mut(&slow.1).unwrap().latency = SLOW_SYNC_MS;
    for _ in 0..30_000 {
        world.step().unwrap();
        let Led { group, resident, .. } = led(&world);
        assert!(group.matched[&slow.0] >= Some(resident.replica().purged()), "the log was purged at {}", world.now);
        assert!(resident.replica().log_bytes() < 2 * KEPT_BYTES, "writes did not wait");
    }
    assert_eq!(lasting_fault(&mut world, slow), FaultKind::Slow);
    replace(&mut world, witness, witness.1, Role::Data);
    heal_and_check(world, slow);
}

#[test]
fn a_slow_witness_is_replaced() {
    let mut world = world(KEPT_BYTES);
    let slow = follower(&world, Role::Witness);
    world.nodes.get_mut(&slow.1).unwrap().latency = SLOW_SYNC_MS;
    lasting_fault(&mut world, slow);
    replace(&mut world, slow, SPARE, Role::Witness);
    heal_and_check(world, slow);
}
