//! Leader leases in simulated time: their renewal, and the histories of clients on both sides of a partition.
#![allow(clippy::unwrap_used, clippy::unwrap_in_result)]

use std::sync::Arc;

use thermocline_shard::NodeId;

use super::{FASTEST_CLOCK, FIRST_SHARD, SLOWEST_CLOCK, World, leaders};
use crate::clients::Client;
use crate::invariant::{Action, Held};
use crate::network::Weather;
use crate::plan::Plan;

/// One shard on three nodes, with a client that writes one key, and the leader's node.
fn world() -> (World, NodeId) {
    let weather = Weather { delay: (1, 2), slow: 0.0, slow_millis: 0, lost: 0.0, doubled: 0.0 };
    let plan = Plan { nodes: 3, clients: 0, leases: false, read_leases: true, weather, ..Plan::drawn(1, 0) };
    let mut world = World::new(plan, None).unwrap();
    world.begin().unwrap();
    world.grow().unwrap();
    let leader = leaders(&world.nodes)[&FIRST_SHARD].node;
    add_client(&world, 1, world.nodes.keys().copied().collect(), |value| Action::Put { value });
    (world, leader)
}

fn add_client(world: &World, number: u64, nodes: Vec<NodeId>, action: fn(u64) -> Action) {
    let client = Client::new(number, 1, nodes, Arc::clone(&world.network), Arc::clone(&world.history), 100);
    world.clients.spawn(client.repeat(action));
}

/// Checks the histories after the leader is cut off from its followers, but not from a client that keeps reading from it.
fn partition(leaders_clock_rate: u64) -> Held {
    let (mut world, leader) = world();
    add_client(&world, 2, vec![leader], |_| Action::Get);
    world
        .until("a lease serves reads", 60_000, |world| {
            (world.nodes[&leader].read_leases.lease_reads() > 3).then_some(())
        })
        .unwrap();
    for node in world.nodes.values_mut() {
        node.clock_rate = if node.id == leader { leaders_clock_rate } else { FASTEST_CLOCK };
        world.network.cut(leader, node.id);
        world.network.cut(node.id, leader);
    }
    // Only the histories count here, so the run goes on after another invariant has failed.
    (0..12_000).for_each(|_| drop(world.step()));
    assert_ne!(leaders(&world.nodes)[&FIRST_SHARD].node, leader);
    world.judge_histories()
}

#[test]
fn histories_are_linearizable_while_a_partitioned_lease_holder_has_the_slowest_clock_allowed() {
    assert_eq!(partition(SLOWEST_CLOCK), Ok(()));
}

#[test]
fn the_check_fails_if_the_lease_never_expires() {
    let violation = partition(0).unwrap_err();
    assert_eq!(violation.invariant, "linearizability", "{violation}");
}

#[test]
fn a_lease_has_no_gap_while_its_shard_is_read_and_written_and_lapses_without_reads() {
    let (mut world, leader) = world();
    let resident = leaders(&world.nodes).remove(&FIRST_SHARD).unwrap().resident;
    let replica = Arc::clone(resident.replica());
    world.nodes[&leader].spawn(async move { replica.read_barrier().await.unwrap() });
    world.until("it has a lease", 1000, |_| resident.replica().has_lease().then_some(())).unwrap();
    for millis in 0..3000 {
        assert!(resident.try_begin_read([&b"key"[..]].into_iter()).is_some(), "after {millis} ms");
        world.step().unwrap();
    }
    world.until("the lease lapses", 1000, |_| (!resident.replica().has_lease()).then_some(())).unwrap();
}
