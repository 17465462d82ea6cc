//! Faults that never end: the leader finds the member, keeps the log of the second copy, and completes the replacement.
#![allow(clippy::unwrap_used)]

use thermocline_shard::host::{FaultKind, LogBounds};
use thermocline_shard::job::JobKind;
use thermocline_shard::{NodeId, ReplicaId, Role};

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
    let weather = Weather { delay: (1, 2), slow: 0.0, slow_millis: 0, lost: 0.0, doubled: 0.0 };
    let plan = Plan { nodes: 4, clients: 4, pause: 40, leases: false, weather, ..Plan::drawn(1, 0) };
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
    world.come_to_rest().unwrap();
    world.read_all().unwrap();
    world.judge_histories().unwrap();
    world.judge_copies().unwrap();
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
