//! One block cache for the fastest tier, and one for all slower tiers.
//!
//! In a common cache, the fastest tier's many reads would evict the indexes and filters of the others. A cold read would then
//! take up to three I/Os of its slow device.

use rocksdb::Cache;

pub(crate) struct BlockCaches([Cache; 2]);

impl BlockCaches {
    /// For tiers with these shares in bytes, fastest first.
    pub(super) fn new(mut shares: impl Iterator<Item = u64>) -> Self {
        let (fastest, slower) = (shares.next().unwrap_or(0), shares.sum::<u64>());
        // The initial capacity bounds a cache's table, so each starts with the most that it may get.
        let caches = Self([(); 2].map(|()| Cache::new_hyper_clock_cache(saturated(fastest + slower), 0)));
        caches.set_capacities([fastest, slower]);
        caches
    }

    pub(super) fn of_tier(&self, tier: usize) -> &Cache {
        &self.0[usize::from(tier > 0)]
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.0.iter().map(|cache| cache.get_usage() as u64).sum()
    }

    /// The pinned bytes of the slower tiers, if they exceed `limit`. Counting them visits every entry.
    pub(super) fn pinned_beyond(&self, limit: u64) -> Option<u64> {
        let cache = &self.0[1];
        (cache.get_usage() as u64 > limit).then(|| cache.get_pinned_usage() as u64).filter(|pinned| *pinned > limit)
    }

    /// In bytes: of the fastest tier, and of the others.
    pub(crate) fn capacities(&self) -> [u64; 2] {
        self.0.each_ref().map(|cache| cache.get_capacity() as u64)
    }

    pub(crate) fn set_capacities(&self, capacities: [u64; 2]) {
        for (cache, bytes) in self.0.iter().zip(capacities) {
            // A clone is a handle of the same cache.
            cache.clone().set_capacity(saturated(bytes));
        }
    }
}

fn saturated(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
