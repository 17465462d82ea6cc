#![allow(clippy::unwrap_used)]
use std::time::Duration;

use thermocline_planner::fleet::Role;
use thermocline_planner::{FleetState, NodeId, Priority, Reason, ReplicaId, ShardId, plan};
use thermocline_proto::UNDER_RESERVE;

use super::convert::{cpu_of, running};
use super::*;
use crate::rebalance::test_fleet::{NOW, desired, heard, held, named, shard, three_nodes};
use crate::rebalance::{BusyShards, policies};

/// The shard as the only one.
fn all_keys(of: v1::ShardStatus) -> v1::ShardStatus {
    v1::ShardStatus { start: "".into(), end: "".into(), ..of }
}

fn planned(known: &Known) -> Vec<Change> {
    let desired = desired(known.len());
    let state = FleetState::new(fleet_parts(&desired, known, &Moves::default(), NOW)).unwrap();
    plan(&state, &policies(&desired), NOW).proposals.into_iter().map(|proposal| proposal.change).collect()
}

#[test]
fn a_tier_that_refuses_writes_for_damage_is_degraded_and_one_that_is_short_of_space_is_not() {
    let degraded = |health: v1::Health, reason: &str| {
        let mut told = heard(1, 0, vec![]);
        (told.status.health, told.status.health_reason) = (health.into(), reason.to_owned());
        fleet_parts(&desired(3), &named(vec![told]), &Moves::default(), NOW).nodes[0].tiers[0].degraded
    };
    assert!(degraded(v1::Health::ReadOnly, "tier hot has damaged blocks and is full"));
    assert!(!degraded(v1::Health::ReadOnly, &format!("the device of tier hot {UNDER_RESERVE}")));
    assert!(!degraded(v1::Health::Serving, ""));
}

#[test]
fn how_busy_devices_are_and_how_slow_and_young_a_node_is_reach_the_planner() {
    let mut told = heard(1, 0, vec![]);
    told.status.load.get_or_insert_default().io_percent = 50.0;
    told.status.operations.get_or_insert_default().write_p99_nanos = 7_000_000;
    told.status.uptime_ms = 3000;
    let node = fleet_parts(&desired(3), &named(vec![told]), &Moves::default(), NOW).nodes.remove(0);
    let expected = (0.5, Duration::from_millis(7), Duration::from_secs(3));
    assert_eq!((node.load.io_busy, node.signals.response_time, node.signals.uptime), expected);
}

#[test]
fn network_use_reaches_the_planner_and_starts_no_move_in_a_healthy_cluster() {
    for used in [0, 1 << 20, DEFAULT_BANDWIDTH, u64::MAX] {
        for busy in 0..3 {
            let mut nodes = three_nodes(held(2047));
            nodes[busy].status.load.get_or_insert_default().network_bytes_per_second = used;
            let known = named(nodes);
            assert_eq!(fleet_parts(&desired(3), &known, &Moves::default(), NOW).nodes[busy].load.network_used, used);
            assert_eq!(planned(&known), [], "node {busy} uses {used}");
        }
    }
}

#[test]
fn a_shard_with_one_replica_grows_to_what_its_pool_declares() {
    let known =
        named(vec![heard(1, 0, vec![shard(1, 10, true, &[(10, 1, false)])]), heard(2, 1, vec![]), heard(3, 1, vec![])]);
    let changes = planned(&known);
    assert!(matches!(changes[..], [Change::AddReplica { shard: ShardId(1), role: Role::Data, .. }]), "{changes:?}");
}

