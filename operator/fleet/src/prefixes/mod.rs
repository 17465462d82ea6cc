//! Rules by key prefix: what the nodes are sent, which rules are over their quota, and the policies' status (ADR 0049). Pure.

mod conditions;
mod rules;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{MigrationPolicy, PrefixStatus};
use thermocline_proto::v1;

pub(crate) use self::rules::Rules;
pub use self::usage::usage;

const META_SHARD: u64 = 0;

/// The responses to one delivery of the rules, by node.
pub(crate) type Reports = BTreeMap<String, v1::PrefixReport>;

/// The rules of a cluster, and what is known about them.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    rules: Rules,
    /// By rule name.
    usage: BTreeMap<String, PrefixStatus>,
    /// The nodes that have not confirmed the rules.
    pending: Vec<String>,
}

impl Ledger {
    /// Starts from the stored statuses, so that a restart of the controller lifts no quota.
    pub(crate) fn restore(objects: &[Object]) -> Self {
        let stored = rules::policies(objects).flat_map(MigrationPolicy::prefix_statuses);
        Self { usage: stored.map(|one| (one.name.clone(), one)).collect(), ..Self::default() }
    }

    /// Takes the current rules, and the latest reports of the Active `nodes`.
    pub(crate) fn update<'a>(
        &mut self,
        rules: Rules,
        nodes: impl Iterator<Item = &'a String>,
        statuses: &BTreeMap<String, v1::NodeStatus>,
        reports: &Reports,
    ) {
        let mut current = Vec::new();
        self.pending.clear();
        for node in nodes {
            match statuses.get(node).zip(reports.get(node).filter(|report| rules.are_in(report))) {
                Some(both) => current.push(both),
                None => self.pending.push(node.clone()),
            }
        }
        let led: Vec<u64> = current.iter().flat_map(|(_, report)| report.led_shards.iter().copied()).collect();
        let distinct: BTreeSet<u64> = led.iter().copied().collect();
        let mut hosted = statuses.values().flat_map(|status| &status.shards);
        let may_overcount = distinct.len() < led.len();
        let may_undercount =
            led.is_empty() || hosted.any(|one| one.shard != META_SHARD && !distinct.contains(&one.shard));
        let mut previous = std::mem::take(&mut self.usage);
        for (_, rule) in &rules.accepted {
            let old = previous.remove(&rule.name);
            let mut new = usage(rule, &current);
            let max_bytes = new.max_bytes;
            // A quota that is raised far enough takes effect even while a shard is unavailable.
            let was_over = old.as_ref().zip(max_bytes).is_some_and(|(old, max)| old.over_quota && old.used_bytes > max);
            let exceeds = max_bytes.is_some_and(|max| new.used_bytes > max);
            let is_uncertain = if exceeds { may_overcount } else { may_undercount };
            match old {
                Some(old) if current.is_empty() => {
                    new = old;
                    new.max_bytes = max_bytes;
                }
                Some(old) if may_undercount && old.used_bytes > new.used_bytes => {
                    (new.used_bytes, new.cost_per_month, new.tiers) = (old.used_bytes, old.cost_per_month, old.tiers);
                }
                _ => {}
            }
            new.over_quota = if is_uncertain { was_over } else { exceeds };
            self.usage.insert(rule.name.clone(), new);
        }
        self.rules = rules;
    }

    /// What every node is sent, besides its key eviction.
    pub(crate) fn message(&self) -> v1::PrefixRules {
        let rules = self.rules.accepted.iter().map(|(_, rule)| v1::PrefixRule {
            over_quota: self.usage.get(&rule.name).is_some_and(|usage| usage.over_quota),
            ..rule.clone()
        });
        v1::PrefixRules { rules: rules.collect(), eviction: None }
    }

    /// The nodes that have not confirmed the rules.
    pub(crate) fn pending(&self) -> &[String] {
        &self.pending
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
