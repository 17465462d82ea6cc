//! Placement: which records belong in which tier, decided for each key from its reads (docs/operations/tiering.md).
//!
//! [`Placement`] is a sink of read events. It knows no storage and no clock: the read path reports to it, and the mover asks it.
//! Every tier but the slowest has an admission [`filter`], which counts the reads that no faster tier serves. The tiers
//! therefore form a hierarchy of caches, and a middle tier gets the records that are next in heat.
//!
//! - [`sketch`]: the counts, in 4 bits a key, without the keys.
//! - [`admission`]: the count at which a record is promoted. [`eviction`]: the count under which one is evicted.
//! - [`reuse`]: how soon keys are read again, which lowers the promotion threshold under bursts.
//! - [`rule`]: the bounds that the policy sets. [`occupancy`]: when a tier evicts, and when writers wait for it.
//! - [`queue`]: admitted records on their way to the promoter. [`hints`]: a leader's hot keys on their way to a follower.
//! - [`hot_keys`]: the keys that became hot since the last hints.
//! - [`tier_rules`]: key ranges whose tiers are bounded, whatever their heat.
//! - [`read_counts`]: counts across all tiers. They place nothing, and tell a cache which keys to delete.

mod admission;
mod eviction;
mod filter;
mod hints;
mod histogram;
mod hot_keys;
mod inflow;
mod occupancy;
mod queue;
mod read_counts;
mod reuse;
mod rule;
mod scanned;
#[cfg(test)]
mod simulation_test;
mod sketch;
mod tier_rules;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use eviction::{Eviction, Pressure};
use filter::Filter;
pub(crate) use filter::{Resident, Surroundings};
pub(crate) use hints::Hints;
pub(crate) use histogram::Histogram;
pub(crate) use hot_keys::{HOT_FROM, HotKey, HotKeys};
pub(crate) use inflow::Inflow;
pub(crate) use occupancy::{Occupancy, WritePace};
pub(crate) use queue::{Admitted, PromotionQueue, TierRead};
pub use read_counts::{ReadCount, ReadCounts};
pub(crate) use rule::Rule;
pub(crate) use scanned::ScannedKeys;
pub(crate) use sketch::MAX_COUNT;
pub(crate) use tier_rules::{ActiveRule, Bounds, Pending, RuleTable, TierRules};
pub use tier_rules::{TierRule, TierRuleState};

/// The sketches take at most this part of the memory ...
const MEMORY_SHARE: u64 = 12;
/// ... and each at most this part of its tier's size, which is one word for 256 bytes of records.
const TIER_SHARE: u64 = 32;
/// The promotion queue and the buffer of hot keys each take at most this part of the memory.
const QUEUE_SHARE: u64 = 64;
const QUEUE_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=32 << 20;
/// A follower sees promotions but no misses. A leader misses about this often for each record that it promotes.
const MISSES_PER_PROMOTION: u64 = 4;
/// Keeps a key's counters independent of its stripe and of its slot in the row cache.
const HASH_SEED: u64 = 0x706c_6163_656d_656e;

/// The read counts of a store and the records that wait for promotion.
pub(crate) struct Placement {
    /// One for each tier but the slowest.
    filters: Vec<Filter>,
    pub(crate) queue: PromotionQueue,
    pub(crate) hot_keys: HotKeys,
    pub(crate) rules: TierRules,
    pub(crate) read_counts: ReadCounts,
}

pub(crate) fn hash(key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, HASH_SEED)
}

impl Placement {
    /// For tiers of these sizes, fastest first.
    pub(crate) fn new(tier_bytes: &[u64], memory_bytes: u64, now: Duration) -> Self {
        let faster = &tier_bytes[..tier_bytes.len().saturating_sub(1)];
        // What a small tier does not need is left to the larger ones below it.
        let mut left = memory_bytes / MEMORY_SHARE;
        let filter = |(tier, size): (usize, &u64)| {
            let bytes = (size / TIER_SHARE).min(left / (faster.len() - tier) as u64);
            left -= bytes;
            Filter::new(bytes, now)
        };
        let queue_bytes = (memory_bytes / QUEUE_SHARE).clamp(*QUEUE_BYTES.start(), *QUEUE_BYTES.end());
        Self {
            filters: faster.iter().enumerate().map(filter).collect(),
            queue: PromotionQueue::new(queue_bytes as usize),
            hot_keys: HotKeys::new(queue_bytes as usize),
            rules: TierRules::default(),
            read_counts: ReadCounts::new(memory_bytes),
        }
    }

    /// The row cache served a read, of a record that `is_below` the fastest tier as far as it knows. Returns whether to promote it.
    pub(crate) fn read_cached(&self, key: &[u8], is_below: bool) -> bool {
        let Some(fastest) = self.filters.first() else { return false };
        let (before, is_admitted) = fastest.cached(hash(key), is_below);
        // A record at the threshold may have been promoted since it was cached.
        if !is_below || fastest.admits(before + 1) {
            self.incremented(0, key, before);
        }
        is_admitted && self.rules.bounds(key).fastest == 0
    }

