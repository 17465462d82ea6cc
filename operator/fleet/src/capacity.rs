//! Decides what a filling node is told: whether relief is under way, and what helps once it refuses writes, and whether it may
//! evict keys. Pure.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{KeyEviction, Migration, MigrationKind, MigrationPhase, MigrationReason};
use thermocline_planner::Reason;
use thermocline_planner::policy::Mode;
use thermocline_proto::v1;

use crate::desired::Desired;
use crate::rebalance;
use crate::status::serves_whole;

/// Nodes are advised from this usage on, so that their first refusal already names the remedy.
const ADVISED_PERCENT: f64 = 50.0;
/// From this usage on, a replica that leaves a node counts as relief.
const NEARLY_FULL_PERCENT: f64 = 75.0;
/// A node under this usage has room for the replicas of a nearly full one.
const ROOMY_PERCENT: f64 = 50.0;
/// Relief outlasts its move by this long: the node reclaims the space, and the planner starts the next move.
const RECLAIM_TIME: SignedDuration = SignedDuration::from_secs(15);

/// What gives a node room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    AwaitRelief,
    AddNodes,
    ResumeCluster,
    ResumePolicy,
    EnableTrigger,
    Approve,
    CheckPlanner,
}

impl Remedy {
    /// The end of the node's refusal.
    pub(crate) const fn message(self) -> &'static str {
        match self {
            Self::AwaitRelief => "replicas are moving to other nodes; retry later",
            Self::AddNodes => {
                "no other serving node has room for its replicas; delete data, raise a tier's size or add nodes"
            }
            Self::ResumeCluster => "other nodes have room, but the StorageCluster is paused; unset its spec.pause",
            Self::ResumePolicy => {
                "other nodes have room, but the MigrationPolicy is Paused; set its mode to Auto or Propose"
            }
            Self::EnableTrigger => {
                "other nodes have room, but the MigrationPolicy disables DiskFull; remove it from triggers.disabled"
            }
            Self::Approve => {
                "other nodes have room, but the moves wait for approval; approve the proposed Migrations, or set the \
                 MigrationPolicy's mode to Auto"
            }
            Self::CheckPlanner => {
                "other nodes have room, but no replica is moving yet; see the Migrations and the StoragePool's events"
            }
        }
    }
}

/// The remedy for each Active node that is filling up.
pub(crate) fn remedies(
    objects: &[Object],
    desired: &Desired,
    statuses: &BTreeMap<String, v1::NodeStatus>,
    now: Timestamp,
) -> BTreeMap<String, Remedy> {
    let policy = rebalance::policy(desired);
    let nodes = desired.nodes.iter().filter_map(|(name, node)| {
        let status = statuses.get(name)?;
        Some((name, status, usage_percent(status, node.policy.tiering_paused), node.leaves))
    });
    let targets = nodes.clone().filter_map(|(_, status, usage, leaves)| {
        (!leaves && serves_whole(status) && usage < policy.triggers.disk_usage_percent).then_some(status)
    });
    let targets: Vec<&v1::NodeStatus> = targets.collect();
    let remedy = |name: &str, status: &v1::NodeStatus, usage: f64| {
        let moves = departures(objects, name, status);
        if usage >= NEARLY_FULL_PERCENT && moves.iter().any(|migration| is_relief(migration, now)) {
            Remedy::AwaitRelief
        } else if !targets.iter().any(|target| can_take_from(target, status)) {
            Remedy::AddNodes
        } else if desired.paused {
            Remedy::ResumeCluster
        } else if policy.mode == Mode::Paused {
            Remedy::ResumePolicy
        } else if policy.disabled.contains(&Reason::DiskFull) {
            Remedy::EnableTrigger
        } else if moves.iter().any(|migration| awaits_approval(migration)) {
            Remedy::Approve
        } else {
            Remedy::CheckPlanner
        }
    };
    let filling = nodes.filter(|(_, _, usage, _)| *usage >= ADVISED_PERCENT);
    filling.map(|(name, status, usage, _)| (name.clone(), remedy(name, status, usage))).collect()
}

