//! What the default policy does without approval.

use super::*;
use crate::{
    FleetState, NodeId, Policy, Priority, ShardId, check_again,
    fleet::{Availability, MoveRecord, OpenMove, OpenPhase, Role, ShardLoad, SplitKey, Trends},
    policy::Mode,
    test_fleet::{GIB, fleet, node, policy, pool, settle, shard},
};

/// Five nodes of 100 GiB. The first two store all shards, which are idle and have just moved.
fn lopsided(shards: u64, bytes: u64) -> FleetParts {
    let sized = |id| {
        let mut shard = shard(id, &[1, 2, 3]);
        (shard.bytes[0].1, shard.load) = (bytes, ShardLoad::default());
        (shard.times.last_move, shard.times.last_busy) = (Some(NOW), Some(NOW));
        shard
    };
    fleet((1..=5).map(node).collect(), (1..=shards).map(sized).collect())
}

fn growing(bytes_per_second: f64) -> Trends {
    Trends { growth: [1, 2].map(|node| (NodeId(node), bytes_per_second)).into(), ..Trends::default() }
}

fn impaired(nodes: &[u64]) -> Trends {
    Trends { impaired: nodes.iter().copied().map(NodeId).collect(), ..Trends::default() }
}

/// The proposals that need no approval. Each must also pass the check at its start.
fn unattended(fleet: &FleetState, policy: Policy) -> Vec<Proposal> {
    let policies = Policies::all(policy);
    let mut proposals = crate::plan(fleet, &policies, NOW).proposals;
    proposals.retain(|proposal| !proposal.needs_approval);
    for proposal in &proposals {
        assert_eq!(check_again(proposal, fleet, &policies, NOW), Ok(()));
    }
    proposals
}

fn by_default(parts: FleetParts, trends: Trends) -> Vec<Proposal> {
    unattended(&state(parts).with_trends(trends), Policy::default())
}

fn assert_policy_stops(parts: FleetParts, trends: Trends, reason: Reason) {
    let fleet = state(parts).with_trends(trends);
    assert_ne!(unattended(&fleet, Policy::default()), []);
    assert_eq!(unattended(&fleet, Policy { mode: Mode::Paused, ..Policy::default() }), []);
    assert_eq!(unattended(&fleet, Policy { disabled: [reason].into(), ..Policy::default() }), []);
}

#[test]
fn new_and_small_shards_are_placed_and_settled_ones_stay() {
    let new = Trends { new_shards: [ShardId(1), ShardId(2)].into(), ..Trends::default() };
    assert_policy_stops(lopsided(2, 4 * GIB), new, Reason::Rebalance);
    assert_policy_stops(lopsided(2, 32 << 20), Trends::default(), Reason::Rebalance);
    assert_eq!(by_default(lopsided(2, 4 * GIB), Trends::default()), []);
    assert_eq!(by_default(lopsided(2, 2 << 20), Trends::default()), [], "the gap is negligible");
}

#[test]
fn a_write_burst_delays_only_placement_on_a_shards_witness() {
    let burst = Trends { write_bursts: [1, 2].map(NodeId).into(), ..Trends::default() };
    let moves = |mut parts: FleetParts, nodes, trends: &Trends| {
        parts.nodes.truncate(nodes);
        !by_default(parts, trends.clone()).is_empty()
    };
    assert!(moves(lopsided(4, 32 << 20), 3, &Trends::default()));
    assert!(!moves(lopsided(4, 32 << 20), 3, &burst));
    assert!(moves(lopsided(4, 32 << 20), 5, &burst));
    assert!(moves(lopsided(99, GIB), 3, &burst), "relief does not wait");
}

#[test]
fn placement_ends_with_level_nodes() {
    let mut parts = lopsided(10, 32 << 20);
    parts.nodes.iter_mut().for_each(|node| node.tiers[0].capacity = GIB);
    let (mut fleet, mut moves) = (state(parts), 0);
    while let Some(proposal) = unattended(&fleet, Policy::default()).first() {
        moves += 1;
        assert!(moves <= 12, "only twelve replicas are misplaced");
        fleet = fleet.after(&proposal.change, 1000 + 2 * moves, &Policies::default(), NOW).unwrap();
    }
    assert_eq!(fleet.nodes().iter().map(|node| node.tiers[0].used >> 20).collect::<Vec<_>>(), [128; 5]);
}

#[test]
fn placement_ignores_a_difference_that_compaction_may_explain() {
    let mut parts = lopsided(10, 32 << 20);
    parts.nodes.truncate(3);
    parts.nodes.iter_mut().for_each(|node| node.tiers[0].capacity = GIB);
    for shard in &mut parts.shards[..5] {
        (shard.replicas[1].role, shard.replicas[2].role) = (Role::Witness, Role::Data);
    }
    settle(&mut parts);
    assert_ne!(by_default(parts.clone(), Trends::default()), []);
    parts.wavering.push(pool());
    assert_eq!(by_default(parts, Trends::default()), []);
}

