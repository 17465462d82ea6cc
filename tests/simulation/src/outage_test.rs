//! Faults that do not end: slow syncs, a broken link and nearly full log devices. The shard must serve while they last.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use thermocline_shard::fitness::Cause;
use thermocline_shard::operation::{self, Kind, Operation, Outcome, Update, plain};
use thermocline_shard::{NodeId, Role};
use tokio::sync::oneshot;

use super::{FIRST_SHARD, World, leaders};
use crate::network::Weather;
use crate::operator::Led;
use crate::plan::Plan;

/// One shard on three nodes, and the nodes of its leader, follower and witness.
fn world(seed: u64, clients: u64) -> (World, [NodeId; 3]) {
    let weather = Weather { delay: (1, 5), slow: 0.0, slow_millis: 0, lost: 0.0, doubled: 0.0 };
    let plan = Plan { nodes: 3, clients, leases: false, read_leases: true, weather, ..Plan::drawn(seed, 0) };
    let mut world = World::new(plan, None).unwrap();
    world.begin().unwrap();
    world.grow().unwrap();
    pass(&mut world, 1000 + seed * 37);
    let Led { node, group, .. } = led(&world);
    let other = |role| group.members.values().find(|member| member.role == role && member.node != node).unwrap().node;
    (world, [node, other(Role::Data), other(Role::Witness)])
}

fn led(world: &World) -> Led {
    leaders(&world.nodes).remove(&FIRST_SHARD).unwrap()
}

/// Time passes, in which the nodes exchange their fitness as the server does.
fn pass(world: &mut World, millis: u64) {
    for _ in 0..millis {
        if world.now.is_multiple_of(1000) {
            for node in world.nodes.values().filter(|node| node.fitness.has(Cause::DiskFull)) {
                announce_fitness(world, node.id);
            }
        }
        world.step().unwrap();
    }
}

/// A server does this while it is unfit, and once when it has recovered.
fn announce_fitness(world: &World, node: NodeId) {
    let from = &world.nodes[&node];
    for to in world.nodes.values().filter(|_| from.runs()) {
        let (fitness, report) = (to.fitness.clone(), from.fitness.own_report());
        to.spawn(async move { fitness.hear(node, report) });
    }
}

fn transfer(world: &World) {
    let Led { node, resident, group } = led(world);
    let to = group.other_data_voters(group.replica)[0];
    world.nodes[&node].spawn(async move { resident.replica().transfer_to(to).await.unwrap() });
}

/// Whether a leader of at least this term commits an operation and confirms a read within so many milliseconds.
fn serves(world: &mut World, term: u64, kind: &Kind, within: u64) -> bool {
    let (deadline, mut attempt) = (world.now + within, None::<oneshot::Receiver<bool>>);
    while world.now < deadline {
        pass(world, 50);
        match attempt.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(true)) => return true,
            Some(Err(oneshot::error::TryRecvError::Empty)) => continue,
            _ => {}
        }
        attempt = leaders(&world.nodes).get(&FIRST_SHARD).filter(|led| led.group.term >= term).map(|led| {
            let (resident, (sender, receiver)) = (Arc::clone(&led.resident), oneshot::channel());
            let operation =
                Operation { epoch: resident.descriptor().unwrap().epoch.0, ..operation::new(kind.clone(), None) };
            world.nodes[&led.node].spawn(async move {
                let is_done = matches!(resident.execute(operation).await, Ok(Outcome::Done(_)));
                let _ = sender.send(is_done && resident.replica().read_barrier().await.is_ok());
            });
            receiver
        });
    }
    false
}

/// The entry that a read of an expired record needs.
fn tick() -> Kind {
    Kind::Tick("key".into())
}

