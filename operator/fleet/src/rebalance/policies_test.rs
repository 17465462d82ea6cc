#![allow(clippy::unwrap_used)]
use std::net::Ipv4Addr;
use std::time::Duration;

use thermocline_crds::validate;
use thermocline_planner::{Change, FleetState, NodeId, Plan, RefusalKind, ShardId, plan};
use thermocline_proto::v1;

use super::*;
use crate::local::OneMachine;
use crate::rebalance::test_fleet::{NOW, heard, held, named, three_nodes};
use crate::rebalance::{Heard, Moves, fleet_parts};
use crate::revision::Memory;

/// A pool of three nodes and, where something is said, a policy that says it.
fn desired(policy: Option<&str>) -> Desired {
    let mut text = "
{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot},
 spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main},
 spec: {cluster: demo, replicas: 3, tiers: [{name: hot}]}}
"
    .to_owned();
    if let Some(said) = policy {
        text += &format!(
            "---\n{{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {{name: by-heat}},
 spec: {{cluster: demo, {said}}}}}\n"
        );
    }
    let objects = validate::manifest(&text).unwrap().into_iter().map(|located| located.object).collect::<Vec<_>>();
    let placement = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    crate::desired::desired(&objects, &placement, &mut Memory::default())
}

fn policy(said: Option<&str>) -> Policy {
    policies(&desired(said)).of(&"main".into()).clone()
}

fn planned(said: &str, nodes: Vec<Heard>) -> Plan {
    let desired = desired(Some(said));
    let state = FleetState::new(fleet_parts(&desired, &named(nodes), &Moves::default(), NOW)).unwrap();
    plan(&state, &policies(&desired), NOW)
}

/// Three nodes in zones of their own. The first leads a shard that is used from where the second one is.
fn used_from_afar() -> Vec<Heard> {
    let clients = vec![v1::ZoneRequests { zone: "b".to_owned(), per_second: 60.0 }];
    let mut nodes = three_nodes(v1::ShardStatus { reads_per_second: 100.0, clients, ..held(10) });
    nodes.iter_mut().zip(["a", "b", "c"]).for_each(|(node, zone)| node.status.zone = zone.to_owned());
    nodes[0].status.round_trips = vec![v1::RoundTrip { node: 2, micros: 150_000, heard_ms_ago: 0 }];
    nodes
}

/// That the leader goes to its clients under this policy.
fn assert_led_from_near(said: &str) {
    let changes: Vec<Change> = planned(said, used_from_afar()).proposals.into_iter().map(|of| of.change).collect();
    assert_eq!(changes, [Change::TransferLeader { shard: ShardId(1), from: NodeId(1), to: NodeId(2) }], "{said}");
}

/// That it stays, and what the one refusal of this kind says.
fn refused(said: &str, kind: RefusalKind) -> String {
    let plan = planned(said, used_from_afar());
    assert_eq!(plan.proposals, [], "{said}");
    let (_, _, examples) = plan.refusals.iter().find(|(of, ..)| *of == kind).unwrap();
    examples[0].to_string()
}

#[test]
fn a_policy_that_says_nothing_and_none_at_all_are_the_planners_defaults() {
    assert_eq!(policy(None), Policy::default());
    assert_eq!(policy(Some("pools: []")), Policy::default());
}

