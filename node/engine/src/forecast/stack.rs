//! Reuse distances of a sample of the keys, in constant memory: fixed-size SHARDS (Waldspurger et al., FAST 2015).
//!
//! A key is sampled if its hash is under a threshold, so the sample sees every read of its keys. A read's reuse distance is the
//! size of the smallest LRU cache that would have served it.

use std::cmp::Reverse;
use std::collections::HashMap;

/// Samples one key in eight. The threshold falls when the sample outgrows [`KEYS`].
pub(super) const INITIAL_THRESHOLD: u64 = u64::MAX / 8;
/// The keys that a compaction keeps.
const KEYS: usize = 8192;
/// Each read takes a slot, and the stack is compacted when none is left.
const SLOTS: usize = KEYS * 7 / 4;
const BLOCK: usize = 128;

/// An LRU stack of the sampled keys. Distances are in bytes, scaled to all keys.
pub(super) struct SampledStack {
    threshold: u64,
    /// The slot of each hash's latest read.
    slots: HashMap<u64, usize>,
    /// Record sizes in the order of their reads; 0 where the key was read again.
    sizes: Vec<u32>,
    block_sums: [u64; SLOTS / BLOCK],
}

impl SampledStack {
    pub(super) fn new() -> Self {
        Self { threshold: INITIAL_THRESHOLD, slots: HashMap::new(), sizes: Vec::new(), block_sums: [0; SLOTS / BLOCK] }
    }

    pub(super) const fn threshold(&self) -> u64 {
        self.threshold
    }

    /// The number of keys that one sampled key stands for.
    pub(super) fn weight(&self) -> f64 {
        u64::MAX as f64 / self.threshold as f64
    }

    /// The largest distance that the stack can report.
    pub(super) fn depth(&self) -> f64 {
        self.block_sums.iter().sum::<u64>() as f64 * self.weight()
    }

    /// Moves a key to the top, and returns its distance if it was in the stack. Keys deeper than `horizon` may be dropped.
    pub(super) fn read(&mut self, hash: u64, bytes: u32, horizon: f64) -> Option<f64> {
        let distance = self.slots.get(&hash).copied().map(|slot| {
            let block = slot / BLOCK;
            self.block_sums[block] -= u64::from(std::mem::take(&mut self.sizes[slot]));
            let in_block: u64 = self.sizes[slot..].iter().take(BLOCK - slot % BLOCK).copied().map(u64::from).sum();
            (in_block + self.block_sums[block + 1..].iter().sum::<u64>()) as f64 * self.weight() + f64::from(bytes)
        });
        self.push(hash, bytes);
        if self.sizes.len() == SLOTS {
            self.compact(horizon);
        }
        distance
    }

    fn push(&mut self, hash: u64, bytes: u32) {
        self.slots.insert(hash, self.sizes.len());
        self.block_sums[self.sizes.len() / BLOCK] += u64::from(bytes);
        self.sizes.push(bytes);
    }

    fn compact(&mut self, horizon: f64) {
        let mut keys: Vec<(u64, usize)> = self.slots.drain().collect();
        keys.sort_unstable_by_key(|(_, slot)| Reverse(*slot));
        let sizes = std::mem::replace(&mut self.sizes, Vec::with_capacity(SLOTS));
        self.block_sums.fill(0);
        let mut depth = 0.0;
        keys.retain(|(_, slot)| {
            let is_within = depth < horizon;
            depth += f64::from(sizes[*slot]) * self.weight();
            is_within
        });
        // The tier has shrunk or its records have grown. A denser sample lacks the history of its new keys, so it starts empty.
        if depth > horizon && keys.len() < KEYS / 8 && self.threshold < INITIAL_THRESHOLD {
            self.threshold = INITIAL_THRESHOLD;
            return;
        }
        while keys.len() > KEYS {
            self.threshold -= self.threshold / 8;
            keys.retain(|(hash, _)| *hash < self.threshold);
        }
        keys.into_iter().rev().for_each(|(hash, slot)| self.push(hash, sizes[slot]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_counts_each_key_in_between_once() {
        let mut stack = SampledStack::new();
        assert_eq!(stack.read(1, 10, f64::INFINITY), None);
        (0..3 * SLOTS as u64).for_each(|read| _ = stack.read(2 + read % 300, 100, f64::INFINITY));
        assert_eq!(stack.read(1, 10, f64::INFINITY), Some(300.0 * 100.0 * 8.0 + 10.0));
    }

    #[test]
    fn the_sampling_rate_follows_the_horizon_under_endless_new_keys() {
        let mut stack = SampledStack::new();
        let mut hashes = (0..u64::MAX).map(|key| key.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut weight_at = |horizon| {
            for hash in hashes.by_ref().take(2_000_000) {
                if hash < stack.threshold() {
                    stack.read(hash, 1, horizon);
                }
            }
            assert!(stack.slots.capacity() <= SLOTS);
            stack.weight()
        };
        assert!((30.0..40.0).contains(&weight_at(32.0 * KEYS as f64)));
        assert_eq!(weight_at(KEYS as f64), 8.0);
    }
}
