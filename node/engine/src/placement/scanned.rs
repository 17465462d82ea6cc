//! Counts the keys of a scan in groups. Each count misses the CPU's cache, and the misses of a group overlap.

use std::ops::Range;

use super::{Placement, hash};

const GROUP: usize = 32;

/// Keeps scanned records in their tiers, but promotes nothing: a scan reads every tier anyway. Counts its last group when dropped.
pub(crate) struct ScannedKeys<'a> {
    placement: &'a Placement,
    keys: Vec<u8>,
    pending: Vec<Pending>,
}

struct Pending {
    tier: usize,
    hash: u64,
    key: Range<usize>,
}

impl<'a> ScannedKeys<'a> {
    pub(crate) const fn new(placement: &'a Placement) -> Self {
        Self { placement, keys: Vec::new(), pending: Vec::new() }
    }

    pub(crate) fn push(&mut self, key: &[u8], tier: usize) {
        if tier >= self.placement.filters.len() {
            return;
        }
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.pending.push(Pending { tier, hash: hash(key), key: start..self.keys.len() });
        if self.pending.len() == GROUP {
            self.count();
        }
    }

    fn count(&mut self) {
        let filters = &self.placement.filters;
        for pending in &self.pending {
            filters[pending.tier].sketch.prefetch(pending.hash);
        }
        for Pending { tier, hash, key } in self.pending.drain(..) {
            self.placement.incremented(tier, &self.keys[key], filters[tier].sketch.increment(hash));
        }
        self.keys.clear();
    }
}

impl Drop for ScannedKeys<'_> {
    fn drop(&mut self) {
        self.count();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_key_counts_once_and_only_in_its_tier() {
        let placement = Placement::new(&[1 << 30, 1 << 30], 64 << 20, Duration::ZERO);
        let keys: Vec<_> = (0..=2 * GROUP).map(usize::to_be_bytes).collect();
        let mut scanned = ScannedKeys::new(&placement);
        for key in &keys {
            scanned.push(key, 0);
            scanned.push(key, 1);
        }
        drop(scanned);
        assert!(keys.iter().all(|key| placement.count(0, key) == 1));
    }
}
