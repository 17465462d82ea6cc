//! Sums the nodes' reports on a prefix rule, for the policy's status and for `thermoctl tiers --by-prefix`. Pure.

use std::collections::BTreeMap;

use thermocline_crds::v1alpha1::{PrefixInTier, PrefixPlacement, PrefixStatus};
use thermocline_proto::v1;

use crate::forecast::price;

const GIB: f64 = (1_u64 << 30) as f64;

/// The usage of a rule on the nodes that have it. `over_quota` says whether any of them refuses writes.
#[must_use]
pub fn usage(rule: &v1::PrefixRule, nodes: &[(&v1::NodeStatus, &v1::PrefixReport)]) -> PrefixStatus {
    let mut total = PrefixStatus::default();
    total.name.clone_from(&rule.name);
    total.max_bytes = (rule.max_bytes > 0).then_some(rule.max_bytes);
    let mut tiers: BTreeMap<(u32, &str), PrefixInTier> = BTreeMap::new();
    for (node, report) in nodes {
        let is_of_rule = |one: &&v1::PrefixRuleReport| one.rule.as_ref().is_some_and(|own| own.name == rule.name);
        let Some(report) = report.rules.iter().find(is_of_rule) else { continue };
        total.over_quota |= report.rule.as_ref().is_some_and(|own| own.over_quota);
        let (placement, message) = placement(rule, &node.node, report);
        if placement > total.placement {
            (total.placement, total.message) = (placement, message);
        }
        for tier in &node.tiers {
            let bytes = |all: &[v1::TierBytes]| all.iter().find(|one| one.tier == tier.name).map_or(0, |one| one.bytes);
            let sum = tiers.entry((tier.rank, tier.name.as_str())).or_default();
            sum.tier.clone_from(&tier.name);
            sum.used_bytes += bytes(&report.led_bytes);
            sum.stored_bytes += bytes(&report.stored_bytes);
            sum.cost_per_month += bytes(&report.stored_bytes) as f64 / GIB * price(&[tier]);
        }
    }
    for mut tier in tiers.into_values() {
        tier.cost_per_month = rounded(tier.cost_per_month);
        total.cost_per_month = rounded(total.cost_per_month + tier.cost_per_month);
        total.used_bytes += tier.used_bytes;
        total.tiers.push(tier);
    }
    total
}

fn placement(rule: &v1::PrefixRule, node: &str, report: &v1::PrefixRuleReport) -> (PrefixPlacement, Option<String>) {
    if !report.tier_error.is_empty() {
        (PrefixPlacement::InvalidTier, Some(format!("{node} ignores its tiers: {}", report.tier_error)))
    } else if report.overflows {
        let message = format!(
            "pinned records exceed half of tier {} on {node}, so it is placed by heat: enlarge the tier, or add nodes",
            rule.slowest_tier
        );
        (PrefixPlacement::DoesNotFit, Some(message))
    } else if report.moving {
        (PrefixPlacement::Moving, None)
    } else {
        (PrefixPlacement::Placed, None)
    }
}

fn rounded(cost: f64) -> f64 {
    (cost * 1e6).round() / 1e6
}
