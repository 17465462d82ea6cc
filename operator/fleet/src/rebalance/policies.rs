//! What the planner is to keep to, from the objects.

use thermocline_crds::v1alpha1::{self, Trigger, ValidatedBudget, ValidatedPolicy, ValidatedTriggers, ValidatedWindow};
use thermocline_planner::Reason;
use thermocline_planner::policy::{
    Abilities, Budget, Days, Mode, Policies, Policy, Replication, ShardSizes, Triggers, Window, defaults,
};

use crate::desired::{Desired, DesiredNode};

/// What holds for all shards of the cluster.
#[must_use]
pub fn policy(desired: &Desired) -> Policy {
    desired.nodes.values().next().map(policy_of).unwrap_or_default()
}

/// The same as the planner takes it, with what nodes can do.
#[must_use]
pub fn policies(desired: &Desired) -> Policies {
    let mut governing = desired.nodes.values().filter_map(|node| node.governed_by.as_ref());
    let tier_changes = governing.all(|policy| policy.tiering != v1alpha1::Tiering::Paused);
    let abilities = Abilities { tier_changes, ..Abilities::default() };
    Policies { by_pool: [].into(), fallback: policy(desired), abilities }
}

fn policy_of(node: &DesiredNode) -> Policy {
    let mut shard_sizes = ShardSizes::default();
    if let Some(size) = node.replication.shard_size {
        shard_sizes.target = size.bytes();
    }
    let data = u32::try_from(node.replication.data).unwrap_or(u32::MAX);
    let replication = Replication { data, witness: node.replication.witness };
    let declared = node.governed_by.as_ref().map(declared).unwrap_or_default();
    Policy { replication, shard_sizes, ..declared }
}

/// What a MigrationPolicy says of moves between nodes.
fn declared(policy: &ValidatedPolicy) -> Policy {
    let mode = match policy.mode {
        v1alpha1::Mode::Auto => Mode::Auto,
        v1alpha1::Mode::Propose => Mode::Propose,
        v1alpha1::Mode::Paused => Mode::Paused,
    };
    Policy {
        mode,
        triggers: triggers(&policy.triggers),
        disabled: policy.triggers.disabled.iter().copied().map(reason).collect(),
        // One rest and one hysteresis for all that moves: the nodes keep to them for moves between media.
        hysteresis: policy.hysteresis,
        min_residency: policy.min_residency.as_duration(),
        cooldown: policy.cooldown.as_duration(),
        moves_per_shard: policy.budget.moves_per_shard,
        budget: budget(&policy.budget),
        windows: policy.windows.iter().map(window).collect(),
        ..Policy::default()
    }
}

fn triggers(of: &ValidatedTriggers) -> Triggers {
    Triggers {
        disk_usage_percent: of.disk_usage_percent.into(),
        cpu_percent: of.cpu_percent.into(),
        io_percent: of.io_percent.into(),
        hot_keys: of.hot_keys,
        cold_keys: of.cold_keys,
        node_lost_after: of.node_lost_after.as_duration(),
        cross_zone_latency: of.cross_zone_latency.as_duration(),
        imbalance_percent: of.imbalance_percent.into(),
    }
}

const fn reason(of: Trigger) -> Reason {
    match of {
        Trigger::NodeOverload => Reason::NodeOverload,
        Trigger::DiskFull => Reason::DiskFull,
        Trigger::HotDataReplication => Reason::HotDataReplication,
        Trigger::ColdDataArchive => Reason::ColdDataArchive,
        Trigger::NetworkOptimization => Reason::NetworkOptimization,
        Trigger::Rebalance => Reason::Rebalance,
    }
}

fn budget(of: &ValidatedBudget) -> Budget {
    Budget {
        bytes_per_second: of.bytes_per_second.map_or(defaults::BYTES_PER_SECOND, |rate| rate.bytes()),
        bytes_per_day: of.bytes_per_day.map(|bytes| bytes.bytes()),
        moves_in: of.moves_per_node,
        moves_out: of.moves_per_node,
        moves_per_cluster: of.moves_per_cluster,
        ..Budget::default()
    }
}

fn window(of: &ValidatedWindow) -> Window {
    // Both count from Monday.
    let days: Vec<u8> = of.days.iter().map(|day| *day as u8).collect();
    let days = if days.is_empty() { Days::ALL } else { Days::of(&days) };
    Window { days, start_minute: of.from.minutes(), minutes: of.minutes() }
}

#[cfg(test)]
#[path = "policies_test.rs"]
mod tests;
