//! Each trigger: when it acts, and what it does.

use std::time::Duration;

use super::*;
use crate::{
    Figure, Moment, NodeId, Policies, Policy, Priority, ReplicaId, ShardId, TierRank, Zone,
    fleet::{Availability, MoveRecord, Replica, Role, ShardLoad, SplitKey},
    policy::Mode,
    test_fleet::{GIB, auto, fleet, node, policy, replica, settle, shard, tier, unbalanced},
};

const LOST: Availability = Availability::Silent { since: Moment(NOW.0 - 31_000) };

#[test]
fn a_fleet_in_order_is_left_alone() {
    let shards = (1..=6).map(|id| shard(id, &[[1, 2, 3], [2, 3, 1], [3, 1, 2]][id as usize % 3])).collect();
    let plan = planned(fleet(vec![node(1), node(2), node(3)], shards), &auto());
    assert_eq!(changes(&plan), Vec::<&Change>::new());
    assert!(plan.refusals.is_empty(), "{:#?}", plan.refusals);
}

/// Three nodes with as many bytes each, a fourth with none, and no load.
fn one_empty_node() -> FleetParts {
    let mut shards: Vec<_> = (1..=9).map(|id| shard(id, &[[1, 2, 3], [2, 3, 1], [3, 1, 2]][id as usize % 3])).collect();
    shards.iter_mut().for_each(|shard| shard.bytes[0].1 = 4 * GIB);
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], shards);
    parts.nodes.iter_mut().for_each(|node| node.load.cpu_used = 0.0);
    parts
}

#[test]
fn for_balance_no_replica_goes_back_to_where_it_was_within_an_hour() {
    let moves_after = |minutes| {
        let mut parts = one_empty_node();
        for shard in &parts.shards {
            let Replica { id: replica, node: to, role, .. } = shard.replicas[0];
            let change = Change::MoveReplica { shard: shard.id, replica, role, from: NodeId(4), to, exchange: None };
            let ended = NOW - Duration::from_mins(minutes);
            parts.history.push(MoveRecord { ended, change, reason: Reason::Rebalance, bytes: 0, completed: true });
        }
        by(&planned(parts, &auto()), Reason::Rebalance).len()
    };
    assert_eq!(moves_after(59), 0);
    assert!(moves_after(60) > 0);
}

#[test]
fn disks_that_waver_are_left_to_their_compactions() {
    let mut parts = one_empty_node();
    assert!(!by(&planned(parts.clone(), &auto()), Reason::Rebalance).is_empty());
    parts.wavering.push(parts.nodes[0].pool.clone());
    assert!(by(&planned(parts, &auto()), Reason::Rebalance).is_empty());
}

#[test]
fn an_overloaded_node_gives_leaders_away_first() {
    let mut shards: Vec<_> = (1..=9).map(|id| shard(id, &[1, 2, 3])).collect();
    shards.iter_mut().for_each(|shard| shard.load.cpu = 1.0);
    let plan = planned(fleet(vec![node(1), node(2), node(3)], shards), &unbalanced());
    let overload = by(&plan, Reason::NodeOverload);
    assert_eq!(overload[0].priority, Priority::High);
    for proposal in &overload {
        let Change::TransferLeader { from, to, .. } = &proposal.change else { panic!("{}", proposal.change) };
        assert_eq!((*from, *to), (NodeId(1), NodeId(2)));
    }
    assert_eq!(overload.len(), 4, "as many leaders as the budget allows");
    let cpu = overload[0].forecast.effects.iter().find(|effect| effect.figure == Figure::CpuPercent).unwrap();
    assert!((cpu.before - 90.0).abs() < 1e-9 && (cpu.after - 80.0).abs() < 1e-9, "{cpu:?}");
}