#[test]
fn a_node_whose_disks_are_gone_is_lost_as_soon_as_it_is_silent() {
    let after = Duration::from_secs(30);
    let is_lost_if = |is_gone, ago| is_lost(&named(vec![Heard { is_gone, ..heard(1, ago, vec![]) }]), 1, after);
    assert!(is_lost_if(true, 8) && !is_lost_if(false, 8), "another one may come back until its time is over");
    assert!(!is_lost_if(true, 1), "who speaks is there");
    // Its members are replaced without a wait.
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let of = |replica, leads| all_keys(shard(1, replica, leads, &members));
    let gone = Heard { is_gone: true, ..heard(2, 8, vec![of(11, false)]) };
    let (first, third) = (heard(1, 0, vec![of(10, true)]), heard(3, 0, vec![of(12, false)]));
    let changes = planned(&named(vec![first, gone, third, heard(4, 0, vec![])]));
    assert!(matches!(changes[..], [Change::MoveReplica { from: NodeId(2), to: NodeId(4), .. }]), "{changes:?}");
}

#[test]
fn a_reader_does_not_count_for_what_the_pool_declares_and_is_as_hot_as_whoever_is_asked_most() {
    let mut told = shard(1, 10, true, &[(10, 1, false), (11, 2, false)]);
    told.members[1].votes = false;
    told.hot_keys = 3;
    let reads = v1::ShardStatus { hot_keys: 200, ..shard(1, 11, false, &[(10, 1, false)]) };
    let known = named(vec![heard(1, 0, vec![told]), heard(2, 0, vec![reads]), heard(3, 0, vec![])]);
    let changes = planned(&known);
    assert!(matches!(changes[..], [Change::AddReplica { role: Role::Data, to: NodeId(3), .. }]), "{changes:?}");
    let parts = fleet_parts(&desired(3), &known, &Moves::default(), NOW);
    assert_eq!((parts.shards[0].replicas[1].role, parts.shards[0].load.hot_keys), (Role::Learner, 200));
}

#[test]
fn a_shard_has_the_cold_keys_of_the_member_whose_slower_tiers_take_least() {
    let members = [(10, 1, false), (11, 2, false)];
    let crowded = v1::ShardStatus { cold_keys: 12_000, ..shard(1, 11, false, &members) };
    let known = named(vec![heard(1, 0, vec![shard(1, 10, true, &members)]), heard(2, 0, vec![crowded])]);
    let parts = fleet_parts(&desired(3), &known, &Moves::default(), NOW);
    assert_eq!(parts.shards[0].load.cold_keys, 12_000);
}

#[test]
fn a_node_that_nobody_has_heard_for_long_is_replaced_and_one_that_its_peers_hear_is_not() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let nodes = || {
        vec![
            heard(1, 0, vec![shard(1, 10, true, &members)]),
            heard(2, 60, vec![shard(1, 11, false, &members)]),
            heard(3, 0, vec![shard(1, 12, false, &members)]),
            heard(4, 0, vec![]),
        ]
    };
    let lost = planned(&named(nodes()));
    assert!(lost.iter().any(|change| change.to() == Some(NodeId(4))), "{lost:?}");
    let mut reachable = nodes();
    reachable[0].status.round_trips = vec![v1::RoundTrip { node: 2, micros: 100, heard_ms_ago: 500 }];
    assert_eq!(planned(&named(reachable)), []);
    // All were away, and the others are back since a moment ago.
    let mut together = nodes();
    together[0].away = Some((Duration::from_secs(58), Duration::from_secs(2)));
    assert_eq!(planned(&named(together)), []);
    // One that was away at another time says nothing of this one.
    let mut apart = nodes();
    apart[0].away = Some((Duration::from_secs(20), Duration::from_secs(2)));
    assert_eq!(planned(&named(apart)), lost);
}

