//! One pass over the input: what each range is without its admitted keys, and how even the load is.

use std::time::Duration;

use super::input::{ClassifierInput, KeyInput, RangeInput};
use super::thresholds::Warmth;

/// A key of unknown size counts as this.
const LEAST_KEY_BYTES: u64 = 64;
/// Bytes of a key where the number of keys is unknown.
const ASSUMED_KEY_BYTES: u64 = 1024;

/// A range without the keys that are judged by themselves.
#[derive(Debug)]
pub(crate) struct SurveyedRange<'a> {
    pub(crate) input: &'a RangeInput,
    /// Bytes of all its data, copies once.
    pub(crate) logical_bytes: u64,
    /// Reads per day of its other keys together.
    pub(crate) rest_reads: f64,
    /// How warm one of its other keys is on average.
    pub(crate) rest: Warmth,
    /// Writes per day of one key on average.
    pub(crate) writes_per_key: f64,
    /// The admitted keys in it, in key order.
    pub(crate) tracked: Vec<&'a KeyInput>,
}

impl SurveyedRange<'_> {
    /// How long what is in `tier` has been there.
    pub(crate) fn age_in(&self, tier: usize) -> Duration {
        let heat = &self.input.heat;
        let written = if tier == 0 { heat.written_mean_ago } else { None };
        match (heat.moved_ago, written) {
            (Some(moved), Some(written)) => moved.min(written),
            (Some(age), None) | (None, Some(age)) => age,
            (None, None) => heat.watched_for,
        }
    }
}

/// Assigns the admitted keys to their ranges.
pub(crate) fn survey_ranges<'a>(input: &ClassifierInput<'a>) -> Vec<SurveyedRange<'a>> {
    let mut tracked: Vec<&KeyInput> = input.keys.iter().collect();
    tracked.sort_unstable_by(|a, b| a.heat.key.cmp(&b.heat.key));
    let mut rest = tracked.as_slice();
    let mut ranges = Vec::with_capacity(input.ranges.len());
    for range in input.ranges {
        let before = rest.partition_point(|key| key.heat.key.as_slice() < range.heat.range.start());
        let inside = rest.partition_point(|key| range.heat.range.end().is_none_or(|end| key.heat.key.as_slice() < end));
        let own = rest.get(before..inside).unwrap_or_default();
        rest = rest.get(inside.max(before)..).unwrap_or_default();
        ranges.push(survey_range(range, own));
    }
    ranges
}

pub(crate) fn key_bytes(key: &KeyInput) -> u64 {
    u64::from(key.heat.bytes).max(LEAST_KEY_BYTES)
}

pub(crate) fn warmth(key: &KeyInput) -> Warmth {
    Warmth { reads_per_day: key.heat.reads_per_day, read_ago: key.heat.read_ago }
}

/// Number of keys of a range; an assumption where it is not known.
pub(crate) fn key_count(range: &RangeInput) -> u64 {
    if range.keys > 0 { range.keys } else { (logical_bytes(range) / ASSUMED_KEY_BYTES).max(1) }
}

fn logical_bytes(range: &RangeInput) -> u64 {
    range.bytes.iter().sum::<u64>().saturating_sub(range.clean_bytes.iter().sum())
}

/// How warm the keys of a range are on average, without those judged by themselves.
pub(crate) fn rest_of(range: &RangeInput, tracked_keys: usize, tracked_reads: f64) -> (f64, Warmth) {
    let rest_reads = (range.heat.reads_per_day - tracked_reads).max(0.0);
    let rest_keys = key_count(range).saturating_sub(tracked_keys as u64).max(1);
    (rest_reads, Warmth { reads_per_day: rest_reads / rest_keys as f64, read_ago: range.heat.read_ago })
}

fn survey_range<'a>(range: &'a RangeInput, tracked: &[&'a KeyInput]) -> SurveyedRange<'a> {
    let tracked_reads: f64 = tracked.iter().map(|key| key.heat.reads_per_day).sum();
    let (rest_reads, rest) = rest_of(range, tracked.len(), tracked_reads);
    SurveyedRange {
        input: range,
        logical_bytes: logical_bytes(range),
        rest_reads,
        rest,
        writes_per_key: range.heat.writes_per_day / key_count(range) as f64,
        tracked: tracked.to_vec(),
    }
}

/// The part of the reads that falls where an even load would put it: the sum of the smaller of read share and byte share.
/// Admitted keys count by themselves, less one standard error, or chance alone would look like skew.
pub(crate) fn evenness(ranges: &[SurveyedRange<'_>]) -> f64 {
    let bytes: u64 = ranges.iter().map(|range| range.logical_bytes).sum();
    let reads: f64 = ranges.iter().map(|range| range.input.heat.reads_per_day).sum();
    if reads <= 0.0 || bytes == 0 {
        return 0.0;
    }
    let overlap = |part_reads: f64, part_bytes: u64| (part_reads / reads).min(part_bytes as f64 / bytes as f64);
    ranges
        .iter()
        .map(|range| {
            let sure = |key: &KeyInput| (key.heat.reads_per_day - key.heat.read_error).max(0.0);
            let tracked: f64 = range.tracked.iter().map(|key| overlap(sure(key), key_bytes(key))).sum();
            let tracked_reads: f64 = range.tracked.iter().map(|key| sure(key)).sum();
            let tracked_bytes: u64 = range.tracked.iter().map(|key| key_bytes(key)).sum();
            let rest_reads = (range.input.heat.reads_per_day - tracked_reads).max(0.0);
            tracked + overlap(rest_reads, range.logical_bytes.saturating_sub(tracked_bytes))
        })
        .sum::<f64>()
        .min(1.0)
}