#[test]
fn an_overloaded_node_without_followers_that_have_room_gives_replicas_away() {
    let mut shards: Vec<_> = (1..=9).map(|id| shard(id, &[1, 2, 3])).collect();
    shards.iter_mut().for_each(|shard| shard.load.cpu = 1.0);
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], shards);
    parts.nodes[1].load.cpu_used = 9.0;
    parts.nodes[2].load.cpu_used = 1.0;
    let plan = planned(parts, &auto());
    let overload = by(&plan, Reason::NodeOverload);
    assert!(!overload.is_empty());
    for proposal in overload {
        assert!(matches!(proposal.change, Change::MoveReplica { to: NodeId(4), .. }), "{}", proposal.change);
    }
}

#[test]
fn a_node_whose_devices_are_busy_gives_load_away() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], (1..=9).map(|id| shard(id, &[1, 2, 3])).collect());
    parts.nodes[0].load.io_busy = 0.95;
    let plan = planned(parts, &auto());
    let overload = by(&plan, Reason::NodeOverload);
    assert!(overload.iter().all(|proposal| proposal.change.kind() == ChangeKind::TransferLeader));
    assert!(!overload.is_empty(), "{:#?}", plan.refusals);
}

#[test]
fn a_full_slowest_tier_sends_replicas_to_the_emptiest_node() {
    let mut large: Vec<_> = (1..=9).map(|id| shard(id, &[1, 2, 3])).collect();
    large.iter_mut().for_each(|shard| shard.bytes[0].1 = 10 * GIB);
    let mut sizes = policy();
    sizes.shard_sizes.target = 100 * GIB;
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], large);
    parts.nodes[1].tiers[0].used = 50 * GIB;
    parts.nodes[2].tiers[0].used = 20 * GIB;
    let plan = planned(parts, &Policies::all(sizes));
    let full = by(&plan, Reason::DiskFull);
    assert_eq!(full.len(), 2, "down to the low watermark, two moves at a time: {:#?}", plan.refusals);
    for proposal in full {
        assert!(matches!(proposal.change, Change::MoveReplica { from: NodeId(1), to: NodeId(4), .. }));
        assert_eq!((proposal.forecast.bytes, proposal.forecast.cost), (10 * GIB, 30 * GIB));
        assert_eq!(proposal.forecast.duration, Duration::from_secs(2 + 320), "at 32 MiB/s");
    }
}

#[test]
fn a_full_fast_tier_gives_to_the_slower_medium_where_that_is_cheaper() {
    let mut nodes = vec![node(1), node(2), node(3), node(4)];
    nodes.iter_mut().for_each(|node| node.tiers = vec![tier(0, 10 * GIB), tier(10, 100 * GIB)]);
    let plan = planned(fleet(nodes, (1..=9).map(|id| shard(id, &[1, 2, 3])).collect()), &unbalanced());
    let full = by(&plan, Reason::DiskFull);
    let change = Change::ChangeTier {
        shard: ShardId(1),
        node: NodeId(1),
        from_tier: TierRank(0),
        to_tier: TierRank(10),
        bytes: GIB,
    };
    assert_eq!(full[0].change, change);
    assert_eq!(full[0].forecast.cost, 2 * GIB, "read and written, not sent");
}

#[test]
fn where_whole_shards_change_their_tier_only_cold_ones_do_and_nothing_moves_up() {
    let mut nodes = vec![node(1), node(2), node(3)];
    nodes.iter_mut().for_each(|node| node.tiers = vec![tier(0, 10 * GIB), tier(10, 100 * GIB), tier(20, 100 * GIB)]);
    let mut parts = fleet(nodes, (1..=9).map(|id| shard(id, &[1, 2, 3])).collect());
    parts.shards[4].bytes.push((TierRank(20), GIB));
    let changes = |cold: &[u64]| {
        let mut parts = parts.clone();
        for shard in parts.shards.iter_mut().filter(|shard| cold.contains(&shard.id.0)) {
            (shard.keys, shard.load.cold_keys) = (100_000, 100_000);
        }
        let state = crate::FleetState::new(parts).unwrap();
        let state = state.with_cold_shards(cold.iter().copied().map(ShardId).collect());
        let plan = crate::plan(&state, &unbalanced(), NOW);
        assert!(by(&plan, Reason::DiskFull).is_empty(), "the nodes evict by themselves");
        assert_eq!(plan.refusals.count(crate::RefusalKind::NoRelief), 0);
        let proposals = plan.proposals.into_iter();
        let tier_changes = proposals.filter_map(|proposal| match proposal.change {
            Change::ChangeTier { shard, to_tier, .. } => Some((shard.0, to_tier.0)),
            _ => None,
        });
        tier_changes.collect::<Vec<_>>()
    };
    assert_eq!(changes(&[]), []);
    assert_eq!(changes(&[3, 5]), [(3, 10), (5, 20)]);
}

