use std::net::Ipv4Addr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use thermocline_crds::validate;

use super::*;
use crate::local::OneMachine;
use crate::revision::Memory;

const MANIFEST: &str = "
{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main}, spec: {cluster: demo, replicas: 2, replication: {data: 1}, tiers: [{name: hot}]}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {name: p}, spec: {cluster: demo, POLICY}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {name: m}, spec: {cluster: demo, kind: MoveReplica, shard: 1, from: main-0, to: main-1}}
";

fn node(percent: u64, shard: u64) -> v1::NodeStatus {
    v1::NodeStatus {
        health: v1::Health::Serving.into(),
        tiers: vec![v1::TierStatus { used_bytes: percent, capacity_bytes: 100, ..v1::TierStatus::default() }],
        shards: vec![v1::ShardStatus { shard, ..v1::ShardStatus::default() }],
        ..v1::NodeStatus::default()
    }
}

/// The remedies at `second`, with a move from the first node that entered `phase` at second 0.
fn advised(policy: &str, nodes: [v1::NodeStatus; 2], phase: MigrationPhase, second: i64) -> Vec<Remedy> {
    let manifest = validate::manifest(&MANIFEST.replace("POLICY", policy)).unwrap();
    let mut objects: Vec<Object> = manifest.into_iter().map(|located| located.object).collect();
    for object in &mut objects {
        if let Object::Migration(migration) = object {
            let status = migration.status.get_or_insert_default();
            (status.phase, status.ended_at) = (phase, Some(Time(Timestamp::UNIX_EPOCH)));
        }
    }
    let placement = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    let desired = crate::desired::desired(&objects, &placement, &mut Memory::default());
    let statuses: BTreeMap<_, _> = desired.nodes.keys().cloned().zip(nodes).collect();
    remedies(&objects, &desired, &statuses, Timestamp::from_second(second).unwrap()).into_values().collect()
}

#[test]
fn a_full_node_beside_an_empty_one_learns_what_stops_the_move() {
    for (policy, phase, expected) in [
        ("mode: Paused", MigrationPhase::Expired, Remedy::ResumePolicy),
        ("triggers: {disabled: [DiskFull]}", MigrationPhase::Expired, Remedy::EnableTrigger),
        ("mode: Propose", MigrationPhase::Proposed, Remedy::Approve),
        ("mode: Auto", MigrationPhase::Paused, Remedy::CheckPlanner),
    ] {
        assert_eq!(advised(policy, [node(99, 1), node(0, 2)], phase, 0), [expected], "{policy}");
        assert!(!expected.message().contains("add nodes"));
    }
}

#[test]
fn more_nodes_are_advised_if_the_others_are_full_or_store_the_same_shards() {
    for other in [node(90, 2), node(10, 1)] {
        assert_eq!(advised("mode: Paused", [node(99, 1), other], MigrationPhase::Expired, 0)[0], Remedy::AddNodes);
    }
}

#[test]
fn relief_of_a_nearly_full_node_lasts_until_the_space_is_reclaimed() {
    for (percent, phase, second, expected) in [
        (99, MigrationPhase::Running, 600, Remedy::AwaitRelief),
        (99, MigrationPhase::Completed, 14, Remedy::AwaitRelief),
        (99, MigrationPhase::Completed, 15, Remedy::CheckPlanner),
        (99, MigrationPhase::Failed, 0, Remedy::CheckPlanner),
        (60, MigrationPhase::Running, 0, Remedy::CheckPlanner),
    ] {
        assert_eq!(advised("mode: Auto", [node(percent, 1), node(0, 2)], phase, second), [expected], "{phase:?}");
    }
}

#[test]
fn key_eviction_waits_for_growth_and_for_a_move_to_a_node_with_room() {
    let manifest = validate::manifest(&MANIFEST.replace("POLICY", "mode: Auto")).unwrap();
    let objects: Vec<Object> = manifest.into_iter().map(|located| located.object).collect();
    let placement = OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() };
    let desired = crate::desired::desired(&objects, &placement, &mut Memory::default());
    for (policy, other_percent, remedy, can_grow, deferred) in [
        (KeyEviction::None, 80, Remedy::AddNodes, false, None),
        (KeyEviction::AllKeys, 80, Remedy::AddNodes, true, Some(true)),
        (KeyEviction::AllKeys, 10, Remedy::AwaitRelief, false, Some(true)),
        (KeyEviction::AllKeys, 70, Remedy::AwaitRelief, false, Some(false)),
        (KeyEviction::WithTtl, 10, Remedy::ResumePolicy, false, Some(false)),
    ] {
        let statuses = desired.nodes.keys().cloned().zip([node(85, 1), node(other_percent, 2)]).collect();
        let remedies = [("main-0".to_owned(), remedy)].into();
        let evictions = key_evictions(Some(policy), &desired, &statuses, &remedies, |_| can_grow);
        assert_eq!(evictions.get("main-0").map(|one| one.deferred), deferred, "{policy:?}, {remedy:?}");
    }
}