#[test]
fn a_shard_that_a_user_has_just_moved_stays() {
    let mut parts = lopsided(2, 32 << 20);
    let change = Change::TransferLeader { shard: ShardId(1), from: NodeId(2), to: NodeId(1) };
    parts.history.push(MoveRecord { ended: NOW, change, reason: Reason::Manual, bytes: 0, completed: true });
    let moved: Vec<_> = by_default(parts, Trends::default()).iter().map(|proposal| proposal.change.shard()).collect();
    assert_eq!(moved, [ShardId(2)]);
}

#[test]
fn a_node_is_relieved_once_its_growth_would_fill_it_soon() {
    assert_eq!(by_default(lopsided(80, GIB), growing(1e6)), []);
    let relief = by_default(lopsided(80, GIB), growing(1e8));
    assert_eq!(relief.iter().map(|proposal| proposal.priority).collect::<Vec<_>>(), [Priority::Critical; 2]);
    assert_policy_stops(lopsided(80, GIB), growing(1e8), Reason::DiskFull);
    assert_policy_stops(lopsided(99, GIB), Trends::default(), Reason::DiskFull);
}

#[test]
fn moves_that_await_approval_do_not_count_as_relief() {
    let mut parts = lopsided(96, GIB);
    let proposed = parts.shards.iter().take(8).zip([0, 1].into_iter().cycle()).map(|(shard, index)| {
        let (replica, from) = (shard.replicas[index].id, shard.replicas[index].node);
        let change =
            Change::MoveReplica { shard: shard.id, replica, role: Role::Data, from, to: NodeId(4), exchange: None };
        OpenMove { change, reason: Reason::DiskFull, priority: Priority::High, phase: OpenPhase::Proposed, bytes: GIB }
    });
    parts.open = proposed.collect();
    assert_eq!(by_default(parts, Trends::default()).len(), 2);
}

#[test]
fn the_only_shard_of_a_growing_cluster_splits_early() {
    let mut parts = lopsided(1, 65 << 20);
    let key = [parts.shards[0].start.as_slice(), &[1]].concat();
    parts.shards[0].split_keys.push(SplitKey { key, load_left: 0.5, bytes_left: 0.5 });
    assert_eq!(by_default(parts.clone(), Trends::default()), []);
    assert_eq!(by_default(parts.clone(), growing(1e6))[0].change.kind(), ChangeKind::SplitShard);
    assert_policy_stops(parts, growing(1e6), Reason::Rebalance);
}

/// The position of the key at which a shard splits, among keys with their share to the left and the load that they divide.
fn chosen_key(mut parts: FleetParts, mut trends: Trends, keys: &[(f64, Option<f64>)]) -> Option<u8> {
    let shard = &mut parts.shards[0];
    for (position, (left, divided_load)) in (0..).zip(keys) {
        let key = [shard.start.as_slice(), &[1, position]].concat();
        trends.divided_loads.extend(divided_load.map(|load| ((shard.id, key.clone()), load)));
        shard.split_keys.push(SplitKey { key, load_left: *left, bytes_left: *left });
    }
    by_default(parts, trends).into_iter().find_map(|proposal| match proposal.change {
        Change::SplitShard { at, .. } => at.last().copied(),
        _ => None,
    })
}

#[test]
fn a_large_shard_divides_the_keys_of_scripts_only_if_it_has_little_else() {
    let chosen = |keys: &[_]| chosen_key(lopsided(1, 9 * GIB), Trends::default(), keys);
    assert_eq!(chosen(&[(0.1, None), (0.5, Some(0.0)), (0.7, None)]), Some(2));
    assert_eq!(chosen(&[(0.1, None), (0.5, Some(1.0)), (0.99, None)]), Some(0));
    assert_eq!(chosen(&[(0.01, None), (0.5, Some(1.0)), (0.99, None)]), Some(1));
}

#[test]
fn a_busy_or_growing_shard_divides_only_the_keys_of_rare_scripts() {
    let mut busy = lopsided(1, GIB);
    busy.shards[0].load =
        ShardLoad { writes: 5000.0, cpu: 0.5, busy_since: Some(crate::Moment(0)), ..ShardLoad::default() };
    for (parts, trends) in [(busy, Trends::default()), (lopsided(1, 65 << 20), growing(1e6))] {
        let chosen = |keys: &[_]| chosen_key(parts.clone(), trends.clone(), keys);
        assert_eq!(chosen(&[(0.3, None), (0.5, Some(0.01))]), Some(0));
        assert_eq!(chosen(&[(0.1, None), (0.5, Some(0.01))]), Some(1));
        assert_eq!(chosen(&[(0.1, None), (0.5, Some(0.9))]), None);
    }
}