#[test]
fn a_move_is_forecast_at_the_bandwidth_of_the_leader_or_the_target_if_that_is_under_the_rate_limit() {
    let seconds = |slow: usize| {
        let mut parts = fleet((1..=4).map(node).collect(), vec![shard(1, &[1, 2, 3])]);
        parts.nodes[1].availability = LOST;
        parts.nodes[slow].load.bandwidth = 8 << 20;
        let plan = planned(parts, &unbalanced());
        assert!(matches!(changes(&plan)[..], [Change::MoveReplica { from: NodeId(2), to: NodeId(4), .. }]));
        plan.proposals[0].forecast.duration.as_secs()
    };
    assert_eq!([0, 1, 2, 3].map(seconds), [2 + 128, 2 + 32, 2 + 32, 2 + 128]);
}

#[test]
fn network_use_lengthens_the_forecast_of_a_repair_and_does_not_block_it() {
    let seconds = |left: u64| {
        let mut parts = fleet((1..=4).map(node).collect(), vec![shard(1, &[1, 2, 3])]);
        parts.nodes[1].availability = LOST;
        parts.nodes[3].load.network_used = parts.nodes[3].load.bandwidth - left;
        let plan = planned(parts, &unbalanced());
        assert!(matches!(changes(&plan)[..], [Change::MoveReplica { from: NodeId(2), to: NodeId(4), .. }]));
        plan.proposals[0].forecast.duration.as_secs()
    };
    assert_eq!([32 << 20, 8 << 20, 0].map(seconds), [2 + 32, 2 + 128, 2 + 1024]);
}

#[test]
fn a_hot_shard_gets_a_read_replica_and_loses_it_when_it_has_cooled() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], (1..=4).map(|id| shard(id, &[1, 2, 3])).collect());
    parts.shards[0].load = ShardLoad { reads: 2_000.0, cpu: 2.0, hot_keys: 100, ..ShardLoad::default() };
    settle(&mut parts);
    let policies = unbalanced();
    let plan = planned(parts.clone(), &policies);
    assert_eq!(changes(&plan), [&Change::AddReplica { shard: ShardId(1), role: Role::Learner, to: NodeId(4) }]);
    assert_eq!((plan.proposals[0].reason, plan.proposals[0].priority), (Reason::HotDataReplication, Priority::Normal));
    parts.shards[0].replicas.push(replica(1, 3, 4, Role::Learner));
    parts.shards[0].load.hot_keys = 60;
    assert_eq!(changes(&planned(parts.clone(), &policies)), Vec::<&Change>::new(), "not yet under half");
    parts.shards[0].load.hot_keys = 49;
    assert_eq!(kinds(&planned(parts, &policies)), [ChangeKind::RemoveReplica]);
}

/// The planned changes for a hot shard with its voters on `nodes`, whose followers serve `share` of its reads.
fn for_hot_shard(nodes: &[u64], has_reader: bool, share: Option<f64>) -> Vec<ChangeKind> {
    let mut parts = fleet((1..=5).map(node).collect(), (1..=4).map(|id| shard(id, nodes)).collect());
    parts.shards[0].load = ShardLoad { reads: 2_000.0, cpu: 2.0, hot_keys: 100, ..ShardLoad::default() };
    parts.shards[0].replicas.extend(has_reader.then(|| replica(1, 3, 4, Role::Learner)));
    settle(&mut parts);
    let shares = share.map(|share| (ShardId(1), share)).into_iter().collect();
    let mut policy = policy();
    policy.triggers.imbalance_percent = 1_000.0;
    if nodes.len() == 1 {
        (policy.replication.data, policy.replication.witness) = (1, false);
    }
    let plan = crate::plan(&state(parts).with_follower_read_shares(shares), &Policies::all(policy), NOW);
    by(&plan, Reason::HotDataReplication).iter().map(|proposal| proposal.change.kind()).collect()
}

