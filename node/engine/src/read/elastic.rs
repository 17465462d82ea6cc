//! Lets the owner of the process size the row cache.

use std::sync::{Arc, Weak};

use crate::row_cache::RowCache;

/// The row cache of a store that was opened with [`Tuning::is_elastic`](crate::Tuning::is_elastic). Its methods never wait for a
/// device, and it does not keep the store open. Internal to Thermocline.
#[doc(hidden)]
#[derive(Debug)]
pub struct ElasticCache(Weak<RowCache>);

impl ElasticCache {
    pub(crate) fn new(cache: &Arc<RowCache>) -> Self {
        Self(Arc::downgrade(cache))
    }

    /// The memory that the cache has allocated; `None` once the store is gone.
    #[must_use]
    pub fn used_bytes(&self) -> Option<u64> {
        Some(self.0.upgrade()?.used_bytes())
    }

    /// Sets the capacity, and frees the memory beyond it.
    pub fn resize(&self, bytes: u64) {
        if let Some(cache) = self.0.upgrade() {
            cache.set_capacity(bytes);
        }
    }
}
