//! A count-min sketch that every reader updates without a lock.
//!
//! A key's four 4-bit counters lie in one 64-bit word, so a read costs one cache line. Updates are conservative: only the
//! smallest counters grow. Two threads that update one word at once may lose an increment, which an estimate can afford.

use std::sync::atomic::{AtomicU64, Ordering};

/// The highest count.
pub(crate) const MAX_COUNT: u8 = 15;
const LOW_THREE_BITS: u64 = 0x7777_7777_7777_7777;
/// Words that are read to estimate the collision noise.
const PROBES: u64 = 512;

/// Read counts by key hash.
pub(super) struct Sketch(Box<[AtomicU64]>);

/// The bit offsets of a hash's counters: one of four in each quarter of the word.
fn offsets(hash: u64) -> [u32; 4] {
    std::array::from_fn(|row| row as u32 * 16 + ((hash >> (2 * row)) & 3) as u32 * 4)
}

fn smallest(word: u64, hash: u64) -> u8 {
    offsets(hash).into_iter().map(|offset| ((word >> offset) & 0xf) as u8).min().unwrap_or(0)
}

/// The word with each of the hash's counters at `count` or more.
fn raised(word: u64, hash: u64, count: u8) -> u64 {
    offsets(hash)
        .into_iter()
        .fold(word, |word, offset| word + (u64::from(count).saturating_sub((word >> offset) & 0xf) << offset))
}

impl Sketch {
    pub(super) fn new(memory_bytes: u64) -> Self {
        Self((0..(memory_bytes / 8).max(PROBES)).map(|_| AtomicU64::new(0)).collect())
    }

    fn word(&self, hash: u64) -> &AtomicU64 {
        &self.0[((u128::from(hash) * self.0.len() as u128) >> 64) as usize]
    }

    /// Loads a hash's counters into the CPU's cache.
    pub(super) fn prefetch(&self, hash: u64) {
        std::hint::black_box(self.word(hash).load(Ordering::Relaxed));
    }

    /// Counts a read. Returns the count before it.
    pub(super) fn increment(&self, hash: u64) -> u8 {
        let slot = self.word(hash);
        let word = slot.load(Ordering::Relaxed);
        let before = smallest(word, hash);
        // The hottest keys write nothing, so their cache line stays shared between CPUs.
        if before < MAX_COUNT {
            slot.store(raised(word, hash, before + 1), Ordering::Relaxed);
        }
        before
    }

    /// Sets the count to at least `count`.
    pub(super) fn raise_to(&self, hash: u64, count: u8) {
        let slot = self.word(hash);
        slot.store(raised(slot.load(Ordering::Relaxed), hash, count.min(MAX_COUNT)), Ordering::Relaxed);
    }

    pub(super) fn count(&self, hash: u64) -> u8 {
        smallest(self.word(hash).load(Ordering::Relaxed), hash)
    }

    pub(super) fn halve(&self) {
        for slot in &self.0 {
            let word = slot.load(Ordering::Relaxed);
            if word != 0 {
                slot.store((word >> 1) & LOW_THREE_BITS, Ordering::Relaxed);
            }
        }
    }

    /// The mean count of a key that was never read: the error that collisions cause.
    pub(super) fn noise(&self) -> f64 {
        let probe = |number: u64| u64::from(self.count(xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())));
        (0..PROBES).map(probe).sum::<u64>() as f64 / PROBES as f64
    }

    pub(super) fn words(&self) -> u64 {
        self.0.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn a_count_grows_to_its_maximum_and_halves() {
        let (sketch, hash) = (Sketch::new(4096), xxh3_64(b"k"));
        let before: Vec<u8> = (0..17).map(|_| sketch.increment(hash)).collect();
        assert_eq!(before[..3], [0, 1, 2]);
        assert_eq!(before[15..], [MAX_COUNT, MAX_COUNT]);
        sketch.halve();
        assert_eq!(sketch.count(hash), 7);
        sketch.raise_to(hash, 3);
        assert_eq!(sketch.count(hash), 7);
        sketch.raise_to(hash, 200);
        assert_eq!(sketch.count(hash), MAX_COUNT);
    }

    #[test]
    fn two_keys_a_word_are_never_undercounted_and_cause_little_noise() {
        let sketch = Sketch::new(1 << 16);
        let hashes: Vec<u64> = (0..2 * sketch.words()).map(|key| xxh3_64(format!("key{key}").as_bytes())).collect();
        hashes.iter().for_each(|hash| _ = sketch.increment(*hash));
        assert!(hashes.iter().all(|hash| sketch.count(*hash) >= 1));
        assert!(sketch.noise() < 0.1, "{}", sketch.noise());
    }
}