#[test]
fn a_node_that_leaves_is_emptied_and_is_empty_only_once_it_says_so_itself_and_no_leader_counts_on_it() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let of = |replica, leads| all_keys(shard(1, replica, leads, &members));
    let nodes = || {
        let (one, two, three) = (of(10, true), of(11, false), of(12, false));
        vec![heard(1, 0, vec![one]), heard(2, 0, vec![two]), heard(3, 0, vec![three]), heard(0, 0, vec![])]
    };
    let mut desired = desired(4);
    desired.nodes.get_mut("main-2").unwrap().leaves = true;
    let state = FleetState::new(fleet_parts(&desired, &named(nodes()), &Moves::default(), NOW)).unwrap();
    let plan = plan(&state, &policies(&desired), NOW);
    let changes: Vec<_> = plan.proposals.iter().map(|proposal| (&proposal.change, proposal.needs_approval)).collect();
    assert!(
        matches!(changes[..], [(Change::MoveReplica { from: NodeId(2), to: NodeId(0), .. }, false)]),
        "{changes:?}"
    );

    let is_empty = |known: &Known| super::is_empty(known, "main-2", NODE_LOST_AFTER);
    assert!(!is_empty(&named(nodes())));
    let mut without = nodes();
    without[1].status.shards.clear();
    assert!(!is_empty(&named(without.clone())), "it is a member still");
    without[0].status.shards[0].members.retain(|member| member.node != 2);
    assert!(is_empty(&named(without.clone())));
    let mut less = without.clone();
    less[0].status.shards[0].end = "m".into();
    assert!(!is_empty(&named(less)), "whoever leads the other keys was not heard, and may count on it");
    without[1].ago = Duration::from_secs(10);
    assert!(!is_empty(&named(without.clone())), "it may have been given something since");
    without[1].ago = Duration::from_secs(31);
    assert!(is_empty(&named(without)), "it is lost, and so one that does not start can be let go too");
}

#[test]
fn nothing_is_begun_on_a_node_that_is_stopping() {
    let begun_on = |stopping: &[u64]| {
        let lone = shard(1, 10, true, &[(10, 1, false)]);
        let mut known = named(vec![heard(1, 0, vec![lone]), heard(2, 0, vec![]), heard(3, 0, vec![])]);
        for node in stopping {
            known.get_mut(node).unwrap().status.health = v1::Health::Draining.into();
        }
        planned(&known).iter().filter_map(Change::to).collect::<Vec<_>>()
    };
    assert_eq!(begun_on(&[2]), [NodeId(3)]);
    assert_eq!(begun_on(&[3]), [NodeId(2)]);
    assert_eq!(begun_on(&[2, 3]), []);
}

#[test]
fn a_shard_whose_leader_is_at_work_on_a_job_is_left_alone() {
    let mut busy = shard(1, 10, true, &[(10, 1, false)]);
    busy.job = Some(v1::ShardJob { job: 5, kind: "AddReplica".to_owned(), to: 2, ..v1::ShardJob::default() });
    let known = named(vec![heard(1, 0, vec![busy]), heard(2, 0, vec![]), heard(3, 0, vec![])]);
    assert_eq!(planned(&known), []);
}

#[test]
fn replicas_that_trade_places_are_beside_each_other_for_a_while_and_count_as_before() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true), (13, 3, false), (14, 2, true)];
    let learn = |count: usize| {
        let mut told = shard(1, 10, true, &members);
        told.members.iter_mut().skip(3).take(count).for_each(|member| member.votes = false);
        told.job = Some(v1::ShardJob {
            kind: "ExchangeReplica".to_owned(),
            from: 2,
            to: 3,
            leaving: 11,
            leaving_witness: 12,
            ..v1::ShardJob::default()
        });
        named(vec![heard(1, 0, vec![told]), heard(2, 0, vec![]), heard(3, 0, vec![])])
    };
    for learners in [2, 0] {
        let parts = fleet_parts(&desired(3), &learn(learners), &Moves::default(), NOW);
        let state = FleetState::new(parts.clone()).unwrap();
        let voters = state.shards()[0].replicas.iter().filter(|replica| replica.votes());
        assert_eq!(voters.map(|replica| replica.id.0).collect::<Vec<_>>(), [10, 11, 12]);
        assert!(matches!(parts.open[0].change, Change::MoveReplica { exchange: Some(ReplicaId(12)), .. }));
    }
}