#[test]
fn a_hot_shard_has_read_replicas_only_while_its_followers_serve_reads() {
    let voters = [1, 2, 3];
    assert_eq!(for_hot_shard(&voters, false, Some(0.0)), []);
    assert_eq!(for_hot_shard(&voters, false, Some(0.09)), []);
    assert_eq!(for_hot_shard(&voters, false, Some(0.1)), [ChangeKind::AddReplica]);
    assert_eq!(for_hot_shard(&voters, true, Some(0.06)), [], "hysteresis");
    assert_eq!(for_hot_shard(&voters, true, Some(0.04)), [ChangeKind::RemoveReplica]);
}

#[test]
fn a_hot_shard_without_followers_keeps_one_read_replica_and_gets_another_only_if_that_is_used() {
    assert_eq!(for_hot_shard(&[1], false, None), [ChangeKind::AddReplica]);
    assert_eq!(for_hot_shard(&[1], true, Some(0.0)), []);
    assert_eq!(for_hot_shard(&[1], true, Some(0.5)), [ChangeKind::AddReplica]);
}

#[test]
fn a_reader_gives_way_to_a_voter_that_has_no_other_place_and_holds_up_nothing_while_it_is_away() {
    let with_reader = |nodes: u64| {
        let mut parts = fleet((1..=nodes).map(node).collect(), vec![shard(1, &[1, 2, 3])]);
        parts.shards[0].replicas.push(replica(1, 3, 4, Role::Learner));
        parts.shards[0].load.hot_keys = 100;
        parts
    };
    let reader =
        Change::RemoveReplica { shard: ShardId(1), replica: ReplicaId(13), role: Role::Learner, from: NodeId(4) };
    assert_eq!(changes(&planned(with_reader(4), &unbalanced())), Vec::<&Change>::new());
    for availability in [Availability::Draining { cancelled: false }, LOST] {
        let mut parts = with_reader(4);
        parts.nodes[1].availability = availability;
        assert_eq!(changes(&planned(parts.clone(), &unbalanced())), [&reader], "{availability:?}");
        parts.shards[0].replicas.pop();
        assert!(matches!(changes(&planned(parts, &unbalanced()))[..], [Change::MoveReplica { to: NodeId(4), .. }]));
        let mut roomy = with_reader(5);
        roomy.nodes[1].availability = availability;
        assert!(matches!(changes(&planned(roomy, &unbalanced()))[..], [Change::MoveReplica { to: NodeId(5), .. }]));
        let mut leaves = with_reader(5);
        leaves.nodes[3].availability = availability;
        assert_eq!(changes(&planned(leaves, &unbalanced())), [&reader], "it is only let go");
    }
    let mut lags = with_reader(5);
    lags.shards[0].replicas[3].lag = 1_000_000;
    lags.shards[0].replicas.remove(1);
    assert!(matches!(changes(&planned(lags, &unbalanced()))[..], [Change::AddReplica { role: Role::Data, .. }]));
}

#[test]
fn cold_data_goes_to_the_slower_medium_while_the_fast_one_is_over_its_low_watermark() {
    let mut nodes = vec![node(1), node(2), node(3)];
    nodes.iter_mut().for_each(|node| node.tiers = vec![tier(0, 10 * GIB), tier(10, 100 * GIB)]);
    let mut shards: Vec<_> = (1..=8).map(|id| shard(id, &[1, 2, 3])).collect();
    shards[4].load.cold_keys = 500_000;
    shards[5].load.cold_keys = 9_999;
    let parts = fleet(nodes, shards);
    let plan = planned(parts, &unbalanced());
    let cold = by(&plan, Reason::ColdDataArchive);
    let [proposal] = cold.as_slice() else { panic!("{cold:#?}") };
    assert_eq!((proposal.change.shard(), proposal.priority), (ShardId(5), Priority::Low));
    assert_eq!(proposal.forecast.bytes, GIB / 2, "half of its keys are cold");
}

