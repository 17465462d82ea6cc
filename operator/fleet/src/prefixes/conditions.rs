//! A policy's `status.prefixes`, and its conditions PrefixesPlaced and WithinQuota. The messages quote no measurement, because
//! every change of a condition is written at once.

use jiff::Timestamp;
use thermocline_crds::condition::{self, CapacityCondition, CapacityReason};
use thermocline_crds::v1alpha1::{MigrationPolicy, PrefixPlacement, PrefixStatus};

use super::Ledger;

impl Ledger {
    /// Sets the usage and the conditions, or removes them from a policy without rules.
    pub(crate) fn describe(&self, policy: &mut MigrationPolicy, now: Timestamp) {
        let name = policy.metadata.name.clone().unwrap_or_default();
        let own = self.rules.accepted.iter().filter(|(owner, _)| *owner == name);
        let usage: Vec<PrefixStatus> = own.filter_map(|(_, rule)| self.usage.get(&rule.name).cloned()).collect();
        let rejected = self.rules.rejected.get(&name).map(Vec::as_slice).unwrap_or_default();
        let loading = names(&usage, |rule| self.is_loading(rule));
        let generation = policy.metadata.generation;
        let conditions = &mut policy.status.get_or_insert_default().conditions;
        for (about, (reason, message)) in [
            (CapacityCondition::PrefixesPlaced, placed(&usage, rejected, &self.pending, &loading)),
            (CapacityCondition::WithinQuota, within_quota(&usage)),
        ] {
            if usage.is_empty() && rejected.is_empty() {
                conditions.retain(|one| one.type_ != about.as_str());
            } else {
                let holds = matches!(reason, CapacityReason::RulesApplied | CapacityReason::WithinLimits);
                condition::set_named(
                    conditions,
                    about.as_str(),
                    holds.into(),
                    reason.as_str(),
                    message,
                    generation,
                    now,
                );
            }
        }
        policy.set_prefix_statuses(usage);
    }

    /// Leaves out a rule that excludes the first tier: every write makes its records move again, so the condition would flap.
    fn is_loading(&self, usage: &PrefixStatus) -> bool {
        let is_first = |name: &str| name.is_empty() || usage.tiers.first().is_some_and(|first| first.tier == name);
        usage.placement == PrefixPlacement::Moving
            && self.rules.accepted.iter().any(|(_, rule)| rule.name == usage.name && is_first(&rule.fastest_tier))
    }
}

fn placed(usage: &[PrefixStatus], rejected: &[String], pending: &[String], loading: &str) -> (CapacityReason, String) {
    let faults = usage.iter().filter_map(|rule| Some(format!("rule {}: {}", rule.name, rule.message.as_ref()?)));
    let faults = rejected.iter().cloned().chain(faults).collect::<Vec<_>>().join("; ");
    match usage.iter().map(|rule| rule.placement).max() {
        _ if !rejected.is_empty() => (CapacityReason::RuleConflict, faults),
        Some(PrefixPlacement::InvalidTier) => (CapacityReason::InvalidTier, faults),
        Some(PrefixPlacement::DoesNotFit) => (CapacityReason::DoesNotFit, faults),
        _ if !pending.is_empty() => {
            let nodes = pending.join(", ");
            (
                CapacityReason::RulesPending,
                format!("waiting for {nodes} to apply the rules; a node of an older version cannot"),
            )
        }
        _ if !loading.is_empty() => (
            CapacityReason::RulesPending,
            format!("the records of {loading} are being promoted, unless tiering is paused"),
        ),
        _ => (CapacityReason::RulesApplied, "all nodes have applied the rules".to_owned()),
    }
}

fn within_quota(usage: &[PrefixStatus]) -> (CapacityReason, String) {
    let over = names(usage, |rule| rule.over_quota);
    if over.is_empty() {
        (CapacityReason::WithinLimits, "no rule is over its maxSize".to_owned())
    } else {
        (CapacityReason::QuotaExceeded, format!("writes are refused for {over}: delete records, or raise maxSize"))
    }
}

fn names(usage: &[PrefixStatus], selects: impl Fn(&&PrefixStatus) -> bool) -> String {
    usage.iter().filter(selects).map(|rule| format!("rule {}", rule.name)).collect::<Vec<_>>().join(", ")
}