#[test]
fn a_job_of_nobodys_holds_up_what_waits_for_its_shard() {
    let mut busy = shard(1, 10, true, &[(10, 1, false)]);
    busy.job = Some(v1::ShardJob { job: 5, kind: "AddReplica".to_owned(), to: 2, ..v1::ShardJob::default() });
    let known = named(vec![heard(1, 0, vec![busy]), heard(2, 0, vec![]), heard(3, 0, vec![])]);
    let open = |phase, to| OpenMove {
        change: Change::AddReplica { shard: ShardId(1), role: Role::Data, to: NodeId(to) },
        reason: Reason::Manual,
        priority: Priority::Normal,
        phase,
        bytes: 0,
    };
    let seen = |phase| {
        let moves = Moves { open: vec![open(phase, 3)], ended: vec![] };
        fleet_parts(&desired(3), &known, &moves, NOW).open
    };
    // What was begun before and deleted is undone yet: what comes after it waits, and is not refused by the leader.
    assert_eq!(seen(OpenPhase::Approved)[0].change.to(), Some(NodeId(2)));
    assert_eq!(seen(OpenPhase::Running), [open(OpenPhase::Running, 3)]);
}

#[test]
fn a_member_on_a_node_that_the_fleet_has_never_heard_is_on_a_stranger() {
    let members = [(10, 1, false), (11, 9, false), (12, 3, true)];
    let known = named(vec![heard(1, 0, vec![shard(1, 10, true, &members)]), heard(3, 0, vec![])]);
    assert_eq!(strangers(&known), BTreeSet::from([9]));
}

#[test]
fn a_node_that_was_let_go_a_moment_ago_is_given_nothing() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let of = |replica, leads| vec![all_keys(shard(1, replica, leads, &members))];
    let mut desired = desired(4);
    desired.nodes.get_mut("main-2").unwrap().leaves = true;
    let moves = |is_gone| {
        let empty = Heard { is_gone, ..heard(4, 0, vec![]) };
        let nodes = vec![heard(1, 0, of(10, true)), heard(2, 0, of(11, false)), heard(3, 0, of(12, false)), empty];
        let state = FleetState::new(fleet_parts(&desired, &named(nodes), &Moves::default(), NOW)).unwrap();
        let plan = plan(&state, &policies(&desired), NOW);
        plan.proposals.iter().filter(|proposal| proposal.change.to() == Some(NodeId(4))).count()
    };
    assert_eq!((moves(false), moves(true)), (1, 0));
}

#[test]
fn a_node_that_a_replica_is_to_come_to_and_that_nobody_has_heard_is_waited_for_like_a_member() {
    let job = Some(v1::ShardJob { to: 9, ..v1::ShardJob::default() });
    let moving = v1::ShardStatus { job, ..shard(1, 10, true, &[(10, 1, false)]) };
    assert_eq!(strangers(&named(vec![heard(1, 0, vec![moving])])), BTreeSet::from([9]));
}

#[test]
fn a_node_that_was_gone_before_the_fleet_began_is_replaced_too() {
    let members = [(10, 1, false), (11, 9, false), (12, 3, true)];
    let stranger = v1::NodeStatus { node_id: 9, ..v1::NodeStatus::default() };
    let stranger =
        Heard { name: "node 9".to_owned(), status: stranger, ago: Duration::from_secs(60), away: None, is_gone: false };
    let nodes = vec![
        heard(1, 0, vec![shard(1, 10, true, &members)]),
        heard(3, 0, vec![shard(1, 12, false, &members)]),
        heard(4, 0, vec![]),
        stranger,
    ];
    let changes = planned(&named(nodes));
    assert!(changes.iter().any(|change| change.to() == Some(NodeId(4))), "{changes:?}");
}

/// It counted as a live one with a full tier of one byte: an imbalance of 2000 %.
#[test]
fn a_node_that_has_told_nothing_yet_is_not_taken_for_a_full_one() {
    let nothing = v1::NodeStatus { node_id: 2, ..v1::NodeStatus::default() };
    let silent = Heard { status: nothing, ..heard(2, 0, vec![]) };
    let known = named(vec![heard(1, 0, vec![]), silent]);
    let live = |id| node("main", &known[&id], &known, NOW).availability == Availability::Live;
    assert!(live(1) && !live(2));
}

