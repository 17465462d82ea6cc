//! What the planner is to keep to, from the objects.

use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::{self, Trigger, ValidatedBudget, ValidatedPolicy, ValidatedTriggers, ValidatedWindow};
use thermocline_planner::Reason;
use thermocline_planner::policy::{
    Abilities, Budget, Days, Mode, Policies, Policy, Replication, ShardSizes, Triggers, Window, defaults,
};

use crate::desired::{Desired, DesiredNode};

/// A full node has at most so many data replicas of the default size. With their witnesses, they stay under its replica limit.
const MOST_SHARDS_PER_NODE: u64 = 512;
/// The default size grows only while so many shards fit the smallest node.
const FEWEST_SHARDS_PER_NODE: u64 = 16;

/// What holds for all shards of the cluster.
#[must_use]
pub fn policy(desired: &Desired) -> Policy {
    desired.nodes.values().next().map(|node| policy_of(node, desired)).unwrap_or_default()
}

/// The same as the planner takes it, with what nodes can do.
#[must_use]
pub fn policies(desired: &Desired) -> Policies {
    let mut governing = desired.nodes.values().filter_map(|node| node.governed_by.as_ref());
    let tier_changes = governing.all(|policy| policy.tiering != v1alpha1::Tiering::Paused);
    let abilities = Abilities { tier_changes, ..Abilities::default() };
    Policies { by_pool: [].into(), fallback: policy(desired), abilities }
}

/// The shard size of a cluster that declares none, from the capacities of its nodes.
fn default_shard_size(capacities: impl Iterator<Item = u64>) -> u64 {
    let (smallest, largest) =
        capacities.fold((u64::MAX, 0_u64), |(least, most), bytes| (least.min(bytes), most.max(bytes)));
    (largest / MOST_SHARDS_PER_NODE).min(smallest / FEWEST_SHARDS_PER_NODE).max(defaults::SHARD_TARGET)
}

fn capacity(node: &DesiredNode) -> u64 {
    let sizes = node.run.config.tiers.iter().filter_map(|tier| tier.size.parse::<ByteSize>().ok());
    sizes.map(ByteSize::bytes).fold(0, u64::saturating_add)
}

fn policy_of(node: &DesiredNode, desired: &Desired) -> Policy {
    let by_default = || default_shard_size(desired.nodes.values().map(capacity));
    let target = node.replication.shard_size.map_or_else(by_default, ByteSize::bytes);
    let shard_sizes = ShardSizes { target, ..ShardSizes::default() };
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
