//! The state that an edge's reads, writes and feed share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_proto::v1::EdgeHotKey;

use crate::cache::Cache;
use crate::clock::age_ms;
use crate::hot_keys::HotKeys;
use crate::{Clock, Upstream};

/// A cache of the Active layer.
pub struct Edge {
    pub(crate) upstream: Upstream,
    pub(crate) clock: Clock,
    pub(crate) cache: Mutex<Cache>,
    pub(crate) hot_keys: Mutex<HotKeys>,
    pub(crate) counters: Counters,
    /// The keys that are loading in the background.
    pub(crate) loads: Mutex<BTreeSet<Bytes>>,
}

/// The counters of an edge since its start, and the state of its cache.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Statistics {
    /// Keys served from the cache.
    pub hits: u64,
    /// Keys of stale reads that the Active layer served.
    pub misses: u64,
    /// Keys of linearizable reads.
    pub bypassed: u64,
    /// Keys of stale reads that neither the cache nor the Active layer served.
    pub refused: u64,
    /// Keys loaded by [`Edge::preload`].
    pub preloaded: u64,
    /// Changes received from the feed.
    pub changes: u64,
    /// Times that the feed could not resume, and the cache was emptied.
    pub resyncs: u64,
    /// Entries evicted for lack of room.
    pub evictions: u64,
    /// Entries, including those of missing keys.
    pub keys: u64,
    /// The memory of the entries.
    pub bytes: u64,
    /// The limit of `bytes`.
    pub capacity: u64,
    /// An upper bound on the lag of the feed. `None` until it has started.
    pub staleness_ms: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) hits: Counter,
    pub(crate) misses: Counter,
    pub(crate) bypassed: Counter,
    pub(crate) refused: Counter,
    pub(crate) preloaded: Counter,
    pub(crate) changes: Counter,
    pub(crate) resyncs: Counter,
}

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The keys that a write may have changed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Invalidation {
    /// These keys.
    Keys(Vec<Bytes>),
    /// The keys from the first up to the second, which is exclusive. An empty end is unbounded.
    Range(Bytes, Bytes),
}

impl Edge {
    /// An edge with an empty cache of `capacity` bytes. Run [`follow`](Self::follow) to keep it fresh.
    #[must_use]
    pub fn new(upstream: Upstream, capacity: usize, clock: Clock) -> Self {
        let cache = Mutex::new(Cache::new(capacity));
        Self {
            upstream,
            clock,
            cache,
            hot_keys: Mutex::default(),
            counters: Counters::default(),
            loads: Mutex::default(),
        }
    }

    /// The connections for requests that the cache does not serve.
    #[must_use]
    pub const fn upstream(&self) -> &Upstream {
        &self.upstream
    }

    /// The time on its clock.
    #[doc(hidden)]
    #[must_use]
    pub fn now(&self) -> Duration {
        (self.clock)()
    }

    /// Call it before acknowledging a forwarded write, so that the writer reads its own write without waiting for the feed.
    pub fn invalidate(&self, written: &Invalidation) {
        match written {
            Invalidation::Keys(keys) => keys.iter().for_each(|key| self.cache.lock().remove(key)),
            Invalidation::Range(start, end) => self.cache.lock().remove_range(start, end),
        }
    }

    /// The keys with the most stale reads in the last 10 to 20 s, hottest first.
    #[must_use]
    pub fn hot_keys(&self, limit: usize) -> Vec<EdgeHotKey> {
        self.hot_keys.lock().hottest(limit, (self.clock)())
    }

    /// The current statistics.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let (cache, counters) = (self.cache.lock(), &self.counters);
        Statistics {
            hits: counters.hits.get(),
            misses: counters.misses.get(),
            bypassed: counters.bypassed.get(),
            refused: counters.refused.get(),
            preloaded: counters.preloaded.get(),
            changes: counters.changes.get(),
            resyncs: counters.resyncs.get(),
            evictions: cache.evictions,
            keys: cache.len() as u64,
            bytes: cache.bytes as u64,
            capacity: cache.capacity as u64,
            staleness_ms: cache.complete_through.map(|time| age_ms(time, (self.clock)())),
        }
    }
}