#[test]
fn an_impaired_node_loses_its_leaderships_to_healthy_followers_only() {
    let transfer = Change::TransferLeader { shard: ShardId(1), from: NodeId(1), to: NodeId(2) };
    assert_eq!(by_default(lopsided(1, GIB), impaired(&[1]))[0].change, transfer);
    assert_eq!(by_default(lopsided(1, GIB), impaired(&[1, 2])), []);
    assert_policy_stops(lopsided(1, GIB), impaired(&[1]), Reason::NodeOverload);
}

#[test]
fn a_recovered_node_gets_its_leaderships_back() {
    let trends = Trends { returning_leaders: [(ShardId(2), NodeId(2))].into(), ..Trends::default() };
    let transfer = Change::TransferLeader { shard: ShardId(2), from: NodeId(1), to: NodeId(2) };
    assert_eq!(by_default(lopsided(2, GIB), trends.clone())[0].change, transfer);
    assert_policy_stops(lopsided(2, GIB), trends, Reason::Rebalance);
}

#[test]
fn shards_with_a_quorum_are_repaired_while_two_nodes_are_down() {
    let members: [&[u64]; 4] = [&[3, 1, 4], &[4, 2, 5], &[3, 1, 2], &[3, 1, 2, 4, 5]];
    let shards = (1..).zip(members).map(|(id, nodes)| shard(id, nodes)).collect();
    let mut parts = fleet((1..=6).map(node).collect(), shards);
    for node in &mut parts.nodes[..2] {
        node.availability = Availability::Silent { since: crate::Moment(0) };
    }
    let mut repaired: Vec<_> = by_default(parts, Trends::default()).iter().map(|one| one.change.shard().0).collect();
    repaired.sort_unstable();
    assert_eq!(repaired, [1, 2, 4]);
}

#[test]
fn a_surge_gets_read_replicas_without_hot_keys_and_without_waiting() {
    let mut parts = lopsided(1, GIB);
    parts.shards[0].load.reads = 300.0;
    assert_eq!(unattended(&state(parts.clone()), policy()), []);
    let fleet = state(parts).with_trends(Trends { surges: [ShardId(1)].into(), ..Trends::default() });
    let reader = Change::AddReplica { shard: ShardId(1), role: Role::Learner, to: NodeId(4) };
    assert_eq!(unattended(&fleet, policy())[0].change, reader);
    assert_eq!(unattended(&fleet, Policy::default()), [], "it copies data, so it needs approval");
}

/// Node 1 leads six settled shards, which take this share of its CPU.
fn loaded(percent: f64) -> FleetParts {
    let mut shards: Vec<_> = (1..=6).map(|id| shard(id, &[1, 2, 3])).collect();
    shards.iter_mut().for_each(|shard| shard.load.cpu = percent / 60.0);
    fleet((1..=3).map(node).collect(), shards)
}

#[test]
fn an_evacuation_starts_no_episode_of_overload() {
    let mut parts = loaded(50.0);
    let ended = NOW - std::time::Duration::from_mins(15);
    let change = Change::TransferLeader { shard: ShardId(1), from: NodeId(1), to: NodeId(2) };
    parts.history.push(MoveRecord { ended, change, reason: Reason::NodeOverload, bytes: 0, completed: true });
    let sheds = |trends| by_default(parts.clone(), trends).iter().any(|one| one.reason == Reason::NodeOverload);
    assert!(sheds(Trends::default()));
    assert!(!sheds(Trends { recoveries: [(NodeId(1), ended)].into(), ..Trends::default() }));
}

#[test]
fn no_leader_moves_for_load_that_an_unapproved_move_would_bring() {
    let mut parts = loaded(70.0);
    let mut arriving = shard(7, &[3, 2, 1]);
    arriving.load.cpu = 3.0;
    let (shard, replica, role) = (arriving.id, arriving.replicas[0].id, Role::Data);
    let exchange = Some(arriving.replicas[2].id);
    let change = Change::MoveReplica { shard, replica, role, from: NodeId(3), to: NodeId(1), exchange };
    let (reason, priority, phase) = (Reason::DiskFull, Priority::High, OpenPhase::Proposed);
    parts.shards.push(arriving);
    parts.open.push(OpenMove { change, reason, priority, phase, bytes: GIB });
    // The start check accepts an overload down to the trigger divided by the hysteresis.
    let policy = Policy { hysteresis: 1.0, disabled: [Reason::Rebalance].into(), ..Policy::default() };
    assert_eq!(unattended(&state(parts), policy), []);
}

#[test]
fn a_growing_cluster_does_not_merge_what_it_would_split_again() {
    let mut parts = lopsided(2, 100 << 20);
    parts.shards.iter_mut().for_each(|shard| shard.times = crate::fleet::ShardTimes::default());
    let merges = |trends| unattended(&state(parts.clone()).with_trends(trends), policy()).len();
    assert_eq!([merges(Trends::default()), merges(growing(1e4))], [1, 0]);
}