#[test]
fn cold_data_goes_to_a_node_whose_slow_tier_has_room_where_its_own_has_none() {
    let mut nodes = vec![node(1), node(2), node(3), node(4)];
    nodes.iter_mut().for_each(|node| node.tiers = vec![tier(0, 10 * GIB), tier(10, 100 * GIB)]);
    let mut shards: Vec<_> = (1..=8).map(|id| shard(id, &[1, 2, 3])).collect();
    shards[4].load.cold_keys = 500_000;
    let mut parts = fleet(nodes, shards);
    parts.nodes[0].tiers[1].used = 84 * GIB + GIB / 2 + 1;
    parts.nodes[1].tiers[1].used = 84 * GIB + GIB / 2 + 1;
    parts.nodes[2].tiers[1].used = 80 * GIB;
    let plan = planned(parts, &unbalanced());
    let cold = by(&plan, Reason::ColdDataArchive);
    assert!(matches!(cold[0].change, Change::MoveReplica { shard: ShardId(5), to: NodeId(4), .. }), "{cold:#?}");
}

#[test]
fn rebalancing_takes_no_leader_away_from_its_clients() {
    let transfers = |millis: u64, disabled: &[Reason]| {
        let mut parts = fleet(vec![node(1), node(2), node(3)], (1..=8).map(|id| shard(id, &[1, 2, 3])).collect());
        let clients = parts.nodes[0].zone.clone();
        for shard in &mut parts.shards {
            shard.load.cpu = 0.5;
            shard.clients.insert(clients.clone(), 100.0);
        }
        for node in &mut parts.nodes[1..] {
            node.latency.insert(clients.clone(), Duration::from_millis(millis));
        }
        settle(&mut parts);
        let policies = Policies::all(Policy { disabled: disabled.iter().copied().collect(), ..policy() });
        let plan = planned(parts, &policies);
        by(&plan, Reason::Rebalance).iter().filter(|proposal| proposal.change.from() == Some(NodeId(1))).count()
    };
    assert_eq!(transfers(150, &[]), 0);
    assert!(transfers(100, &[]) > 0, "not over the threshold");
    assert!(transfers(150, &[Reason::NetworkOptimization]) > 0, "nothing would move it back");
}

#[test]
fn a_leader_far_from_its_clients_hands_over_to_a_follower_near_them() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1, 2, 3])]);
    let far = Zone::from("far");
    parts.nodes[0].latency.insert(far.clone(), Duration::from_millis(150));
    parts.nodes[1].latency.insert(far.clone(), Duration::from_millis(5));
    parts.shards[0].clients.insert(far.clone(), 90.0);
    parts.shards[0].clients.insert("zone-1".into(), 10.0);
    let plan = planned(parts.clone(), &auto());
    let network = by(&plan, Reason::NetworkOptimization);
    assert!(matches!(network[0].change, Change::TransferLeader { to: NodeId(2), .. }));
    let effect = network[0].forecast.effects[0];
    assert_eq!((effect.figure, effect.before, effect.after), (Figure::LatencyMillis, 150.0, 5.0));
    parts.nodes[0].latency.insert(far, Duration::from_millis(100));
    assert_eq!(by(&planned(parts, &auto()), Reason::NetworkOptimization).len(), 0, "not over the threshold");
}

#[test]
fn where_no_member_is_near_the_clients_the_leaders_one_goes_there() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], vec![shard(1, &[1, 2, 3])]);
    let far = Zone::from("zone-4");
    for node in &mut parts.nodes[..3] {
        node.latency.insert(far.clone(), Duration::from_millis(150));
    }
    // Of a shard that says nothing of its clients, those of the leader's node count.
    parts.nodes[0].clients.insert(far, 90.0);
    let plan = planned(parts, &auto());
    let network = by(&plan, Reason::NetworkOptimization);
    assert!(matches!(network[0].change, Change::MoveReplica { from: NodeId(1), to: NodeId(4), .. }), "{network:#?}");
}

