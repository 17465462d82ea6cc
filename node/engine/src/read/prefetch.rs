//! Prefetches records into the row cache, and counts how many get used.
//!
//! The engine's own [`Prefetcher`] sees the reads of slower tiers, and also row cache hits while it is active. A thread carries out
//! its choices. A node, which knows its connections, requests further keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::Reader;
use super::scan::Reach;
use crate::batch::check_key;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::heat::{PrefetchChoice, PrefetchStatistics, Prefetcher, Usefulness};
use crate::range::KeyRange;
use crate::storage::probe::Probe;

/// Choices that may wait; more are dropped, readers are ahead of them anyway.
const QUEUE: usize = 64;
/// Keys that differ in their last bytes only belong to one stream of reads.
const STREAM_SUFFIX: usize = 4;
/// So long after the last fetch hits are still watched.
const WATCH_HITS: Duration = Duration::from_secs(30);
/// The requested prefetches that the used share covers. Unused ones expire together after a pause, and must not fill the window.
const REQUESTED_WINDOW: usize = 16 << 10;

/// The prefetcher of a store and its queue.
pub(crate) struct Prefetch {
    prefetcher: Mutex<Prefetcher>,
    /// Separate, so that wasteful runs do not pause requested prefetches.
    requested: Mutex<Usefulness>,
    queue: Sender<PrefetchChoice>,
    chosen: Receiver<PrefetchChoice>,
    watching_hits: AtomicBool,
}

impl Default for Prefetch {
    fn default() -> Self {
        let (queue, chosen) = bounded(QUEUE);
        Self {
            prefetcher: Mutex::new(Prefetcher::new()),
            requested: Mutex::new(Usefulness::new(REQUESTED_WINDOW)),
            queue,
            chosen,
            watching_hits: AtomicBool::new(false),
        }
    }
}

impl Prefetch {
    pub(crate) fn statistics(&self) -> PrefetchStatistics {
        let own = self.prefetcher.lock().statistics();
        let requested = self.requested.lock().statistics();
        PrefetchStatistics {
            prefetched_bytes: own.prefetched_bytes + requested.prefetched_bytes,
            used_bytes: own.used_bytes + requested.used_bytes,
            useful_share: own.useful_share.into_iter().chain(requested.useful_share).reduce(f64::min),
            enabled: own.enabled && requested.enabled,
        }
    }

    /// A slower tier answered this read.
    pub(crate) fn read_below(&self, key: &[u8], now: Duration) {
        // A reader never waits here: a read that is not watched is not missed.
        if let Some(mut prefetcher) = self.prefetcher.try_lock() {
            let stream = xxh3_64(&key[..key.len().saturating_sub(STREAM_SUFFIX)]);
            let choice = prefetcher.observe(stream, key, now);
            if choice != PrefetchChoice::Nothing {
                // Full: the reader is ahead already.
                let _ = self.queue.try_send(choice);
            }
        }
    }

    /// The row cache answered this read.
    pub(crate) fn read_cached(&self, key: &[u8], is_prefetched: bool, now: impl Fn() -> Duration) {
        if is_prefetched {
            self.requested.lock().read(key, now());
        }
        if self.watching_hits.load(Ordering::Relaxed) {
            self.read_below(key, now());
        }
    }
}

/// Runs until the store closes.
pub(crate) fn run_prefetch(reader: &Reader) {
    let clock = &*reader.storage.environment.clock;
    let mut last = None;
    while !reader.storage.is_closing() {
        match reader.prefetch.chosen.recv_timeout(Duration::from_millis(50)) {
            Ok(choice) => {
                last = Some(clock.monotonic());
                reader.prefetch.watching_hits.store(true, Ordering::Relaxed);
                if let Err(error) = reader.fetch(&choice) {
                    tracing::debug!(%error, "could not fetch ahead");
                }
            }
            Err(_) => {
                if last.is_some_and(|at| clock.monotonic().saturating_sub(at) > WATCH_HITS) {
                    reader.prefetch.watching_hits.store(false, Ordering::Relaxed);
                }
            }
        }
    }
}

impl Reader {
    pub(crate) fn prefetch_requested(&self, key: &[u8], reach: usize) -> Result<Probe<()>> {
        check_key(key)?;
        let (clock, stripes) = (&self.storage.environment.clock, &self.locks.stripes);
        if self.row_cache.holds(key) || !self.prefetch.requested.lock().enabled(clock.monotonic()) {
            return Ok(Probe::Ready(()));
        }
        let before = self.row_cache.before_read(stripes, key);
        Ok(self.find_within(key, false, reach)?.map(|found| {
            let Some(found) = found.filter(|found| found.tier > 0 && found.kind != RecordKind::Tombstone) else {
                return;
            };
            let (tier, bytes) = (found.tier, u32::try_from(found.value.len()).unwrap_or(u32::MAX));
            // Locked first, so that the row is counted before a reader can use it.
            let mut usefulness = self.prefetch.requested.lock();
            if self.row_cache.insert_unchanged(stripes, before, key, &found.into_record(), tier, true) {
                usefulness.prefetched(key, bytes.max(1), clock.monotonic());
            }
        }))
    }

