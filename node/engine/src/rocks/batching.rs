//! When RocksDB compacts a tier, and the measurements that [`crate::mover`] decides it from.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::perf::PerfMetric;

use super::database::Database;
use super::perf;
use crate::error::{Result, RocksContext};

/// One incoming record is sampled for so many bytes.
pub(crate) const SAMPLE_BYTES: u64 = 32 << 10;
/// The share of overwrites averages over one batch, and over at least so many samples.
const LEAST_SAMPLES: u64 = 512;

/// The bound on an iterator's readahead buffers in one tier, in a store with so much memory. One seek fills them all, faster than
/// the row cache can make room.
pub(super) fn tier_readahead_bytes(memory_bytes: u64) -> usize {
    (memory_bytes / 16).clamp(2 << 20, 32 << 20) as usize
}

/// The triggers of levelled compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Levels {
    pub(crate) level0_files: u64,
    /// The target of level 0 and of the base level. The tier's profile sets a lower bound.
    pub(crate) base_bytes: u64,
    /// The ratio between the targets of adjacent levels.
    pub(crate) fanout: u64,
}

impl Levels {
    /// RocksDB's defaults.
    pub(crate) const USUAL: Self = Self { level0_files: 4, base_bytes: 0, fanout: 10 };
}

/// When RocksDB compacts a tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Compactions {
    #[default]
    Usual,
    Batched(Levels),
    /// Only on request. The caller has to bound level 0.
    Manual,
}

impl Compactions {
    /// Every change rewrites RocksDB's options file, so a small one is not made.
    fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Batched(one), Self::Batched(other)) => {
                one == Levels { base_bytes: one.base_bytes, ..other }
                    && one.base_bytes.abs_diff(other.base_bytes) <= one.base_bytes / 8
            }
            _ => self == other,
        }
    }
}

/// The compaction state of one tier.
#[derive(Debug, Default)]
pub(super) struct Batching {
    current: Mutex<Compactions>,
    /// Whether level 0 is compacted from its first file on. Changed under the lock of `current`.
    pub(super) drains_level0: AtomicBool,
    /// Whether the last ingested file landed in level 0.
    pub(super) ingests_into_level0: AtomicBool,
    seeks: AtomicU64,
    /// A moving average of the share of incoming bytes whose key the tier lacks.
    insert_share: Mutex<f64>,
    samples: AtomicU64,
}

impl Database {
    /// Whether automatic compactions of a tier are off.
    pub(crate) fn is_manual(&self, tier: usize) -> bool {
        *self.batching[tier].current.lock() == Compactions::Manual
    }

    /// Whether a slower tier collects many files in level 0 for one compaction.
    pub(crate) fn is_batching(&self, tier: usize) -> bool {
        tier > 0 && matches!(*self.batching[tier].current.lock(), Compactions::Batched(_))
    }

    /// Whether the next ingested file is likely to wait in level 0. Ascending keys land in the last level instead.
    pub(crate) fn ingests_into_level0(&self, tier: usize) -> bool {
        self.batching[tier].ingests_into_level0.load(Ordering::Relaxed)
    }

    pub(crate) fn level0_files(&self, tier: usize) -> u64 {
        self.property(tier, "rocksdb.num-files-at-level0")
    }

    /// The readahead of an iterator, up to `wanted`. It has a buffer of that size for each file of level 0.
    pub(crate) fn readahead(&self, tier: usize, wanted: usize) -> usize {
        wanted.min(self.tier_readahead_bytes / self.level0_files(tier).max(1) as usize)
    }

    /// Counts a short scan, which seeks in every sorted run.
    pub(crate) fn count_seek(&self, tier: usize) {
        self.batching[tier].seeks.fetch_add(1, Ordering::Relaxed);
    }

    /// The seeks since the store opened.
    pub(crate) fn seeks(&self, tier: usize) -> u64 {
        self.batching[tier].seeks.load(Ordering::Relaxed)
    }

    /// Samples a record that is about to enter a tier. Does no I/O, so it skips a record whose filter is not cached.
    pub(crate) fn sample_incoming(&self, tier: usize, data_key: &[u8]) {
        let (is_insert, matched_filters) =
            perf::measure(PerfMetric::BloomSstHitCount, || !self.raw().key_may_exist_cf(self.tier(tier), data_key));
        if !is_insert && matched_filters == 0 && self.tuned[tier].lock().0.profile.filter_bits > 0 {
            return;
        }
        let batching = &self.batching[tier];
        let batch = if let Compactions::Batched(levels) = *batching.current.lock() { levels.base_bytes } else { 0 };
        let samples =
            (batching.samples.fetch_add(1, Ordering::Relaxed) + 1).min(LEAST_SAMPLES.max(batch / SAMPLE_BYTES));
        let mut share = batching.insert_share.lock();
        *share += (f64::from(u8::from(is_insert)) - *share) / samples as f64;
    }

    /// The share of the recent incoming bytes that superseded a record of the tier.
    pub(crate) fn overwrite_share(&self, tier: usize) -> f64 {
        1.0 - *self.batching[tier].insert_share.lock()
    }

    pub(crate) fn set_compactions(&self, tier: usize, wanted: Compactions) -> Result<()> {
        let mut current = self.batching[tier].current.lock();
        if !current.is_like(wanted) {
            self.set_triggers(tier, wanted, &[])?;
            *current = wanted;
        }
        Ok(())
    }

    /// Has RocksDB compact level 0 however few files it has. Unlike a compaction of chosen files, this one ends when the store closes.
    pub(crate) fn drain_level0(&self, tier: usize, drains: bool) -> Result<()> {
        let Batching { current, drains_level0, .. } = &self.batching[tier];
        let current = current.lock();
        if drains_level0.swap(drains, Ordering::Relaxed) == drains {
            return Ok(());
        }
        self.set_triggers(tier, *current, &[]).inspect_err(|_| drains_level0.store(!drains, Ordering::Relaxed))
    }

    /// Sets the options of a profile, and keeps the compaction triggers that override some of them.
    pub(super) fn set_profile_options(&self, tier: usize, options: &[(&str, &str)]) -> Result<()> {
        match *self.batching[tier].current.lock() {
            current @ Compactions::Batched(_) => self.set_triggers(tier, current, options),
            _ => self.raw().set_options_cf(self.tier(tier), options).attempting("change the profile of a tier"),
        }
    }

    fn set_triggers(&self, tier: usize, compactions: Compactions, others: &[(&str, &str)]) -> Result<()> {
        let levels = if let Compactions::Batched(levels) = compactions { levels } else { Levels::USUAL };
        let level0_files =
            if self.batching[tier].drains_level0.load(Ordering::Relaxed) { 1 } else { levels.level0_files };
        let triggers = [
            ("level0_file_num_compaction_trigger", level0_files.to_string()),
            ("max_bytes_for_level_base", levels.base_bytes.max(self.shape(tier).base_level_bytes).to_string()),
            ("max_bytes_for_level_multiplier", levels.fanout.to_string()),
            ("disable_auto_compactions", (compactions == Compactions::Manual).to_string()),
        ];
        // The last value of a name wins.
        let options = [others, &triggers.each_ref().map(|(name, value)| (*name, value.as_str()))].concat();
        self.raw().set_options_cf(self.tier(tier), &options).attempting("change the compaction options of a tier")
    }

    /// The size of a tier's base level by its profile.
    pub(crate) fn usual_base_bytes(&self, tier: usize) -> u64 {
        self.shape(tier).base_level_bytes
    }
}