#[test]
fn members_of_a_lost_node_are_made_anew_the_busiest_shards_first() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], (1..=4).map(|id| shard(id, &[2, 1, 3])).collect());
    parts.shards[2].load.reads = 500.0;
    parts.nodes[0].availability = LOST;
    let plan = planned(parts, &auto());
    let failure = by(&plan, Reason::NodeFailure);
    let shards: Vec<u64> = failure.iter().map(|proposal| proposal.change.shard().0).collect();
    assert_eq!(shards, [3, 1], "two at a time into a node");
    for proposal in failure {
        assert_eq!(proposal.priority, Priority::Critical);
        assert!(matches!(proposal.change, Change::MoveReplica { from: NodeId(1), to: NodeId(4), .. }));
        let effect = proposal.forecast.effects[0];
        assert_eq!((effect.figure, effect.before, effect.after), (Figure::Members, 2.0, 3.0));
    }
}

#[test]
fn a_member_too_many_that_is_lost_is_let_go_instead_of_made_anew() {
    let mut parts = fleet((1..=5).map(node).collect(), vec![shard(1, &[2, 1, 3])]);
    parts.shards[0].replicas.push(replica(1, 3, 4, Role::Data));
    parts.nodes[0].availability = LOST;
    let plan = planned(parts, &auto());
    assert!(matches!(changes(&plan)[..], [Change::RemoveReplica { from: NodeId(1), .. }]), "{plan:#?}");
}

#[test]
fn a_witness_of_a_lost_node_is_made_anew_without_bytes() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], vec![shard(1, &[1, 2, 3])]);
    parts.nodes[2].availability = LOST;
    let plan = planned(parts, &auto());
    assert!(matches!(changes(&plan)[0], Change::MoveReplica { role: Role::Witness, to: NodeId(4), .. }));
    assert_eq!(plan.proposals[0].forecast.bytes, 0);
}

#[test]
fn nodes_that_differ_too_much_are_levelled_by_the_witnesses_they_exchange() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], (1..=12).map(|id| shard(id, &[1, 2, 3])).collect());
    parts.shards.iter_mut().for_each(|shard| shard.load = ShardLoad::default());
    settle(&mut parts);
    let plan = planned(parts, &auto());
    let moves = by(&plan, Reason::Rebalance);
    assert_eq!(moves.len(), 2, "two moves into a node at a time: {:#?}", plan.refusals);
    for proposal in moves {
        assert!(matches!(proposal.change, Change::MoveReplica { to: NodeId(3), exchange: Some(_), .. }));
    }
    assert!(plan.imbalance[0].then.score() < plan.imbalance[0].now.score());
}

#[test]
fn a_shard_that_weighs_next_to_nothing_is_not_moved_about_where_no_other_one_would_help() {
    let mut shards: Vec<_> = [1, 1, 1, 1, 2, 2, 3, 3].into_iter().zip(1..).map(|(on, id)| shard(id, &[on])).collect();
    shards.iter_mut().for_each(|shard| (shard.bytes[0].1, shard.load) = (10 * GIB, ShardLoad::default()));
    // As the index of shards is.
    shards[0].bytes[0].1 = 1 << 10;
    let mut alone = policy();
    (alone.replication.data, alone.replication.witness, alone.shard_sizes.target) = (1, false, 100 * GIB);
    let mut parts = fleet(vec![node(1), node(2), node(3)], shards);
    let moves = |plan: &crate::Plan| {
        plan.proposals.iter().filter(|proposal| proposal.change.kind() == ChangeKind::MoveReplica).count()
    };
    let plan = planned(parts.clone(), &Policies::all(alone.clone()));
    assert_eq!(moves(&plan), 0, "30, 20 and 20 of 100 GiB: {:#?}", plan.proposals);
    parts.shards[1].bytes[0].1 = 2 * GIB;
    parts.shards[2].bytes[0].1 = 18 * GIB;
    let plan = planned(parts, &Policies::all(alone));
    assert_eq!(moves(&plan), 1, "one that weighs enough is: {:#?}", plan.refusals);
}

