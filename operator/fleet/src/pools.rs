//! Several pools as one cluster (ADR 0015). Pure.
//!
//! A pool says what its nodes are made of and how they tier. A shard may be on any nodes of the cluster, so what concerns shards is the same
//! for all of them; where pools differ in that, what is safest holds.

use std::collections::BTreeSet;

use thermocline_crds::v1alpha1::{Mode, ValidatedPolicy, ValidatedReplication};

use crate::desired::Desired;
use crate::revision::Memory;

/// Gives all nodes one replication, one policy for moves between them, and each other's addresses.
pub(crate) fn join(desired: &mut Desired, declared: &BTreeSet<String>) {
    // That of a deleted pool too: it may only be about to be applied again, and no copy is given up for that.
    let replications = || desired.nodes.values().map(|node| node.replication);
    let Some(strongest) = replications().max_by_key(|replication| replication.data) else { return };
    let shard_size = replications().filter_map(|replication| replication.shard_size).min();
    let governed_by = most_cautious(desired, declared);
    let shards = desired.nodes.values().filter_map(|node| node.run.config.shards.as_ref());
    let seeds: BTreeSet<String> = shards.flat_map(|shards| &shards.seeds).cloned().collect();
    for node in desired.nodes.values_mut() {
        node.replication = ValidatedReplication { shard_size, ..strongest };
        node.governed_by.clone_from(&governed_by);
        if let Some(shards) = &mut node.run.config.shards {
            shards.seeds = seeds.iter().cloned().collect();
        }
    }
}

/// Of the policies of the pools; not that of a deleted one, which nobody could change any more.
fn most_cautious(desired: &Desired, declared: &BTreeSet<String>) -> Option<ValidatedPolicy> {
    let policies = || desired.nodes.values().filter(|node| declared.contains(&node.pool)).map(|node| &node.governed_by);
    let policy = policies().flatten().min_by_key(|policy| boldness(policy.mode))?;
    // A pool without a policy has a mode too.
    let modes = policies().map(|policy| policy.as_ref().map(|policy| policy.mode).unwrap_or_default());
    Some(ValidatedPolicy { mode: modes.min_by_key(|mode| boldness(*mode))?, ..policy.clone() })
}

const fn boldness(mode: Mode) -> u8 {
    match mode {
        Mode::Paused => 0,
        Mode::Propose => 1,
        Mode::Auto => 2,
    }
}

/// The deleted pools whose nodes may hold something. What the other deleted ones were is forgotten.
pub(crate) fn to_be_emptied(memory: &mut Memory, declared: &BTreeSet<String>) -> Vec<String> {
    let mut deleted: Vec<String> = memory.followed.keys().filter(|pool| !declared.contains(*pool)).cloned().collect();
    deleted.retain(|pool| {
        let has_nodes = memory.rosters.get(pool).is_some_and(|roster| roster.numbers().next().is_some());
        // A cluster begins only once all nodes have started, which these may never do. They stop, and their disks stay.
        let may_hold_data = has_nodes && memory.has_begun;
        if !may_hold_data {
            memory.followed.remove(pool);
            memory.policies.remove(pool);
            memory.tiers.remove(pool);
        }
        may_hold_data
    });
    deleted
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
#[path = "pools_test.rs"]
mod tests;