#[test]
fn a_shard_over_twice_the_declared_size_is_split_where_its_leader_says_the_bytes_are_halved() {
    let known = named(three_nodes(held(2049)));
    assert_eq!(planned(&known), [Change::SplitShard { shard: ShardId(1), at: vec![1, 9] }]);
    assert_eq!(planned(&named(three_nodes(held(2047)))), []);
}

#[test]
fn a_shard_that_was_busy_for_long_enough_is_split_where_its_requests_are_halved() {
    let load =
        v1::DeviceLoad { cpu_percent: 30.0, cpu_cores: 2.0, memory_limit_bytes: 1 << 30, ..v1::DeviceLoad::default() };
    let busy = v1::ShardStatus { reads_per_second: 2000.0, writes_per_second: 1000.0, ..held(100) };
    let mut nodes = three_nodes(busy);
    nodes[0].status.load = Some(load);
    let (known, desired, mut memory) = (named(nodes), desired(3), BusyShards::default());
    let mut planned_at = |now: Moment| {
        let mut parts = fleet_parts(&desired, &known, &Moves::default(), now);
        memory.observe(&parts.shards, &policies(&desired), now);
        memory.tell(&mut parts.shards);
        let state = FleetState::new(parts).unwrap();
        let proposals = plan(&state, &policies(&desired), now).proposals.into_iter();
        proposals
            .map(|proposal| proposal.change)
            .filter(|change| matches!(change, Change::SplitShard { .. }))
            .collect::<Vec<_>>()
    };
    assert_eq!(planned_at(NOW), [], "not before it has been busy for a while");
    let later = NOW + Duration::from_secs(101);
    assert_eq!(planned_at(later), [Change::SplitShard { shard: ShardId(1), at: vec![1, 7] }]);
}

#[test]
fn a_shard_that_is_used_from_afar_is_led_from_there_unless_most_of_its_clients_are_nobody_knows_where() {
    let used_from_afar = |per_second| {
        let clients = vec![v1::ZoneRequests { zone: "b".to_owned(), per_second }];
        let mut nodes = three_nodes(v1::ShardStatus { reads_per_second: 100.0, clients, ..held(10) });
        nodes.iter_mut().zip(["a", "b", "c"]).for_each(|(node, zone)| node.status.zone = zone.to_owned());
        nodes[0].status.round_trips = vec![v1::RoundTrip { node: 2, micros: 150_000, heard_ms_ago: 0 }];
        planned(&named(nodes))
    };
    let nearer = Change::TransferLeader { shard: ShardId(1), from: NodeId(1), to: NodeId(2) };
    assert_eq!(used_from_afar(60.0), [nearer]);
    assert_eq!(used_from_afar(40.0), []);
}

#[test]
fn small_neighbours_are_merged_once_they_have_been_idle_for_an_hour_and_the_index_stays_alone() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let ranged = |number, start: &[u8], end: &[u8]| v1::ShardStatus {
        start: start.to_vec().into(),
        end: end.to_vec().into(),
        ..shard(number, 10, true, &members)
    };
    let mut nodes = three_nodes(ranged(1, b"", b"m"));
    nodes[0].status.shards.extend([ranged(2, b"m", b"\xff\xff"), ranged(0, b"\xff\xff", b"")]);
    let (desired, mut memory) = (desired(3), BusyShards::default());
    let mut planned_at = |nodes: &[Heard], now: Moment| {
        let mut parts = fleet_parts(&desired, &named(nodes.to_vec()), &Moves::default(), now);
        memory.observe(&parts.shards, &policies(&desired), now);
        memory.tell(&mut parts.shards);
        let state = FleetState::new(parts).unwrap();
        let proposals = plan(&state, &policies(&desired), now).proposals.into_iter().map(|proposal| proposal.change);
        proposals.filter(|change| matches!(change, Change::MergeShards { .. })).collect::<Vec<_>>()
    };
    assert_eq!(planned_at(&nodes, NOW), []);
    let mut busy = nodes.clone();
    busy[0].status.shards[1].reads_per_second = 500.0;
    let busy_at = NOW + Duration::from_secs(600);
    assert_eq!(planned_at(&busy, busy_at), []);
    assert_eq!(planned_at(&nodes, NOW + Duration::from_secs(3601)), [], "it was busy meanwhile");
    let merge = Change::MergeShards { left: ShardId(1), right: ShardId(2) };
    assert_eq!(planned_at(&nodes, busy_at + Duration::from_secs(3601)), [merge]);
}