/// The key eviction of each Active node, if the `policy` allows any. It is deferred while the node's pool `can_grow`, and while
/// replicas leave the node in a cluster that has room for them.
pub(crate) fn key_evictions(
    policy: Option<KeyEviction>,
    desired: &Desired,
    statuses: &BTreeMap<String, v1::NodeStatus>,
    remedies: &BTreeMap<String, Remedy>,
    can_grow: impl Fn(&str) -> bool,
) -> BTreeMap<String, v1::KeyEviction> {
    let policy = match policy {
        Some(KeyEviction::AllKeys) => v1::key_eviction::Policy::AllKeys,
        Some(KeyEviction::WithTtl) => v1::key_eviction::Policy::WithTtl,
        _ => return BTreeMap::new(),
    };
    let mut staying = desired.nodes.iter().filter(|(_, node)| !node.leaves).filter_map(|(name, _)| statuses.get(name));
    let has_room = staying.any(|status| serves_whole(status) && usage_percent(status, false) < ROOMY_PERCENT);
    let evictions = desired.nodes.iter().map(|(name, node)| {
        let deferred = can_grow(&node.pool) || (has_room && remedies.get(name) == Some(&Remedy::AwaitRelief));
        (name.clone(), v1::KeyEviction { policy: policy.into(), deferred })
    });
    evictions.collect()
}

pub(crate) fn awaits_approval(migration: &Migration) -> bool {
    migration.status.as_ref().is_some_and(|status| status.phase == MigrationPhase::Proposed)
}

/// The usage of the tiers that new records can reach.
fn usage_percent(status: &v1::NodeStatus, tiering_paused: bool) -> f64 {
    if !status.tiers_full.is_empty() {
        return 100.0;
    }
    let slower = status.tiers.iter().skip(1).filter(|tier| !tiering_paused && !tier.under_reserve);
    let tiers = status.tiers.iter().take(1).chain(slower);
    let used: f64 = tiers.clone().map(|tier| tier.used_bytes as f64).sum();
    let capacity: f64 = tiers.map(|tier| tier.capacity_bytes as f64).sum();
    if capacity > 0.0 { 100.0 * used / capacity } else { 0.0 }
}

/// Whether `source` stores a shard that `target` does not. Shard 0, the meta shard, is too small to matter.
fn can_take_from(target: &v1::NodeStatus, source: &v1::NodeStatus) -> bool {
    let is_stored = |shard: u64| target.shards.iter().any(|replica| replica.shard == shard && !replica.witness);
    source.shards.iter().any(|replica| replica.shard != 0 && !replica.witness && !is_stored(replica.shard))
}

/// The Migrations that take a replica from a node, except for its witnesses, which store nothing.
fn departures<'a>(objects: &'a [Object], node: &str, status: &v1::NodeStatus) -> Vec<&'a Migration> {
    let departures = objects.iter().filter_map(|object| {
        let Object::Migration(migration) = object else { return None };
        let spec = &migration.spec;
        let shard = spec.shard?.unsigned_abs();
        let is_witness = || status.shards.iter().any(|replica| replica.shard == shard && replica.witness);
        let departs = matches!(spec.kind, MigrationKind::MoveReplica | MigrationKind::RemoveReplica)
            && spec.from.as_deref() == Some(node)
            // Relief by an exchange leaves a witness behind.
            && (spec.reason == MigrationReason::DiskFull || !is_witness());
        departs.then_some(migration)
    });
    departures.collect()
}

fn is_relief(migration: &Migration, now: Timestamp) -> bool {
    migration.status.as_ref().is_some_and(|status| match status.phase {
        MigrationPhase::Running | MigrationPhase::Verifying => true,
        // Other moves may wait for a window or a budget.
        MigrationPhase::Approved => migration.spec.reason == MigrationReason::DiskFull,
        MigrationPhase::Completed => {
            status.ended_at.as_ref().is_some_and(|ended| now.duration_since(ended.0) < RECLAIM_TIME)
        }
        _ => false,
    })
}

#[cfg(test)]
#[path = "capacity_test.rs"]
#[allow(clippy::unwrap_used)]
mod tests;
