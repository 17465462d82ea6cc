//! When a pool grows, and what becomes of its growth.

use std::net::Ipv4Addr;

use thermocline_crds::v1alpha1::{ValidatedPool, ValidatedTier};
use thermocline_crds::validate;

use super::*;
use crate::desired::desired;
use crate::home::{Place, Placement};
use crate::local::OneMachine;
use crate::revision::Memory;
use crate::roster::Roster;

const GIB: u64 = 1 << 30;

/// A pool whose slowest tier has 100 GiB, under a fast tier that is full.
struct Scene {
    scaler: Scaler,
    limits: Limits,
    volume: Option<Volume>,
    daily_gib: Option<f64>,
}

impl Scene {
    fn new(max_gib: u64, max_replicas: u64) -> Self {
        let limits = Limits { tier_bytes: Some(max_gib * GIB), replicas: Some(max_replicas) };
        Self { scaler: Scaler::default(), limits, volume: None, daily_gib: None }
    }

    /// A node without data is silent.
    fn at(&mut self, second: i64, used_gib: &[u64]) -> Decision {
        let growth_bytes_per_day = self.daily_gib.map(|gib| gib * GIB as f64);
        let tier = |name: &str, used: u64, capacity: u64| v1::TierStatus {
            name: name.to_owned(),
            used_bytes: used * GIB,
            capacity_bytes: capacity * GIB,
            forecast: Some(v1::TierForecast { growth_bytes_per_day, ..v1::TierForecast::default() }),
            ..v1::TierStatus::default()
        };
        let status = |used| v1::NodeStatus {
            tiers: vec![tier("hot", 5, 5), tier("cold", used, 100)],
            ..v1::NodeStatus::default()
        };
        let statuses: Vec<_> = used_gib.iter().map(|used| (*used > 0).then(|| status(*used))).collect();
        let members =
            statuses.iter().map(|status| Member { name: "node", status: status.as_ref(), volume: self.volume });
        let pool = Pool { limits: self.limits, tier: "cold", tier_bytes: 100 * GIB, members: members.collect() };
        self.scaler.decide(&pool, Timestamp::from_second(second).unwrap())
    }

    fn sustained(mut self, used_gib: &[u64]) -> Decision {
        self.at(0, used_gib);
        self.at(30, used_gib)
    }
}

#[test]
fn a_lasting_need_causes_one_step_and_an_urgent_one_causes_it_sooner() {
    for (used, hold) in [(81, 30), (95, 10)] {
        let mut scene = Scene::new(1000, 5);
        let steps = [0, hold - 1, hold, hold + 1].map(|second| scene.at(second, &[used, 10, 10]).step);
        assert_eq!(steps, [None, None, Some(Step::TierBytes(150 * GIB)), None]);
    }
}

#[test]
fn the_sawtooth_of_overwrites_grows_nothing() {
    let mut scene = Scene::new(1000, 5);
    for (second, used) in (0..600).step_by(10).zip([60, 80, 83].into_iter().cycle()) {
        assert_eq!(scene.at(second, &[used; 3]).step, None);
    }
}

#[test]
fn a_step_covers_a_day_within_its_bounds() {
    for (daily, max_gib, expected) in [(-5.0, 1000, 125), (59.5, 1000, 160), (900.0, 1000, 200), (900.0, 110, 110)] {
        let scene = Scene { daily_gib: Some(daily), ..Scene::new(max_gib, 3) };
        assert_eq!(scene.sustained(&[81; 3]).step, Some(Step::TierBytes(expected * GIB)));
    }
}

#[test]
fn autoscaling_can_help_until_its_last_step_has_given_room() {
    assert!(Scene::new(200, 3).at(0, &[85; 3]).can_help);
    assert!(!Scene::new(100, 3).at(0, &[85, 85, 0]).can_help);
    for (second, new_node, can_help) in [(40, 0, true), (40, 5, true), (40, 30, false), (630, 0, false)] {
        let mut scene = Scene::new(100, 4);
        assert!([0, 30].into_iter().all(|second| scene.at(second, &[85; 3]).can_help));
        assert_eq!(scene.at(second, &[85, 85, 85, new_node]).can_help, can_help, "{new_node} at {second} s");
    }
}

#[test]
fn a_node_is_added_only_if_the_others_run_and_have_no_room() {
    assert_eq!(Scene::new(100, 5).sustained(&[85, 75, 70]).step, Some(Step::Replicas(4)));
    for used in [[99, 99, 99, 0], [99, 99, 99, 30], [85, 55, 55, 55]] {
        assert_eq!(Scene::new(100, 5).sustained(&used).step, None, "{used:?}");
    }
}

