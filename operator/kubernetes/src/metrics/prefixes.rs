//! The gauges of prefix rules, from the policies' status.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::ResourceExt;
use thermocline_crds::Extended;
use thermocline_crds::v1alpha1::{MigrationPolicy, PrefixPlacement};

use super::figure::Figure;

const RULE: [&str; 3] = ["namespace", "cluster", "rule"];
const TIER: [&str; 4] = ["namespace", "cluster", "rule", "tier"];

pub(super) fn figures(policies: &[Arc<Extended<MigrationPolicy>>]) -> prometheus::Result<[Figure; 5]> {
    let mut used = Figure::new(
        "thermocline_prefix_used_bytes",
        "Compressed size of a prefix rule's records on the shards' leaders.",
        &TIER,
    )?;
    let mut cost =
        Figure::new("thermocline_prefix_monthly_cost", "Monthly cost of all replicas of the rule's records.", &TIER)?;
    let mut quota = Figure::new("thermocline_prefix_quota_bytes", "The rule's maxSize, if it has one.", &RULE)?;
    let mut over =
        Figure::new("thermocline_prefix_over_quota", "1 while the rule's quota refuses writes, else 0.", &RULE)?;
    let mut misplaced = Figure::new(
        "thermocline_prefix_misplaced",
        "1 while the rule names an invalid tier or does not fit, else 0.",
        &RULE,
    )?;
    // A rule that moves to another policy is briefly in both statuses.
    let mut rules = BTreeMap::new();
    for policy in policies {
        for rule in policy.prefix_statuses() {
            rules
                .insert([policy.namespace().unwrap_or_default(), policy.spec.cluster.clone(), rule.name.clone()], rule);
        }
    }
    for (key, rule) in &rules {
        let at = key.each_ref().map(String::as_str);
        for tier in &rule.tiers {
            let labels = [at[0], at[1], at[2], tier.tier.as_str()];
            used.add(&labels, tier.used_bytes as f64);
            cost.add(&labels, tier.cost_per_month);
        }
        if let Some(bytes) = rule.max_bytes {
            quota.add(&at, bytes as f64);
        }
        over.add(&at, f64::from(rule.over_quota));
        misplaced.add(&at, f64::from(rule.placement >= PrefixPlacement::DoesNotFit));
    }
    Ok([used, cost, quota, over, misplaced])
}
