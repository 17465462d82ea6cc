//! Read counts of all keys, from which the store's owner chooses keys to delete when it is nearly full (*key eviction*).
//!
//! The tiers' filters cannot serve for that: the slowest tier has none, and their counts cover only as many reads as a faster tier
//! holds. These counts age only when the owner says so. A key counts once in a *period*, so a burst of accesses is one read.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;

use super::sketch::{MAX_COUNT, Sketch};
use super::{HotKeys, hash};
use crate::format::attributes::RecordType;
use crate::spread::SpreadCounter;

/// The sketch takes this part of the memory.
const MEMORY_SHARE: u64 = 32;
/// The keys that wait for [`ReadCounts::take_recent`] take at most so many bytes, and a quarter of the sketch's.
const RECENT_BYTES: u64 = 8 << 20;
/// If a period has more distinct keys than this, some count twice.
const PERIOD_SLOTS: usize = 1 << 16;

/// A key's count, as another store takes it over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadCount {
    /// The same in every store.
    pub key_hash: u64,
    /// The periods in which the key was read, up to [`ReadCounts::MAX`].
    pub reads: u8,
}

/// Takes no memory and counts nothing until it is [enabled](Self::set_enabled).
pub struct ReadCounts {
    is_enabled: AtomicBool,
    sketch_bytes: u64,
    tables: OnceLock<Tables>,
    period: AtomicU32,
    halvings: AtomicU64,
    recent: HotKeys,
    written: SpreadCounter,
}

struct Tables {
    sketch: Sketch,
    /// The fingerprints of the keys that were counted last, each mixed with its period.
    counted: Box<[AtomicU32]>,
}

impl ReadCounts {
    /// The highest count.
    pub const MAX: u8 = MAX_COUNT;

    pub(super) fn new(memory_bytes: u64) -> Self {
        let sketch_bytes = memory_bytes / MEMORY_SHARE;
        Self {
            is_enabled: AtomicBool::new(false),
            sketch_bytes,
            tables: OnceLock::new(),
            period: AtomicU32::new(0),
            halvings: AtomicU64::new(0),
            recent: HotKeys::new(RECENT_BYTES.min(sketch_bytes / 4) as usize),
            written: SpreadCounter::default(),
        }
    }

    /// Starts or stops counting. The first start allocates the sketch.
    pub fn set_enabled(&self, is_enabled: bool) {
        if is_enabled {
            self.tables.get_or_init(|| Tables {
                sketch: Sketch::new(self.sketch_bytes),
                counted: (0..PERIOD_SLOTS).map(|_| AtomicU32::new(0)).collect(),
            });
        }
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Counts a client's read. A collection is counted by its head, so its elements are not.
    pub fn record(&self, key: &[u8], record_type: RecordType) {
        if !self.is_enabled.load(Ordering::Relaxed) || record_type == RecordType::Element {
            return;
        }
        let (Some(tables), hash) = (self.tables.get(), hash(key)) else { return };
        let slot = &tables.counted[hash as usize % PERIOD_SLOTS];
        let fingerprint = (hash >> 32) as u32 ^ self.period.load(Ordering::Relaxed);
        // A hot key costs one load, and leaves its cache line shared.
        if slot.load(Ordering::Relaxed) != fingerprint {
            slot.store(fingerprint, Ordering::Relaxed);
            tables.sketch.increment(hash);
            self.recent.record(0, key);
        }
    }

    pub(crate) fn record_write(&self, bytes: usize) {
        if self.is_enabled.load(Ordering::Relaxed) {
            self.written.add(bytes as u64);
        }
    }

    /// The bytes of the keys and values that were written while this was enabled.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written.sum()
    }

    pub(crate) fn get(&self, key: &[u8]) -> u8 {
        self.tables.get().map_or(0, |tables| tables.sketch.count(hash(key)))
    }

    /// Lets every key count again.
    pub fn start_period(&self) {
        self.period.fetch_add(1, Ordering::Relaxed);
    }

    /// The keys that were counted since the last call, in key order. Those beyond a bound are left out.
    pub fn take_recent(&self) -> Vec<(Bytes, ReadCount)> {
        let with_count = |(key, _): (Bytes, usize)| {
            let count = ReadCount { key_hash: hash(&key), reads: self.get(&key) };
            (key, count)
        };
        self.recent.take().0.into_iter().map(with_count).collect()
    }

    /// Raises a key's count to that in another store.
    pub fn adopt(&self, count: ReadCount) {
        if let Some(tables) = self.tables.get() {
            tables.sketch.raise_to(count.key_hash, count.reads);
        }
    }

    /// How often the counts have halved.
    pub fn halvings(&self) -> u64 {
        self.halvings.load(Ordering::Relaxed)
    }

    /// Catches up with a number of halvings. It halves at most once, because a store that is further behind has just started.
    pub fn age_to(&self, halvings: u64) {
        if self.halvings.fetch_max(halvings, Ordering::Relaxed) < halvings
            && let Some(tables) = self.tables.get()
        {
            tables.sketch.halve();
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.tables.get().map_or(0, |tables| tables.sketch.words() * 8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enabled() -> ReadCounts {
        let counts = ReadCounts::new(8 << 20);
        counts.set_enabled(true);
        counts
    }

    #[test]
    fn a_key_counts_once_in_a_period_and_an_element_never() {
        let counts = enabled();
        for _ in 0..3 {
            (0..10).for_each(|_| counts.record(b"key", RecordType::Plain));
            counts.record(b"element", RecordType::Element);
            counts.start_period();
        }
        counts.set_enabled(false);
        counts.record(b"key", RecordType::Plain);
        assert_eq!([counts.get(b"key"), counts.get(b"element")], [3, 0]);
    }

    #[test]
    fn another_store_takes_over_recent_counts_and_halves_them_once() {
        let (leader, follower) = (enabled(), enabled());
        assert!(leader.take_recent().is_empty());
        for _ in 0..4 {
            leader.record(b"key", RecordType::Collection);
            leader.start_period();
        }
        leader.take_recent().into_iter().for_each(|(_, count)| follower.adopt(count));
        assert_eq!(follower.get(b"key"), 4);
        [7, 7, 6].into_iter().for_each(|halvings| follower.age_to(halvings));
        assert_eq!((follower.get(b"key"), follower.halvings()), (2, 7));
    }
}