/// Slows down the syncs of leader, follower and witness, causes an election, and checks that its winner serves and stays.
fn elects_with_slow_syncs(cause: impl Fn(&mut World, [NodeId; 3])) {
    let latencies = [[500; 3], [1000; 3], [1000, 1900, 1300], [1, 1, 2000], [1, 2000, 1], [4000; 3]];
    for (seed, latencies) in (0..).zip(latencies) {
        let (mut world, nodes) = world(seed, seed % 2 * 2);
        for (node, latency) in nodes.iter().zip(latencies) {
            world.nodes.get_mut(node).unwrap().latency = latency;
        }
        pass(&mut world, 2000);
        let (term, slowest) = (led(&world).group.term, latencies.into_iter().max().unwrap());
        cause(&mut world, nodes);
        let began = world.now;
        assert!(serves(&mut world, term + 1, &tick(), 5000 + 25 * slowest), "syncs of {latencies:?} ms");
        let elected = led(&world).group.term;
        println!("syncs of {latencies:?} ms: {} ms and {} terms", world.now - began, elected - term);
        pass(&mut world, 5000);
        assert_eq!(led(&world).group.term, elected, "syncs of {latencies:?} ms");
        world.judge_histories().unwrap();
    }
}

#[test]
fn a_transfer_ends_while_syncs_are_slow() {
    elects_with_slow_syncs(|world, _| transfer(world));
}

#[test]
fn a_killed_leader_is_replaced_while_syncs_are_slow() {
    elects_with_slow_syncs(|world, [leader, ..]| world.nodes.get_mut(&leader).unwrap().kill(true, true));
}

#[test]
fn a_witness_passes_on_the_last_entries_while_syncs_are_slow() {
    elects_with_slow_syncs(|world, [leader, follower, _]| {
        world.network.cut(leader, follower);
        assert!(serves(world, 0, &tick(), 60_000));
        world.nodes.get_mut(&leader).unwrap().pause();
    });
}

#[test]
fn a_shard_keeps_its_leader_and_serves_whichever_link_is_broken() {
    for (seed, (one, other)) in (0..).zip([(0, 1), (0, 2), (1, 2)]) {
        let (mut world, nodes) = world(seed, 2);
        let term = led(&world).group.term;
        world.network.cut(nodes[one], nodes[other]);
        world.network.cut(nodes[other], nodes[one]);
        pass(&mut world, 10_000);
        assert!(serves(&mut world, term, &tick(), 1000));
        assert_eq!(led(&world).group.term, term);
        world.network.join_all();
        world.rest(50).unwrap();
    }
}

#[test]
fn nearly_full_logs_take_the_entries_of_reads_across_leader_changes_and_no_large_write() {
    let (mut world, _) = world(1, 0);
    for node in world.nodes.values() {
        node.disk.set_under_reserve(true);
        node.fitness.report(Cause::DiskFull, "the log device is under its reserve");
    }
    let changes = vec![plain("key".into(), Some(vec![0; 1 << 20].into()))];
    let (term, large) = (led(&world).group.term, Kind::Update(Update { conditions: Vec::new(), changes }));
    assert!(serves(&mut world, term, &tick(), 3000));
    assert!(!serves(&mut world, term, &large, 1000));
    transfer(&world);
    assert!(serves(&mut world, term + 1, &tick(), 3000));
    let leader = led(&world).node;
    world.nodes.get_mut(&leader).unwrap().kill(true, true);
    assert!(serves(&mut world, term + 2, &tick(), 5000));

    for node in world.nodes.values() {
        node.disk.set_under_reserve(false);
        node.fitness.clear(Cause::DiskFull);
        announce_fitness(&world, node.id);
    }
    assert!(serves(&mut world, term, &large, 3000));
}

#[test]
fn nearly_full_followers_take_the_entries_of_reads_from_a_leader_with_room() {
    let (mut world, [_, follower, witness]) = world(1, 0);
    for node in [follower, witness] {
        world.nodes[&node].disk.set_under_reserve(true);
        world.nodes[&node].fitness.report(Cause::DiskFull, "the log device is under its reserve");
    }
    let changes = vec![plain("key".into(), Some(vec![0; 1 << 20].into()))];
    assert!(serves(&mut world, 0, &tick(), 3000));
    assert!(!serves(&mut world, 0, &Kind::Update(Update { conditions: Vec::new(), changes }), 1000));
    assert!(serves(&mut world, 0, &tick(), 3000));
}