#[test]
fn a_node_that_has_just_come_is_filled_by_the_fullest() {
    let shards = (1..=24).map(|id| shard(id, &[[1, 2, 3], [2, 3, 1], [3, 1, 2]][id as usize % 3])).collect();
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], shards);
    parts.nodes[3].availability = Availability::New;
    let plan = planned(parts, &auto());
    let moves = by(&plan, Reason::Rebalance);
    assert!(!moves.is_empty() && moves.iter().all(|proposal| proposal.change.to() == Some(NodeId(4))), "{moves:#?}");
}

#[test]
fn a_node_that_drains_gives_its_leaders_away_first_and_then_everything() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], (1..=2).map(|id| shard(id, &[1, 2, 3])).collect());
    parts.shards.push(shard(3, &[2, 1, 3]));
    settle(&mut parts);
    parts.nodes[0].availability = Availability::Draining { cancelled: false };
    let plan = planned(parts.clone(), &auto());
    assert_eq!(kinds(&plan), [ChangeKind::TransferLeader, ChangeKind::TransferLeader, ChangeKind::MoveReplica]);
    assert!(plan.proposals.iter().all(|proposal| proposal.reason == Reason::Drain));
    let paused = Policies::all(Policy { mode: Mode::Paused, ..policy() });
    for policies in [Policies::default(), paused] {
        let plan = planned(parts.clone(), &policies);
        let drain = by(&plan, Reason::Drain);
        assert!(!drain.is_empty() && drain.iter().all(|proposal| !proposal.needs_approval), "a person asked for it");
    }
    parts.nodes[0].availability = Availability::Draining { cancelled: true };
    assert_eq!(by(&planned(parts, &auto()), Reason::Drain).len(), 0, "it stays after all");
}

#[test]
fn a_shard_of_one_replica_grows_to_the_replication_of_its_pool() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1])]);
    let plan = planned(parts.clone(), &auto());
    let [Change::AddReplica { role: Role::Data, to, .. }] = changes(&plan)[..] else { panic!("{plan:#?}") };
    assert_eq!(plan.proposals[0].priority, Priority::Critical);
    parts.shards[0].replicas.push(replica(1, 1, to.0, Role::Data));
    let plan = planned(parts, &auto());
    assert!(matches!(changes(&plan)[..], [Change::AddReplica { role: Role::Witness, .. }]), "{plan:#?}");
}

#[test]
fn a_member_too_many_is_removed_but_never_the_leader() {
    let mut parts = fleet(vec![node(1), node(2), node(3), node(4)], vec![shard(1, &[1, 2, 3])]);
    parts.shards[0].replicas.push(replica(1, 3, 4, Role::Data));
    parts.nodes[3].zone = parts.nodes[1].zone.clone();
    settle(&mut parts);
    let plan = planned(parts.clone(), &auto());
    let removed: Vec<_> = plan.proposals.iter().filter_map(|proposal| proposal.change.from()).collect();
    assert_eq!(removed, [NodeId(4)], "of those that share a zone the newest");
    for shard in &mut parts.shards {
        shard.replicas.iter_mut().for_each(|member| member.leader = member.node == NodeId(4));
    }
    let plan = planned(parts, &auto());
    let removed: Vec<_> = plan.proposals.iter().filter_map(|proposal| proposal.change.from()).collect();
    assert_eq!(removed, [NodeId(2)], "the other one of that zone, for the newest leads");
}

#[test]
fn a_shard_is_split_where_it_is_too_large_at_the_key_nearest_to_its_middle() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1, 2, 3])]);
    parts.shards[0].bytes[0].1 = 9 * GIB;
    let key = |byte: u8, left: f64| {
        let mut key = parts.shards[0].start.clone();
        key.push(byte);
        SplitKey { key, load_left: 0.5, bytes_left: left }
    };
    let keys = vec![key(1, 0.1), key(2, 0.4), key(3, 0.8)];
    parts.shards[0].split_keys = keys.clone();
    let split = |parts: &FleetParts| planned(parts.clone(), &auto());
    let change = Change::SplitShard { shard: ShardId(1), at: keys[1].key.clone() };
    assert_eq!(changes(&split(&parts)), [&change]);
    parts.shards[0].split_keys = vec![keys[0].clone(), keys[2].clone()];
    assert_refused(&split(&parts), RefusalKind::NoSplitKey);
    parts.shards[0].bytes[0].1 = 8 * GIB;
    assert_eq!(changes(&split(&parts)), Vec::<&Change>::new());
}

