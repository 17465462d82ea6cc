//! The miss-ratio curve of one tier, over the reads that neither the row cache nor a faster tier served.
//!
//! An LRU model gives the curve its shape, and the tier's exact read counters anchor it at the current size. The model supplies
//! only numbers of misses, which do not depend on whether a very hot key is in the sample.

use std::time::Duration;

use super::stack::SampledStack;
use super::{ForecastPoint, TierForecast, TierReading};

/// The multiples of a tier's size that are forecast.
const SCALES: [f64; 5] = [0.25, 0.5, 1.0, 2.0, 4.0];
/// The stack reaches this multiple of the tier's size.
const HORIZON: f64 = 4.5;
const BUCKETS_PER_OCTAVE: usize = 8;
const BUCKETS: usize = 56 * BUCKETS_PER_OCTAVE;
/// The counts halve after this many sampled reads, or after this time.
const HALF_LIFE_SAMPLES: u32 = 32_768;
const HALF_LIFE: Duration = Duration::from_secs(24 * 3600);
/// Reads within this share of the horizon do not age the counts, or one hot key would erase the history of the others.
const HOT_DISTANCE: f64 = 1.0 / 1024.0;
const MIN_SAMPLES: f64 = 1000.0;
/// While the stack is shallower than the tier, at most this share of the reads may have an unknown distance.
const MAX_FIRST_READS: f64 = 0.25;

/// Reads by where they were served, as seen from one tier.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reads {
    pub(super) cached: f64,
    pub(super) faster: f64,
    pub(super) own: f64,
    pub(super) slower: f64,
    /// The time in which they were counted.
    pub(super) seconds: f64,
}

impl Reads {
    fn zip(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            cached: combine(self.cached, other.cached),
            faster: combine(self.faster, other.faster),
            own: combine(self.own, other.own),
            slower: combine(self.slower, other.slower),
            seconds: combine(self.seconds, other.seconds),
        }
    }
}

pub(super) struct Curve {
    stack: SampledStack,
    /// Estimated reads by the logarithm of their reuse distance.
    distances: [f64; BUCKETS],
    /// Estimated reads of keys that were not in the stack.
    first_reads: f64,
    samples: f64,
    /// The totals minus this are the measured reads, aged like the estimates.
    forgotten: Reads,
    samples_since_aging: u32,
    aged_at_seconds: f64,
    tier: Option<TierReading>,
}

impl Curve {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            stack: SampledStack::new(),
            distances: [0.0; BUCKETS],
            first_reads: 0.0,
            samples: 0.0,
            forgotten: Reads { seconds: now.as_secs_f64(), ..Reads::default() },
            samples_since_aging: 0,
            aged_at_seconds: now.as_secs_f64(),
            tier: None,
        }
    }

    /// Counts a read of a sampled key. Returns the sampling threshold from now on.
    pub(super) fn read(&mut self, hash: u64, bytes: u32) -> u64 {
        let horizon = self.tier.map_or(f64::INFINITY, |tier| tier.resident_bytes * HORIZON);
        let weight = self.stack.weight();
        let distance = self.stack.read(hash, bytes, horizon);
        match distance {
            Some(distance) => self.distances[position(distance) as usize] += weight,
            None => self.first_reads += weight,
        }
        self.samples += 1.0;
        if distance.is_none_or(|distance| distance > horizon * HOT_DISTANCE) {
            self.samples_since_aging = self.samples_since_aging.saturating_add(1);
        }
        self.stack.threshold()
    }

    /// Ages the counts if that is due, and forecasts. `data_bytes` is the logical size of this tier and the slower ones.
    pub(super) fn update(&mut self, tier: TierReading, totals: Reads, data_bytes: f64) -> TierForecast {
        if self.tier.replace(tier).is_some_and(|before| before.size_bytes != tier.size_bytes) {
            // Reads that were measured at another size cannot anchor the curve.
            self.age(0.0, totals);
        } else if self.samples_since_aging >= HALF_LIFE_SAMPLES
            || totals.seconds - self.aged_at_seconds >= HALF_LIFE.as_secs_f64()
        {
            self.age(0.5, totals);
        }
        let reads = totals.zip(self.forgotten, |total, forgotten| (total - forgotten).max(0.0));
        let per_second = |count: f64| count / reads.seconds.max(1.0);
        let point = |scale| {
            let served = served(reads, scale, |scale| self.misses(tier.resident_bytes * scale, data_bytes));
            ForecastPoint { scale, reads_per_second: per_second(served) }
        };
        let is_warm = self.stack.depth() >= tier.resident_bytes
            || self.first_reads <= MAX_FIRST_READS * (reads.own + reads.slower);
        TierForecast {
            cached_reads_per_second: per_second(reads.cached),
            faster_reads_per_second: per_second(reads.faster),
            offered_reads_per_second: per_second(reads.own + reads.slower),
            curve: if is_warm && self.samples >= MIN_SAMPLES { SCALES.map(point).into() } else { Vec::new() },
            growth_bytes_per_day: None,
        }
    }

    fn age(&mut self, kept: f64, totals: Reads) {
        self.distances.iter_mut().chain([&mut self.first_reads, &mut self.samples]).for_each(|count| *count *= kept);
        self.forgotten = totals.zip(self.forgotten, |total, forgotten| total - (total - forgotten) * kept);
        (self.samples_since_aging, self.aged_at_seconds) = (0, totals.seconds);
    }

    /// The reads that an LRU cache of `bytes` would miss.
    fn misses(&self, bytes: f64, data_bytes: f64) -> f64 {
        if bytes >= data_bytes {
            return 0.0;
        }
        let position = position(bytes);
        let beyond = &self.distances[position as usize..];
        // The distance of a first read lies between the stack's depth and the size of the data. It is taken to be uniform there.
        let first_missed = (data_bytes - bytes) / (data_bytes - self.stack.depth().min(bytes));
        beyond.iter().sum::<f64>() - beyond[0] * position.fract() + self.first_reads * first_missed
    }
}

/// A distance's bucket, with its place in the bucket as the fraction.
fn position(bytes: f64) -> f64 {
    (bytes.max(1.0).log2() * BUCKETS_PER_OCTAVE as f64).min((BUCKETS - 1) as f64)
}

/// The reads that the tier would serve at `scale`. Growing removes the same share of its misses as of the model's, and shrinking
/// the same share of its hits.
fn served(measured: Reads, scale: f64, model_misses: impl Fn(f64) -> f64) -> f64 {
    let share = |part: f64, whole: f64| if part > 0.0 { part / whole.max(part) } else { 0.0 };
    let (now, then) = (model_misses(1.0), model_misses(scale));
    if scale >= 1.0 {
        return measured.own + measured.slower * share(now - then, now);
    }
    // Where hits are few, the sampling error of the misses can exceed them, so the measured hits are a floor.
    let model_hits = (measured.own + measured.slower - now).max(measured.own);
    measured.own * (1.0 - share(then - now, model_hits))
}