#[test]
fn of_open_moves_with_a_shard_in_common_the_first_counts() {
    let open = |change| OpenMove { phase: OpenPhase::Approved, ..running(change) };
    let urgent = open(Change::TransferLeader { shard: ShardId(1), from: NodeId(1), to: NodeId(2) });
    let merge = open(Change::MergeShards { left: ShardId(9), right: ShardId(1) });
    let moves = Moves { open: vec![urgent.clone(), merge], ..Moves::default() };
    let parts = fleet_parts(&desired(3), &named(three_nodes(held(10))), &moves, NOW);
    assert_eq!(parts.open, [urgent]);
    FleetState::new(parts).unwrap();
}

#[test]
fn a_shard_that_is_a_part_of_another_one_now_is_left_out_whoever_still_speaks_of_it() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let merged = v1::ShardStatus { start: Default::default(), end: Default::default(), epoch: 9, ..held(10) };
    let mut nodes = three_nodes(merged);
    // As it was before, on a node that is away.
    nodes[1].status.shards.push(v1::ShardStatus {
        start: b"m".to_vec().into(),
        end: Default::default(),
        epoch: 8,
        ..shard(2, 21, false, &members)
    });
    let parts = fleet_parts(&desired(3), &named(nodes), &Moves::default(), NOW);
    assert_eq!(parts.shards.iter().map(|shard| shard.id).collect::<Vec<_>>(), [ShardId(1)]);
    FleetState::new(parts).unwrap();
}

#[test]
fn a_shard_that_is_told_as_it_was_before_a_split_is_left_out_and_the_others_are_planned_for() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let before = v1::ShardStatus { start: "".into(), end: "".into(), epoch: 1, ..held(10) };
    let right = v1::ShardStatus { start: "m".into(), end: "".into(), epoch: 2, ..shard(2, 21, true, &members) };
    let mut nodes = three_nodes(before);
    nodes[1].status.shards.push(right);
    let state = FleetState::new(fleet_parts(&desired(3), &named(nodes), &Moves::default(), NOW)).unwrap();
    assert_eq!(state.shards().iter().map(|shard| shard.id).collect::<Vec<_>>(), [ShardId(2)]);
}

#[test]
fn a_shard_that_its_witness_leads_for_a_moment_has_no_leader_and_holds_up_no_other_one() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let lone = shard(2, 20, true, &[(20, 1, false)]);
    let by_witness = v1::ShardStatus { witness: true, term: 2, ..shard(1, 12, true, &members) };
    let known = named(vec![heard(1, 0, vec![lone]), heard(2, 0, vec![]), heard(3, 0, vec![by_witness])]);
    let parts = fleet_parts(&desired(3), &known, &Moves::default(), NOW);
    assert!(parts.shards[0].leader().is_none());
    assert!(matches!(planned(&known)[..], [Change::AddReplica { shard: ShardId(2), .. }]));
}

#[test]
fn a_member_of_which_its_leader_knows_nothing_is_not_counted_on() {
    let members = [(10, 1, false), (11, 2, false), (12, 3, true)];
    let with_lags = |lags: [Option<u64>; 3]| {
        let mut told = shard(1, 10, true, &members);
        told.members.iter_mut().zip(lags).for_each(|(member, lag)| member.lag = lag);
        let third = shard(1, 12, false, &members);
        planned(&named(vec![
            heard(1, 0, vec![told]),
            heard(2, 60, vec![shard(1, 11, false, &members)]),
            heard(3, 0, vec![third]),
            heard(4, 0, vec![]),
        ]))
    };
    assert!(matches!(with_lags([None, None, Some(0)])[..], [Change::MoveReplica { from: NodeId(2), .. }]));
    assert_eq!(with_lags([None, None, None]), [], "the other one may lack everything");
}

