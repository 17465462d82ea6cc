//! Demotion by age: which ranges have become too cold for their tier. A pure decision.

use super::input::{ClassifierInput, KeyInput, RangeInput, TierState};
use super::survey::{SurveyedRange, evenness, key_bytes, key_count, survey_ranges, warmth};
use super::thresholds::{demotion_target, unread_limit};
use crate::range::KeyRange;

/// At this evenness or more a load counts as even.
pub const EVEN: f64 = 0.8;

/// Keys of a range that are too cold for the tier they are in, and that no slower tier takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckRange {
    /// The range.
    pub range: KeyRange,
    /// Index of the tier they are in.
    pub tier: usize,
    /// How many, estimated.
    pub keys: u64,
}

/// A range to demote.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ColdRange {
    pub(crate) range: KeyRange,
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// Keys whose own rate keeps them in `from`, sorted.
    pub(crate) keep: Vec<Vec<u8>>,
    /// The estimated size of the other records.
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// By tier, coldest first.
    pub(crate) demotions: Vec<ColdRange>,
    /// Whether any range is [`Verdict::Frozen`].
    pub(crate) frozen: bool,
    pub(crate) stuck: Vec<StuckRange>,
}

pub(crate) enum Verdict {
    Stay,
    /// Cold, but still read under an even load, where a move gains nothing.
    Frozen,
    /// To this tier or a slower one.
    Demote(usize),
}

/// Plans the demotions of one evaluation interval. The last one may exceed the budget, or a large range would never move.
pub(crate) fn plan(input: &ClassifierInput<'_>) -> Plan {
    let ClassifierInput { tiers, policy, .. } = *input;
    let mut ranges = survey_ranges(input);
    ranges.sort_by(|one, other| one.rest.reads_per_day.total_cmp(&other.rest.reads_per_day));
    let evenness = evenness(&ranges);
    let interval = policy.evaluation_interval.as_secs_f64();
    let mut budget = policy.bytes_per_second.map_or(u64::MAX, |rate| (rate as f64 * interval) as u64);
    let mut used: Vec<u64> = tiers.iter().map(|tier| tier.used_bytes).collect();
    let mut plan = Plan::default();
    for from in 0..tiers.len() - 1 {
        for range in &ranges {
            let Some((kept, bytes)) = partition(input, range, from) else { continue };
            match verdict(input, range, from, evenness) {
                Verdict::Demote(target) if budget > 0 => {
                    let Some(to) = tier_with_room(tiers, &used, target, bytes) else {
                        plan.stuck.push(stuck(range.input, from, bytes));
                        continue;
                    };
                    used[to] += bytes;
                    budget = budget.saturating_sub(bytes);
                    let keep = kept.iter().map(|key| key.heat.key.clone()).collect();
                    plan.demotions.push(ColdRange { range: range.input.heat.range.clone(), from, to, keep, bytes });
                }
                Verdict::Frozen => plan.frozen = true,
                Verdict::Demote(_) | Verdict::Stay => {}
            }
        }
    }
    plan
}

/// The keys of a range that stay in `tier`, and the bytes of the rest. `None` if the rest is within the error of the estimate.
fn partition<'a>(
    input: &ClassifierInput<'_>,
    range: &SurveyedRange<'a>,
    tier: usize,
) -> Option<(Vec<&'a KeyInput>, u64)> {
    // A key that was last seen in a slower tier may have been promoted since.
    let stays = |key: &&KeyInput| demotion_target(input.policy, warmth(key), tier, input.tiers.len() - 1) == tier;
    let kept: Vec<&KeyInput> = range.tracked.iter().copied().filter(stays).collect();
    let kept_bytes: u64 = kept.iter().filter(|key| key.tier == tier).map(|key| key_bytes(key)).sum();
    let bytes = range.input.bytes.get(tier)?.saturating_sub(kept_bytes);
    (bytes > kept_bytes / 4).then_some((kept, bytes))
}

pub(crate) fn verdict(input: &ClassifierInput<'_>, range: &SurveyedRange<'_>, tier: usize, evenness: f64) -> Verdict {
    let (policy, age) = (input.policy, range.age_in(tier));
    let target = demotion_target(policy, range.rest, tier, input.tiers.len() - 1);
    let rewritten_soon = tier == 0 && range.writes_per_key * policy.evaluation_interval.as_secs_f64() / 86_400.0 >= 0.5;
    if target == tier || age < policy.min_residency || rewritten_soon {
        return Verdict::Stay;
    }
    let limit = unread_limit(policy, tier);
    match range.input.heat.read_ago {
        // A range that was never read counts as read when it arrived.
        None if age.as_secs_f64() < limit.as_secs_f64() / policy.hysteresis => Verdict::Stay,
        Some(ago) if evenness >= EVEN && ago <= limit => Verdict::Frozen,
        _ => Verdict::Demote(target),
    }
}

/// The first tier from `target` down that can add `bytes` to its `used` bytes.
pub(crate) fn tier_with_room(tiers: &[TierState], used: &[u64], target: usize, bytes: u64) -> Option<usize> {
    (target..tiers.len()).find(|&to| {
        let limit = if to + 1 == tiers.len() { tiers[to].capacity_bytes } else { tiers[to].high_bytes() };
        tiers[to].accepts_moves && used[to] + bytes <= limit
    })
}

/// Estimates the keys in `bytes` of a range that cannot leave `tier`.
pub(crate) fn stuck(range: &RangeInput, tier: usize, bytes: u64) -> StuckRange {
    let share = bytes as f64 / range.bytes.iter().sum::<u64>().max(1) as f64;
    StuckRange { range: range.heat.range.clone(), tier, keys: (key_count(range) as f64 * share) as u64 }
}