#[test]
fn every_field_of_a_policy_about_moves_between_nodes_reaches_the_planner() {
    let said = "mode: Auto, hysteresis: 3, minResidency: 7s, cooldown: 8s,
        triggers: {disabled: [DiskFull, Rebalance], diskUsagePercent: 11, cpuPercent: 12, ioPercent: 13, hotKeys: 14, coldKeys: 15,
                   nodeLostAfter: 16s, crossZoneLatency: 17ms, imbalancePercent: 18},
        budget: {bytesPerSecond: 19Mi, bytesPerDay: 20Gi, movesPerNode: 21, movesPerCluster: 22, movesPerShard: 23},
        windows: [{from: '22:00', to: '06:30'}, {days: [Monday, Sunday], from: '01:02', to: '01:03'}]";
    let expected = Policy {
        mode: Mode::Auto,
        triggers: Triggers {
            disk_usage_percent: 11.0,
            cpu_percent: 12.0,
            io_percent: 13.0,
            hot_keys: 14,
            cold_keys: 15,
            node_lost_after: Duration::from_secs(16),
            cross_zone_latency: Duration::from_millis(17),
            imbalance_percent: 18.0,
        },
        disabled: [Reason::DiskFull, Reason::Rebalance].into(),
        hysteresis: 3.0,
        min_residency: Duration::from_secs(7),
        cooldown: Duration::from_secs(8),
        moves_per_shard: 23,
        budget: Budget {
            bytes_per_second: 19 << 20,
            bytes_per_day: Some(20 << 30),
            moves_in: 21,
            moves_out: 21,
            moves_per_cluster: 22,
            ..Budget::default()
        },
        windows: vec![
            Window { days: Days::ALL, start_minute: 22 * 60, minutes: 8 * 60 + 30 },
            Window { days: Days::of(&[0, 6]), start_minute: 62, minutes: 1 },
        ],
        ..Policy::default()
    };
    assert_eq!(policy(Some(said)), expected);
}

#[test]
fn a_trigger_that_is_disabled_or_has_a_higher_threshold_proposes_nothing() {
    assert_led_from_near("mode: Auto");
    assert_led_from_near("mode: Auto, triggers: {disabled: [NodeOverload]}");
    let why = refused("mode: Auto, triggers: {disabled: [NetworkOptimization]}", RefusalKind::Disabled);
    assert_eq!(why, "the policy of pool main disables moves for NetworkOptimization");
    assert_eq!(planned("mode: Auto, triggers: {crossZoneLatency: 150ms}", used_from_afar()).proposals, []);
}

#[test]
fn outside_its_windows_nothing_that_can_wait_is_begun_and_the_refusal_says_so() {
    // It is a Monday, 13:46.
    assert_led_from_near("mode: Auto, windows: [{days: [Monday], from: '13:00', to: '14:00'}]");
    for closed in ["{from: '14:00', to: '13:00'}", "{days: [Tuesday], from: '13:00', to: '14:00'}"] {
        let why = refused(&format!("mode: Auto, windows: [{closed}]"), RefusalKind::OutsideWindows);
        assert_eq!(why, "the policy of pool main has no open window, and the move is not urgent");
    }
}

#[test]
fn a_node_is_lost_when_its_policy_says_so() {
    let silent = || {
        let mut nodes = three_nodes(held(10));
        nodes[1].ago = Duration::from_secs(60);
        nodes.push(heard(4, 0, vec![]));
        nodes
    };
    let goes = |plan: &Plan| plan.proposals.iter().any(|of| of.change.from() == Some(NodeId(2)));
    assert!(goes(&planned("mode: Auto", silent())));
    let waits = planned("mode: Auto, triggers: {nodeLostAfter: 2m}", silent());
    assert!(!goes(&waits) && waits.refusals.count(RefusalKind::NotYetLost) > 0, "{waits:#?}");
}

#[test]
fn default_shards_keep_a_full_node_under_its_replica_limit() {
    for tebibytes in [1_u64, 3, 10, 40] {
        let mut desired = desired(None);
        for node in desired.nodes.values_mut() {
            node.run.config.tiers[0].size = format!("{tebibytes}Ti");
        }
        let policy = super::policy(&desired);
        let with_witnesses = (tebibytes << 40) / policy.shard_sizes.target * 3 / 2;
        assert!(with_witnesses < u64::from(policy.replicas_per_node), "{tebibytes} TiB: {with_witnesses}");
        for node in desired.nodes.values_mut() {
            node.replication.shard_size = Some("1Gi".parse().unwrap());
        }
        assert_eq!(super::policy(&desired).shard_sizes.target, 1 << 30);
    }
}

#[test]
fn default_shards_fit_the_smallest_node() {
    assert_eq!(default_shard_size([10 << 40, 128 << 30].into_iter()), 8 << 30);
}