#[test]
fn a_shard_takes_of_its_leaders_processors_what_its_requests_are_of_all() {
    let used = |reads, leads| v1::ShardStatus { reads_per_second: reads, leads, ..v1::ShardStatus::default() };
    let status = v1::NodeStatus {
        load: Some(v1::DeviceLoad { cpu_percent: 50.0, cpu_cores: 4.0, ..v1::DeviceLoad::default() }),
        shards: vec![used(300.0, true), used(100.0, true), used(1000.0, false)],
        ..v1::NodeStatus::default()
    };
    assert!((cpu_of(&status.shards[0], &status) - 1.5).abs() < 1e-9);
    let idle = v1::NodeStatus { shards: vec![used(0.0, true)], ..status };
    assert_eq!(cpu_of(&idle.shards[0], &idle), 0.0);
}

#[test]
fn a_shard_is_a_part_of_another_one_where_the_leaders_of_all_keys_do_not_know_it_and_not_where_one_is_silent() {
    let members = [(10, 1, false)];
    let (left, right) = (all_keys(shard(1, 10, true, &members)), all_keys(shard(2, 20, true, &members)));
    let (left, right) =
        (v1::ShardStatus { end: "m".into(), ..left }, v1::ShardStatus { start: "m".into(), epoch: 2, ..right });
    let absorbed = |shards: Vec<v1::ShardStatus>, number| is_absorbed(&named(vec![heard(1, 0, shards)]), number);
    assert!(!absorbed(vec![left.clone(), right.clone()], 2));
    assert!(!absorbed(vec![left.clone()], 2), "nobody leads its keys");
    let whole = v1::ShardStatus { epoch: 3, ..all_keys(left) };
    assert!(absorbed(vec![whole.clone()], 2));
    assert!(absorbed(vec![whole, right], 2), "its leader has not heard of it yet");
}

#[test]
fn only_the_current_data_leader_can_say_that_a_shard_does_not_count_on_a_node() {
    let members = [(10, 1, false), (12, 3, true)];
    let is_counted_on = |leader: v1::ShardStatus, other_term| {
        let other = v1::ShardStatus { term: other_term, ..shard(1, 12, false, &members) };
        let nodes = vec![heard(1, 0, vec![all_keys(leader)]), heard(2, 60, vec![]), heard(3, 0, vec![all_keys(other)])];
        super::is_counted_on(&named(nodes), "main-2")
    };
    let leader = || shard(1, 10, true, &members);
    assert!(!is_counted_on(leader(), 1));
    assert!(is_counted_on(leader(), 2), "it was deposed");
    assert!(is_counted_on(v1::ShardStatus { witness: true, ..leader() }, 1));
    assert!(is_counted_on(v1::ShardStatus { applied: 8, members_changed_at: 9, ..leader() }, 1));
}

#[test]
fn a_leader_is_not_drained_while_its_follower_needs_a_snapshot_however_few_entries_it_lacks() {
    let drain = |by_leader: &[u64], by_itself: &[u64]| {
        let mut nodes = three_nodes(v1::ShardStatus { needs_snapshot: by_leader.to_vec(), ..held(10) });
        nodes[1].status.shards[0].needs_snapshot = by_itself.to_vec();
        nodes[0].is_gone = true;
        nodes.push(heard(4, 0, vec![]));
        planned(&named(nodes)).len()
    };
    assert_eq!([drain(&[], &[]), drain(&[11], &[]), drain(&[], &[11])], [1, 0, 0]);
}

#[test]
fn a_leader_is_not_drained_while_its_follower_is_damaged() {
    let mut nodes = three_nodes(held(10));
    nodes[0].is_gone = true;
    nodes[1].status.shards[0].damage = "a corrupt block".to_owned();
    nodes.push(heard(4, 0, vec![]));
    assert_eq!(planned(&named(nodes)), []);
}
