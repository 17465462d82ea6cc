//! The keys that [`classify`](super::classifier::classify) promotes, and those that it keeps in their tier.

use std::time::Duration;

use crate::classify::survey::{SurveyedRange, evenness, key_bytes, survey_ranges, warmth};
use crate::classify::thresholds::{class_of, demotion_target};
use crate::classify::{ClassifierInput, KeyInput};

/// Standard errors taken off a key's rate before it may displace or outrank anything: of 100,000 keys read alike, none
/// looks hotter than the others by more than chance allows.
const SURE: f64 = 3.0;
/// Share of the low watermark that kept and promoted keys may fill.
const KEPT_SHARE: f64 = 0.9;

/// A key that wants to move up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) key: &'a KeyInput,
    pub(super) to: usize,
    pub(super) bytes: u64,
    /// Reads per day and byte that are beyond chance.
    pub(super) sure_density: f64,
}

/// The surveyed input.
#[derive(Debug)]
pub(super) struct Survey<'a> {
    pub(super) ranges: Vec<SurveyedRange<'a>>,
    /// Keys that earned a faster tier, hottest byte first.
    pub(super) candidates: Vec<Candidate<'a>>,
    /// Reads per day and byte of the whole store.
    pub(super) mean_density: f64,
    /// Bytes of the whole store, copies once.
    pub(super) logical_bytes: u64,
    /// 1: every byte is read alike.
    pub(super) evenness: f64,
    /// Of each tier, the density under which admitted keys are no longer kept.
    keep_over: Vec<f64>,
    input: &'a ClassifierInput<'a>,
}

impl<'a> Survey<'a> {
    pub(super) fn of(input: &'a ClassifierInput<'a>) -> Self {
        let ranges = survey_ranges(input);
        let logical_bytes: u64 = ranges.iter().map(|range| range.logical_bytes).sum();
        let reads: f64 = ranges.iter().map(|range| range.input.heat.reads_per_day).sum();
        let mut survey = Self {
            evenness: evenness(&ranges),
            mean_density: if logical_bytes > 0 { reads / logical_bytes as f64 } else { 0.0 },
            logical_bytes,
            candidates: Vec::new(),
            keep_over: vec![0.0; input.tiers.len()],
            ranges,
            input,
        };
        survey.candidates = survey.find_candidates();
        survey.keep_over = (0..input.tiers.len()).map(|tier| survey.keep_limit(tier)).collect();
        survey
    }

    /// The admitted keys of a range that stay in `tier` when the rest of it leaves, and their bytes.
    pub(super) fn kept(&self, range: &SurveyedRange<'_>, tier: usize) -> (Vec<Vec<u8>>, u64) {
        let limit = self.keep_over.get(tier).copied().unwrap_or_default();
        let mut keys = Vec::new();
        let mut bytes = 0;
        for key in range.tracked.iter().filter(|key| key.tier == tier && self.stays(key)) {
            if density(key) >= limit {
                bytes += key_bytes(key);
                keys.push(key.heat.key.clone());
            }
        }
        (keys, bytes)
    }

    fn stays(&self, key: &KeyInput) -> bool {
        demotion_target(self.input.policy, warmth(key), key.tier, self.input.tiers.len() - 1) == key.tier
    }

    fn find_candidates(&self) -> Vec<Candidate<'a>> {
        let policy = self.input.policy;
        let slowest = self.input.tiers.len().saturating_sub(1);
        let rested = |age: Option<Duration>| age.is_none_or(|age| age >= policy.min_residency);
        let mut candidates: Vec<Candidate<'a>> = self
            .ranges
            .iter()
            .filter(|range| rested(range.input.heat.moved_ago))
            .flat_map(|range| range.tracked.iter().copied())
            .filter(|key| rested(key.moved_ago))
            .filter_map(|key| {
                let to = class_of(policy, warmth(key), slowest);
                (to < key.tier).then(|| Candidate {
                    key,
                    to,
                    bytes: key_bytes(key),
                    sure_density: (key.heat.reads_per_day - SURE * key.heat.read_error).max(0.0)
                        / key_bytes(key) as f64,
                })
            })
            .collect();
        candidates.sort_by(|a, b| {
            b.sure_density.total_cmp(&a.sure_density).then_with(|| a.key.heat.key.cmp(&b.key.heat.key))
        });
        candidates
    }

    /// The hottest keys that fit a tier stay or come; those that are there already count for `hysteresis` times as much.
    fn keep_limit(&self, tier: usize) -> f64 {
        let hysteresis = self.input.policy.hysteresis;
        let Some(state) = self.input.tiers.get(tier) else {
            return 0.0;
        };
        let residents = self.input.keys.iter().filter(|key| key.tier == tier && self.stays(key));
        let mut order: Vec<(f64, u64)> = residents.map(|key| (density(key) * hysteresis, key_bytes(key))).collect();
        order
            .extend(self.candidates.iter().filter(|candidate| candidate.to == tier).map(|c| (c.sure_density, c.bytes)));
        order.sort_by(|a, b| b.0.total_cmp(&a.0));
        let mut room = (state.low_bytes() as f64 * KEPT_SHARE) as u64;
        for (weighted, bytes) in order {
            if bytes > room {
                return weighted / hysteresis;
            }
            room -= bytes;
        }
        0.0
    }
}

fn density(key: &KeyInput) -> f64 {
    key.heat.reads_per_day / key_bytes(key) as f64
}
