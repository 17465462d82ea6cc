//! Rules by prefix as disjoint ranges of stored keys, the writes that their quotas refuse, and the keys that may be evicted. Pure.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::OVER_QUOTA;
use thermocline_proto::v1::key_eviction::Policy;
use thermocline_proto::v1::{KeyEviction, PrefixRule, PrefixRules};
use thermocline_shard::operation::{Kind, Update, is_dynamic};
use thermocline_structures::{head_of, keys, only_deletes};

use crate::{ErrorKind, Result};

const MAX_RULES: usize = 64;
const MAX_NAME_BYTES: usize = 63;
const MAX_TIER_NAME_BYTES: usize = 253;
const MAX_PREFIX_BYTES: usize = 1024;

/// The rules of a node.
#[derive(Debug, Default)]
pub struct PrefixMap {
    rules: Vec<PrefixRule>,
    /// Ascending and disjoint, each with the index of its rule.
    ranges: Vec<(KeyRange, usize)>,
    /// Those whose rule is over its quota.
    over_quota: Vec<(KeyRange, usize)>,
    eviction: Option<KeyEviction>,
}

impl PrefixMap {
    pub fn new(rules: Vec<PrefixRule>) -> Result<Self> {
        validate(&rules)?;
        let ranges = partition(&rules);
        let over_quota = ranges.iter().filter(|(_, rule)| rules[*rule].over_quota).cloned().collect();
        Ok(Self { rules, ranges, over_quota, eviction: None })
    }

    pub fn from_message(message: PrefixRules) -> Result<Self> {
        Ok(Self { eviction: message.eviction, ..Self::new(message.rules)? })
    }

    pub fn message(&self) -> PrefixRules {
        PrefixRules { rules: self.rules.clone(), eviction: self.eviction }
    }

    pub fn eviction(&self) -> KeyEviction {
        self.eviction.unwrap_or_default()
    }

    /// Whether key eviction is on, even if it is deferred.
    pub fn has_eviction(&self) -> bool {
        self.eviction().policy() != Policy::None
    }

    /// Whether the policy and the pins allow the eviction of a client's key.
    pub fn may_evict(&self, key: &[u8], has_ttl: bool) -> bool {
        let is_allowed = match self.eviction().policy() {
            Policy::None => false,
            Policy::AllKeys => true,
            Policy::WithTtl => has_ttl,
        };
        is_allowed && !self.is_pinned(key)
    }

    pub(crate) fn is_pinned(&self, key: &[u8]) -> bool {
        self.rule_among(&self.ranges, key).is_some_and(|rule| !rule.slowest_tier.is_empty())
    }

    fn rule_among(&self, ranges: &[(KeyRange, usize)], key: &[u8]) -> Option<&PrefixRule> {
        let started = &ranges[..ranges.partition_point(|(range, _)| range.start() <= key)];
        started.last().filter(|(range, _)| range.contains(key)).map(|(_, rule)| &self.rules[*rule])
    }

    pub fn rules(&self) -> &[PrefixRule] {
        &self.rules
    }

    /// The ascending ranges of the selected rules.
    pub fn ranges(&self, selects: impl Fn(&PrefixRule) -> bool) -> Vec<KeyRange> {
        self.ranges.iter().filter(|(_, rule)| selects(&self.rules[*rule])).map(|(range, _)| range.clone()).collect()
    }

    /// Refuses an operation that may add data under a rule that is over its quota. `shard` gives the range of its shard.
    pub(crate) fn admit(&self, kind: &Kind, shard: impl FnOnce() -> Option<KeyRange>) -> Result<()> {
        if self.over_quota.is_empty() {
            return Ok(());
        }
        match kind {
            Kind::Update(update) => self.admit_update(update),
            Kind::Prepare(prepare) => prepare.update.iter().try_for_each(|update| self.admit_update(update)),
            Kind::Program(_) if is_dynamic(kind) => shard().map_or(Ok(()), |shard| self.admit_script(&shard)),
            Kind::Program(program) if !only_deletes(&program.code) => {
                program.keys.iter().try_for_each(|key| self.admit_put(key))
            }
            _ => Ok(()),
        }
    }

    /// A script can write any key of its shard. After `TiersFull` a coordinator, also a released one, runs it and submits its changes.
    fn admit_script(&self, shard: &KeyRange) -> Result<()> {
        if self.over_quota.iter().any(|(range, _)| range.overlaps(shard)) {
            return Err(ErrorKind::TiersFull.error("the script's changes must be checked against a quota"));
        }
        Ok(())
    }

    fn admit_update(&self, update: &Update) -> Result<()> {
        let mut puts = update.changes.iter().filter(|change| change.value.is_some() && !change.frees_space);
        puts.try_for_each(|change| self.admit_put(&change.key))
    }

    fn admit_put(&self, key: &[u8]) -> Result<()> {
        let key = head_of(key).unwrap_or(key);
        let Some(PrefixRule { name, max_bytes, .. }) = self.rule_among(&self.over_quota, key) else { return Ok(()) };
        Err(ErrorKind::OverQuota.error(format!(
            "the prefix rule {name} {OVER_QUOTA} of {max_bytes} bytes; delete some of its keys or raise its maxSize"
        )))
    }
}

fn validate(rules: &[PrefixRule]) -> Result<()> {
    for (index, rule) in rules.iter().enumerate() {
        let problem = if index == MAX_RULES {
            format!("exceeds the limit of {MAX_RULES} rules")
        } else if !(1..=MAX_NAME_BYTES).contains(&rule.name.len()) {
            format!("needs a name of 1 to {MAX_NAME_BYTES} bytes")
        } else if !(1..=MAX_PREFIX_BYTES).contains(&rule.prefix.len()) {
            format!("needs a prefix of 1 to {MAX_PREFIX_BYTES} bytes")
        } else if rule.fastest_tier.len().max(rule.slowest_tier.len()) > MAX_TIER_NAME_BYTES {
            format!("has a tier name of over {MAX_TIER_NAME_BYTES} bytes")
        } else if rules[..index].iter().any(|earlier| earlier.name == rule.name || earlier.prefix == rule.prefix) {
            "repeats the name or the prefix of an earlier rule".to_owned()
        } else {
            continue;
        };
        return Err(ErrorKind::Invalid.error(format!("rules[{index}] {problem}")));
    }
    Ok(())
}

/// Gives each key to the rule with the longest prefix. A hashed key does not show its name, and so has no rule.
fn partition(rules: &[PrefixRule]) -> Vec<(KeyRange, usize)> {
    let mut spans: Vec<(Bytes, Bytes, usize)> = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let named = keys::ranges_in_all_databases(&rule.prefix).filter(|(start, _)| !keys::is_hashed(start));
        spans.extend(named.map(|(start, end)| (start, end, index)));
    }
    let bounds: BTreeSet<&Bytes> = spans.iter().flat_map(|(start, end, _)| [start, end]).collect();
    let parts = bounds.iter().zip(bounds.iter().skip(1)).filter_map(|(&from, &to)| {
        let covering = spans.iter().filter(|(start, end, _)| start <= from && to <= end);
        let rule = covering.map(|(_, _, rule)| *rule).max_by_key(|rule| rules[*rule].prefix.len())?;
        Some((KeyRange::new(from.to_vec(), to.to_vec())?, rule))
    });
    parts.collect()
}
