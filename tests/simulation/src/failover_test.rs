//! How long nobody leads after a leader was killed: simulated time, which no busy machine makes longer.
#![allow(clippy::unwrap_used)]

use thermocline_shard::Role;

use super::{FIRST_SHARD, World, leaders};
use crate::network::Weather;
use crate::plan::Plan;

/// What the other data replica has of what the leader wrote last.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Other {
    HasAll,
    /// The witness has it.
    LacksSome,
}

/// Milliseconds from the end of a leader to the next one that has data.
fn unled(seed: u64, other: Other) -> u64 {
    let weather = Weather { delay: (1, 2), slow: 0.0, slow_millis: 0, lost: 0.0, doubled: 0.0 };
    let plan = Plan { nodes: 3, clients: 4, pause: 4, weather, ..Plan::drawn(seed, 0) };
    let mut world = World::new(plan, None).unwrap();
    world.begin().unwrap();
    world.grow().unwrap();
    let calm = |world: &mut World, millis| (0..millis).for_each(|_| world.step().unwrap());
    calm(&mut world, 1000 + seed % 150);
    let led = leaders(&world.nodes).remove(&FIRST_SHARD).unwrap();
    let mut members = led.group.members.values();
    let heir = members.find(|member| member.role == Role::Data && member.node != led.node).unwrap().node;
    let (leader, last) = (led.node, led.group.last);
    drop(led);
    if other == Other::LacksSome {
        world.network.cut(leader, heir);
        world
            .until("the witness commits a later entry", 1000, |world| {
                (leaders(&world.nodes).get(&FIRST_SHARD)?.group.applied > last).then_some(())
            })
            .unwrap();
    }
    world.nodes.get_mut(&leader).unwrap().kill(true, true);
    let killed = world.now;
    world.until("another one leads", 60_000, |world| leaders(&world.nodes).get(&FIRST_SHARD).map(drop)).unwrap();
    world.now - killed
}

fn longest(other: Other) -> u64 {
    let mut all: Vec<u64> = (0..6).map(|seed| unled(seed, other)).collect();
    all.sort_unstable();
    println!("{other:?}: {all:?}");
    all.last().copied().unwrap()
}

#[suite::slow]
#[test]
fn a_leader_that_is_killed_is_replaced_within_two_seconds() {
    assert!(longest(Other::HasAll) < 2000);
}

#[suite::slow]
#[test]
fn so_is_one_whose_last_entries_only_the_witness_has() {
    assert!(longest(Other::LacksSome) < 2200);
}