    pub(crate) fn fetch(&self, choice: &PrefetchChoice) -> Result<()> {
        match choice {
            PrefetchChoice::Nothing => Ok(()),
            PrefetchChoice::Key(key) => self.fetch_key(key),
            PrefetchChoice::Following { after, count, skip } => {
                let range = KeyRange::all().from_key(KeyRange::single(after).end().unwrap_or_default());
                let following: Vec<Vec<u8>> = {
                    let snapshot = self.snapshot()?;
                    let mut merge = snapshot.merge(&range, false, Reach::Few);
                    let mut following = Vec::new();
                    while following.len() < (*skip + *count) as usize {
                        let Some(next) = merge.next(false).map_err(|e| self.storage.merge_error(e))? else { break };
                        if next.kind != RecordKind::Tombstone {
                            following.push(keys::decode(&next.data_key).unwrap_or_default().to_vec());
                        }
                    }
                    following
                };
                // `row170` follows `row17` in key order, but not in its run.
                following
                    .iter()
                    .skip(*skip as usize)
                    .filter(|key| key.len() == after.len())
                    .try_for_each(|key| self.fetch_key(key))
            }
        }
    }

    fn fetch_key(&self, key: &[u8]) -> Result<()> {
        if key.is_empty() || self.row_cache.holds(key) {
            return Ok(());
        }
        let before = self.row_cache.before_read(&self.locks.stripes, key);
        let Some(found) = self.find(key)?.filter(|f| f.kind != RecordKind::Tombstone) else {
            return Ok(());
        };
        let bytes = found.value.len();
        // Counted only where it can be used.
        let tier = found.tier;
        if self.row_cache.insert_unchanged(&self.locks.stripes, before, key, &found.into_record(), tier, true) {
            let now = self.storage.environment.clock.monotonic();
            self.prefetch.prefetcher.lock().prefetched(key, bytes, now);
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::stripes::Stripes;
    use crate::{Cancel, Durability, Engine, EngineOptions, Environment, KeyRange, Medium, MoveRequest, TierSpec};

    fn open(folder: &std::path::Path, row_cache_bytes: u64) -> Engine {
        let mut tier = TierSpec::new("hot", 0, Medium::Nvme, folder.join("hot"), 1 << 30);
        tier.settings.reserve_bytes = 1 << 20;
        let mut options = EngineOptions::new(vec![tier], 64 << 20);
        options.background_moves = false;
        options.row_cache_bytes = Some(row_cache_bytes);
        Engine::open(options, Environment::system(7)).unwrap()
    }

    #[test]
    fn a_requested_prefetch_is_used_once_and_its_read_is_cold() {
        let folder = tempfile::tempdir().unwrap();
        let tiers = [("hot", 0), ("cold", 1)].map(|(name, rank)| {
            let mut tier = TierSpec::new(name, rank, Medium::Nvme, folder.path().join(name), 1 << 30);
            tier.settings.reserve_bytes = 1 << 20;
            tier
        });
        let mut options = EngineOptions::new(tiers.into(), 64 << 20);
        options.background_moves = false;
        let engine = Engine::open(options, Environment::system(7)).unwrap();
        engine.put(b"prefetched", b"value", Durability::Wal).unwrap();
        engine.put(b"slow", b"value", Durability::Wal).unwrap();
        let (range, to, cancel) = (KeyRange::all(), "cold".to_owned(), &Cancel::default());
        engine.move_range(&MoveRequest { range, to, bytes_per_second: None, cancel, progress: &|_| {} }).unwrap();
        engine.put(b"fast", b"value", Durability::Wal).unwrap();
        for key in ["prefetched", "prefetched", "fast", "missing"] {
            engine.prefetch(key.as_bytes(), 2).unwrap();
        }
        let is_cold = |key: &str| engine.get(key.as_bytes()).unwrap().unwrap().value.is_cold();
        assert_eq!(
            ["prefetched", "prefetched", "slow", "slow", "fast"].map(is_cold),
            [true, false, true, false, false]
        );
        let stats = engine.stats();
        assert_eq!((stats.prefetched_bytes, stats.prefetch_used_bytes), (5, 5));
    }

    #[test]
    fn what_could_not_be_cached_is_not_counted_as_fetched() {
        let folder = tempfile::tempdir().unwrap();
        let engine = open(folder.path(), 1 << 20);
        engine.put(b"k", b"value", Durability::Wal).unwrap();
        let writer = engine.locks().stripes.write_one(Stripes::of(b"k"));
        engine.reader().fetch_key(b"k").unwrap();
        assert!(!engine.reader().row_cache.holds(b"k"));
        assert_eq!(engine.reader().prefetch.statistics().prefetched_bytes, 0);
        drop(writer);
        engine.reader().fetch_key(b"k").unwrap();
        assert!(engine.reader().row_cache.holds(b"k"));
        assert!(engine.reader().prefetch.statistics().prefetched_bytes > 0);
    }

    #[test]
    fn a_full_cache_takes_what_is_fetched_without_a_miss_before() {
        let folder = tempfile::tempdir().unwrap();
        let engine = open(folder.path(), 64 << 10);
        for i in 0..400_u32 {
            engine.put(&i.to_be_bytes(), &[1; 1000], Durability::Wal).unwrap();
        }
        // Read twice each: the second miss is what a full cache asks for.
        for i in (0..300_u32).flat_map(|i| [i, i]) {
            engine.get(&i.to_be_bytes()).unwrap();
        }
        let used = engine.reader().row_cache.used_bytes() as f64;
        assert!(used > 0.9 * engine.reader().row_cache.capacity_bytes() as f64, "the cache is not full: {used} bytes");
        let held = (300..400_u32).filter(|i| {
            engine.reader().fetch_key(&i.to_be_bytes()).unwrap();
            engine.reader().row_cache.holds(&i.to_be_bytes())
        });
        let held = held.count();
        assert!(held > 50, "{held} of 100 fetched rows were taken");
    }
}