#[test]
fn a_class_without_expansion_leads_to_a_node_or_a_condition() {
    let volume = Some(Volume::new(100 * GIB, 100 * GIB, false));
    let decide = |max_replicas| Scene { volume, ..Scene::new(1000, max_replicas) }.sustained(&[90; 3]);
    assert_eq!(decide(4).step, Some(Step::Replicas(4)));
    assert_eq!((decide(3).step, decide(3).reason), (None, CapacityReason::CannotExpand));
}

#[test]
fn an_expansion_is_awaited_until_it_times_out() {
    let mut scene = Scene { volume: Some(Volume::new(100 * GIB, 80 * GIB, true)), ..Scene::new(1000, 4) };
    let steps = [0, 599, 600, 630].map(|second| scene.at(second, &[90; 3]).step);
    assert_eq!(steps, [None, None, None, Some(Step::Replicas(4))]);
    assert_eq!(scene.at(631, &[90; 3]).reason, CapacityReason::CannotExpand);
}

#[test]
fn filling_nodes_are_paced_only_while_room_is_coming() {
    assert_eq!(Scene::new(200, 3).at(0, &[90, 70, 70]).paced.len(), 1);
    assert_eq!(Scene::new(100, 4).at(0, &[90, 90, 90, 1]).paced.len(), 3);
    let limited = Scene::new(100, 3).sustained(&[90; 3]);
    assert_eq!((limited.step, limited.paced.len(), limited.reason), (None, 0, CapacityReason::MaximumReached));
    assert!(limited.message.starts_with("tier cold has 100Gi on each of 3 nodes"), "{}", limited.message);
}

/// Volumes of 6 GiB that cannot expand.
struct Volumes;

impl Placement for Volumes {
    fn place(&self, node: &str, number: u32, pool: &ValidatedPool) -> Place {
        OneMachine { first_address: Ipv4Addr::new(127, 0, 9, 1), nodes_folder: "/nodes".into() }
            .place(node, number, pool)
    }

    fn misfit(&self, _: &str, tiers: &[ValidatedTier]) -> Option<String> {
        tiers.iter().any(|tier| tier.size.bytes() > 6 * GIB).then(|| "too small".to_owned())
    }

    fn volume(&self, _: &str, _: &str) -> Option<Volume> {
        Some(Volume::new(6 * GIB, 6 * GIB, false))
    }
}

const AUTOSCALING: &str = "autoscaling: {maxTierSize: 9Gi, maxReplicas: 6}";

/// The number of staying nodes and the tier's GiB, for a pool with these fields.
fn effective(memory: &mut Memory, fields: &str) -> (usize, u64) {
    let pool = format!("cluster: demo, tiers: [{{name: cold}}], {fields}");
    let specs = [
        ("StorageCluster", "demo", "version: 0.1.0"),
        ("StorageTier", "cold", "cluster: demo, rank: 0, medium: SSD, size: 4Gi"),
        ("StoragePool", "main", pool.as_str()),
    ];
    let documents = specs.map(|(kind, name, spec)| {
        format!("{{apiVersion: thermocline.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
    });
    let located = validate::manifest(&documents.join("\n---\n")).unwrap();
    let objects: Vec<_> = located.into_iter().map(|located| located.object).collect();
    let nodes = desired(&objects, &Volumes, memory).nodes;
    assert!(nodes.values().all(|node| node.misfit.is_none()), "growth replaces no node");
    let bytes = nodes["main-0"].tiers.tiers[0].size_bytes;
    assert_eq!(nodes["main-0"].run.config.tiers[0].size, quantity(bytes));
    (nodes.values().filter(|node| !node.leaves).count(), bytes / GIB)
}

#[test]
fn growth_outlasts_a_restart_and_only_an_edit_takes_it_back() {
    let mut memory = Memory::default();
    assert_eq!(effective(&mut memory, AUTOSCALING), (3, 4));
    let growth = memory.rosters.get_mut("main").unwrap().growth.as_mut().unwrap();
    growth.record("cold", Step::TierBytes(8 * GIB));
    growth.record("cold", Step::Replicas(6));
    let mut memory: Memory = serde_json::from_str(&serde_json::to_string(&memory).unwrap()).unwrap();
    assert_eq!(effective(&mut memory, AUTOSCALING), (6, 8));
    assert_eq!(effective(&mut memory, "autoscaling: {maxTierSize: 7Gi, maxReplicas: 5}"), (5, 7));
    assert_eq!(effective(&mut memory, "replicas: 3"), (5, 7));
    assert_eq!(effective(&mut memory, "replicas: 4"), (4, 7));
}

#[test]
fn growth_is_recalled_from_the_volumes_after_the_state_is_lost() {
    let rebuilt = || Memory { rosters: [("main".to_owned(), Roster::of(0..5))].into(), ..Memory::default() };
    assert_eq!(effective(&mut rebuilt(), AUTOSCALING), (5, 6));
    assert_eq!(effective(&mut rebuilt(), "replicas: 3"), (3, 4));
}