    /// The count of a record in `tier` grew from `before`.
    fn incremented(&self, tier: usize, key: &[u8], before: u8) {
        if hot_keys::is_reported(before) {
            self.hot_keys.record(tier, key);
        }
    }

    /// A record was copied up to `tier`.
    pub(crate) fn promoted(&self, tier: usize, key: &[u8]) {
        if self.count(tier, key) >= HOT_FROM {
            self.hot_keys.record(tier, key);
        }
    }

    /// How often each tier's counts have halved.
    pub(crate) fn halvings(&self) -> Vec<u64> {
        self.filters.iter().map(|filter| filter.halvings.load(Ordering::Relaxed)).collect()
    }

    /// Counts a read of a record in the tier `source`. Returns the fastest tier that admits it.
    pub(crate) fn count_read(&self, key: &[u8], value_bytes: usize, source: usize) -> Option<usize> {
        let hash = hash(key);
        if let Some(own) = self.filters.get(source) {
            self.incremented(source, key, own.hit(hash));
        }
        let bytes = (key.len() + value_bytes) as u64;
        let fastest = if source == 0 { 0 } else { self.rules.bounds(key).fastest };
        let mut to = None;
        for (tier, filter) in self.filters.iter().enumerate().take(source).skip(fastest).rev() {
            if filter.miss(hash, bytes) {
                to = Some(tier);
            }
        }
        to
    }

    /// A tier served a read. The record is queued for the fastest tier that admits it.
    pub(crate) fn read(&self, key: &[u8], read: TierRead<&Bytes>) {
        if let Some(to) = self.count_read(key, read.value.len(), read.tier) {
            let TierRead { tier, version, attributes, value, before } = read;
            let read = Some(TierRead { tier, version, attributes, value: value.clone(), before });
            self.queue.offer(Admitted { key: Bytes::copy_from_slice(key), to, read });
        }
    }

    /// A key was written. That adds to the count of a key that is read too: evicting it would only make room for its next
    /// version. A load of new keys changes no count.
    pub(crate) fn written(&self, key: &[u8]) {
        let hash = hash(key);
        if let Some(fastest) = self.filters.first().filter(|fastest| fastest.sketch.count(hash) > 0) {
            self.incremented(0, key, fastest.sketch.increment(hash));
        }
    }

    /// Takes over a leader's count of a key.
    pub(crate) fn follow(&self, tier: usize, key: &[u8], count: u8) {
        self.filters[tier].sketch.raise_to(hash(key), count);
    }

    /// Records of so many bytes were promoted on a leader's word: they age the counts as the leader's misses did.
    pub(crate) fn followed(&self, tier: usize, bytes: u64) {
        self.filters[tier].age_as_follower(bytes * MISSES_PER_PROMOTION);
    }

    /// The recent reads of a key that no tier faster than `tier` served.
    pub(crate) fn count(&self, tier: usize, key: &[u8]) -> u8 {
        self.filters.get(tier).map_or(0, |filter| filter.sketch.count(hash(key)))
    }

    /// A key's count, raised if it was read lately in a bursty load. Eviction takes the lowest first.
    pub(crate) fn priority(&self, tier: usize, key: &[u8]) -> u8 {
        self.filters.get(tier).map_or(0, |filter| filter.priority(hash(key)))
    }

    /// Whether a tier promotes early, because keys are read again sooner than their counts predict.
    pub(crate) fn is_bursty(&self, tier: usize) -> bool {
        self.filters.get(tier).is_some_and(Filter::is_bursty)
    }

    /// The bytes of the misses that a tier has admitted since the last call.
    pub(crate) fn take_admitted_bytes(&self, tier: usize) -> u64 {
        self.filters[tier].take_admitted_bytes()
    }

    /// Whether a key is read often enough to stay in `tier` when its range is demoted by age.
    pub(crate) fn retains(&self, tier: usize, key: &[u8]) -> bool {
        self.filters.get(tier).is_some_and(|filter| filter.retains(hash(key)))
    }

    /// A record for the sample of a tier. To an eviction, a pinned one is as hot as can be.
    pub(crate) fn resident(&self, tier: usize, key: &[u8], bytes: u64) -> Resident {
        let bounds = self.rules.bounds(key);
        let ruled = if tier < bounds.fastest { Some(0) } else { (bounds.pin == Some(tier)).then_some(MAX_COUNT) };
        (hash(key), bytes, ruled)
    }

    /// Replaces the sample of a tier's records.
    pub(crate) fn set_residents(&self, tier: usize, sample: Vec<Resident>) {
        self.filters[tier].set_residents(sample);
    }

    /// The bytes of a tier by their priorities, as sampled.
    pub(crate) fn residents(&self, tier: usize) -> Histogram {
        self.filters[tier].residents()
    }

    /// Ages a tier's counts if that is due, and sets its thresholds.
    pub(crate) fn tune(&self, tier: usize, around: &Surroundings, now: Duration) {
        self.filters[tier].tune(around, now);
    }

    /// The memory of the sketches.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.filters.iter().map(Filter::memory_bytes).sum::<u64>() + self.read_counts.memory_bytes()
    }
}
