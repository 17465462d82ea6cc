//! Merges the prefix rules of a cluster's policies into one list, because its pools share all keys. Pure.

use std::collections::BTreeMap;

use thermocline_crds::v1alpha1::{FieldError, MigrationPolicy, PrefixRule};
use thermocline_crds::{Extensible, Kind, Object};
use thermocline_proto::v1;

use crate::desired::Desired;
use crate::parts::precedence;

/// The most that a node accepts.
const MAX_RULES: usize = 64;

/// The rules of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// In order of precedence, each with the name of its policy. `over_quota` is unset.
    pub(super) accepted: Vec<(String, v1::PrefixRule)>,
    /// By policy, why rules were left out.
    pub(super) rejected: BTreeMap<String, Vec<String>>,
}

impl Rules {
    pub(crate) fn of(objects: &[Object], desired: &Desired) -> Self {
        let mut policies: Vec<&MigrationPolicy> = policies(objects).collect();
        policies.sort_by_key(|policy| precedence(policy));
        let mut rules = Self::default();
        for policy in policies {
            let name = policy.metadata.name.clone().unwrap_or_default();
            // A typo in another field must not unpin data or lift quotas.
            let applies = desired.policy_of_pool.values().any(|governing| *governing == name)
                || desired.why_invalid(Kind::MigrationPolicy, &name).is_some();
            for rule in policy.extensions().prefixes {
                let outcome =
                    if applies { rules.add(&name, &rule) } else { Err("the policy governs no pool".to_owned()) };
                if let Err(why) = outcome {
                    rules
                        .rejected
                        .entry(name.clone())
                        .or_default()
                        .push(format!("rule {} is ignored: {why}", rule.name));
                }
            }
        }
        rules
    }

    fn add(&mut self, policy: &str, rule: &PrefixRule) -> Result<(), String> {
        let new = message(rule).map_err(|error| error.to_string())?;
        let clash = self.accepted.iter().find(|(_, old)| old.name == new.name || old.prefix == new.prefix);
        if let Some((owner, old)) = clash {
            return Err(format!("rule {} of MigrationPolicy/{owner} has the same name or prefix", old.name));
        }
        if self.accepted.len() == MAX_RULES {
            return Err(format!("a cluster has at most {MAX_RULES} rules"));
        }
        self.accepted.push((policy.to_owned(), new));
        Ok(())
    }

    /// Whether a node has exactly these rules.
    pub(super) fn are_in(&self, report: &v1::PrefixReport) -> bool {
        let applied = report.rules.iter().filter_map(|one| one.rule.clone());
        let wanted = self.accepted.iter().map(|(_, rule)| rule.clone());
        applied.map(|rule| v1::PrefixRule { over_quota: false, ..rule }).eq(wanted)
    }
}

pub(super) fn policies(objects: &[Object]) -> impl Iterator<Item = &MigrationPolicy> {
    objects.iter().filter_map(|object| match object {
        Object::MigrationPolicy(policy) => Some(policy),
        _ => None,
    })
}

fn message(rule: &PrefixRule) -> Result<v1::PrefixRule, FieldError> {
    Ok(v1::PrefixRule {
        name: rule.name.clone(),
        prefix: rule.key_prefix()?.into(),
        fastest_tier: rule.fastest_tier.clone().unwrap_or_default(),
        slowest_tier: rule.slowest_tier.clone().unwrap_or_default(),
        max_bytes: rule.quota()?.map_or(0, |size| size.bytes()),
        over_quota: false,
    })
}
