//! What needs attention about a node, and what to do about it.

use thermocline_crds::reasons::Reason;
use thermocline_proto::{TIERS_ARE_FULL, UNDER_RESERVE, v1};

use super::View;
use crate::home::{Ended, Presence};

/// Ends in a row after which a node is said to loop.
const LOOPING: u32 = 3;

impl View<'_> {
    /// What needs attention about a node; its reason is the best known one.
    pub(super) fn trouble(&self, name: &str) -> Option<(Reason, String)> {
        let unstarted = || Some((Reason::CannotStart, self.unstarted.get(name)?.clone()));
        if let Some(status) = self.statuses.get(name) {
            return match status.health() {
                v1::Health::Serving if !status.state_damage.is_empty() => {
                    let advice = "the node is replaced once other nodes lead all shards and report no damage";
                    Some((Reason::NodesNotReady, format!("{}; {advice}", status.state_damage)))
                }
                // It serves, but not as declared.
                v1::Health::Serving | v1::Health::Draining | v1::Health::Unspecified => self
                    .tiers_full(name)
                    .or_else(unstarted)
                    .or_else(|| self.broken_links(name))
                    .or_else(|| self.slow_replica(status)),
                v1::Health::ReadOnly => self.refusing_writes(name),
                v1::Health::NotServing => Some((Reason::NodesNotReady, status.health_reason.clone())),
            };
        }
        if let Some(unstarted) = unstarted() {
            return Some(unstarted);
        }
        if let Some(hindrance) = self.observed.get(name).and_then(|node| node.hindrance.as_ref()) {
            return Some((Reason::CannotStart, hindrance.reason.clone()));
        }
        match self.observed.get(name).map(|node| &node.presence) {
            Some(Presence::Absent { ended: Some(ended) }) if !ended.asked => {
                Some((of_end(ended), ended.reason.clone()))
            }
            _ => None,
        }
    }

    /// Names the first shard whose leader reports the node's replica as slow.
    fn slow_replica(&self, node: &v1::NodeStatus) -> Option<(Reason, String)> {
        let faults = self.statuses.values().flat_map(|status| &status.shards).flat_map(|shard| &shard.faults);
        faults.filter(|fault| fault.cause() == v1::member_fault::Cause::Slow).find_map(|fault| {
            let shard = node.shards.iter().find(|own| own.replica == fault.replica)?.shard;
            let advice = "check the node's disks and network, or drain it";
            Some((Reason::NodesNotReady, format!("its replica of shard {shard} {}; {advice}", fault.description())))
        })
    }

    /// The error that a node with full tiers gives its clients. It stays ready, because it serves reads and deletes.
    pub(super) fn tiers_full(&self, name: &str) -> Option<(Reason, String)> {
        let status = self.statuses.get(name).filter(|status| !status.tiers_full.is_empty())?;
        Some((Reason::OutOfSpace, status.tiers_full.clone()))
    }

    /// Why a node that reads refuses writes, and for want of space where to free some; `None` for one that does not.
    pub(super) fn refusing_writes(&self, name: &str) -> Option<(Reason, String)> {
        let told = self.statuses.get(name).filter(|told| told.health() == v1::Health::ReadOnly)?;
        if told.health_reason.contains(TIERS_ARE_FULL) {
            return Some((Reason::OutOfSpace, told.health_reason.clone()));
        }
        let config = self.desired.nodes.get(name).map(|node| &node.run.config);
        let fastest = config.and_then(|config| config.tiers.first());
        // A slower tier under its reserve stops moves, not writes.
        let tier_is_short =
            fastest.is_some_and(|own| told.tiers.iter().any(|tier| tier.name == own.name && tier.under_reserve));
        if !tier_is_short && !told.health_reason.contains(UNDER_RESERVE) {
            return Some((Reason::TierDamaged, told.health_reason.clone()));
        }
        let (Some(config), Some(fastest)) = (config, fastest) else {
            return Some((Reason::OutOfSpace, told.health_reason.clone()));
        };
        // Writes need the fastest tier and the log; where it is not the one it is the other.
        let folder = if tier_is_short { &fastest.path } else { config.root.as_ref().unwrap_or(&fastest.path) };
        let advice = format!(
            "{}; free space on the device of {}, or lower spec.reserve of StorageTier/{}",
            told.health_reason,
            folder.display(),
            fastest.name
        );
        Some((Reason::OutOfSpace, advice))
    }
}

/// Why a node that ended by itself needs attention.
fn of_end(ended: &Ended) -> Reason {
    match ended {
        Ended { refused: true, .. } => Reason::Refused,
        Ended { in_a_row: LOOPING.., .. } => Reason::CrashLooping,
        _ => Reason::NodesNotReady,
    }
}