#[test]
fn a_split_waits_for_no_approval_and_not_for_the_rest_after_a_move() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1, 2, 3])]);
    parts.shards[0].bytes[0].1 = 9 * GIB;
    let mut key = parts.shards[0].start.clone();
    key.push(1);
    parts.shards[0].split_keys = vec![SplitKey { key, load_left: 0.5, bytes_left: 0.5 }];
    parts.shards[0].times.last_move = Some(Moment(NOW.0 - 1));
    for mode in [Mode::Paused, Mode::Propose] {
        let disabled = [Reason::Rebalance].into();
        let plan = planned(parts.clone(), &Policies::all(Policy { mode, disabled, ..policy() }));
        assert_eq!(kinds(&plan), [ChangeKind::SplitShard], "{mode:?}");
        assert!(!plan.proposals[0].needs_approval, "{mode:?}");
    }
}

#[test]
fn a_busy_shard_is_split_once_it_has_been_busy_for_long_enough() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1, 2, 3])]);
    let mut key = parts.shards[0].start.clone();
    key.push(1);
    parts.shards[0].split_keys = vec![SplitKey { key, load_left: 0.5, bytes_left: 0.0 }];
    let with = |reads: f64, cpu: f64, since: u64| {
        let mut parts = parts.clone();
        let busy_since = Some(Moment(NOW.0 - since));
        parts.shards[0].load = ShardLoad { reads, cpu, busy_since, ..ShardLoad::default() };
        kinds(&planned(parts, &auto())).contains(&ChangeKind::SplitShard)
    };
    assert!(with(2_501.0, 0.31, 100_000));
    assert!(!with(2_500.0, 0.31, 100_000), "too few requests");
    assert!(!with(2_501.0, 0.30, 100_000), "too little processor time");
    assert!(!with(2_501.0, 0.31, 99_999), "not for long enough");
}

#[test]
fn small_idle_neighbours_with_the_same_members_are_merged() {
    let mut parts = fleet(vec![node(1), node(2), node(3)], (1..=2).map(|id| shard(id, &[1, 2, 3])).collect());
    for shard in &mut parts.shards {
        shard.bytes[0].1 = GIB - 1;
        shard.load = ShardLoad::default();
    }
    let merge = |parts: &FleetParts| planned(parts.clone(), &unbalanced());
    assert_eq!(changes(&merge(&parts)), [&Change::MergeShards { left: ShardId(1), right: ShardId(2) }]);
    let mut other = parts.clone();
    other.shards[1].replicas[2].role = Role::Data;
    other.shards[1].replicas[1].role = Role::Witness;
    assert_refused(&merge(&other), RefusalKind::MembersDiffer);
    let mut young = parts.clone();
    young.shards[0].times.last_split = Some(Moment(NOW.0 - 3_599_000));
    assert_refused(&merge(&young), RefusalKind::TooYoung);
    let mut restless = parts.clone();
    restless.shards[1].times.last_busy = young.shards[0].times.last_split.max(young.shards[1].times.last_split);
    assert!(restless.shards[1].times.last_busy.is_some());
    assert_refused(&merge(&restless), RefusalKind::TooYoung);
    let mut busy = parts.clone();
    busy.shards[0].load.writes = 100.0;
    assert_eq!(changes(&merge(&busy)), Vec::<&Change>::new());
    let mut large = parts.clone();
    large.shards[1].bytes[0].1 = GIB;
    assert_eq!(changes(&merge(&large)), Vec::<&Change>::new());
    parts.shards[0].end = Some(1_u64.to_be_bytes().iter().copied().chain([7]).collect());
    assert_eq!(changes(&merge(&parts)), Vec::<&Change>::new(), "no neighbours");
}
