//! The engine's threads: the flusher of buffered writes, the watch over space, readers of parts, the mover. They end
//! with the last handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::statistics::Ticker;

use super::Inner;
use crate::error::{EngineError, chain};
use crate::mover::{run_evictor, run_mover, run_promoter, run_reclaimer, run_sweep};
use crate::options::EngineOptions;
use crate::prefetch::run_prefetch;
use crate::read::part_readers::run_part_reader;
use crate::write::buffered::MAX_AGE;

/// Once so much was logged space is looked at before its time: a fast writer fills a small device within an interval.
const BYTES_PER_LOOK: u64 = 4 << 20;
/// How long a thread may sleep before it looks whether the store closes.
const GLANCE: Duration = Duration::from_millis(50);
/// How often the fastest tier is measured while writers are held to its room.
const BUSY_GLANCE: Duration = Duration::from_millis(10);

/// The running threads.
pub(super) struct Background {
    inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The last handle was told how closing ended: dropping it does not try again, or what it was told could be wrong.
    told: AtomicBool,
}

impl Background {
    pub(super) fn start(inner: &Arc<Inner>, options: &EngineOptions) -> Self {
        let interval = options.space_interval;
        let mut threads = vec![
            spawn("buffered-flush", inner, flush_buffered),
            spawn("space-watch", inner, move |inner| watch_space(inner, interval)),
        ];
        for _ in 0..inner.part_readers.threads() {
            threads.push(spawn("multi-get", inner, run_part_reader));
        }
        if options.background_moves {
            threads.push(spawn("prefetch", inner, run_prefetch));
            threads.push(spawn("mover", inner, run_mover));
            threads.push(spawn("sweep", inner, run_sweep));
            threads.push(spawn("reclaimer", inner, run_reclaimer));
            for tier in 0..inner.tiers.len() - 1 {
                threads.push(spawn(&format!("evictor-{tier}"), inner, move |inner| run_evictor(inner, tier)));
            }
            if inner.tiers.len() > 1 {
                threads.push(spawn("promoter", inner, run_promoter));
            }
        }
        Self {
            inner: Arc::clone(inner),
            threads: Mutex::new(threads.into_iter().flatten().collect()),
            told: AtomicBool::new(false),
        }
    }

    /// Stops, and tells how that ended. `last`: the caller holds the last handle.
    pub(super) fn close(&self, last: bool) -> crate::Result<()> {
        let stopped = self.stop();
        self.told.store(last && stopped.is_err(), Ordering::SeqCst);
        stopped
    }

    /// Ends the threads and writes what is only in memory: as much of it as can be, whatever fails.
    fn stop(&self) -> crate::Result<()> {
        self.inner.closing.store(true, Ordering::SeqCst);
        // The threads may wait for a compaction of a large range.
        self.inner.database.raw().disable_manual_compaction();
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("a background thread of the engine panicked");
            }
        }
        let flushed = self.inner.buffered.flush(&self.inner.database).map_err(|source| EngineError::BufferLost {
            entries: self.inner.buffered.pending(),
            source: Box::new(source),
        });
        let stored = self.inner.heat.store();
        let synced = match flushed {
            Ok(()) => self.inner.sync().map(|_| ()),
            Err(_) => self.inner.database.sync_wal(),
        };
        flushed.and(stored).and(synced)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if self.told.load(Ordering::SeqCst) {
            return;
        }
        if let Err(error) = self.stop() {
            let error = chain(&error);
            tracing::error!(error, "the store did not close cleanly; writes acknowledged as buffered may be lost");
        }
    }
}

fn spawn(name: &str, inner: &Arc<Inner>, body: impl FnOnce(&Inner) + Send + 'static) -> Option<JoinHandle<()>> {
    let inner = Arc::clone(inner);
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || body(&inner));
    spawned.inspect_err(|error| tracing::error!(name, %error, "a background thread could not be started")).ok()
}

fn flush_buffered(inner: &Inner) {
    while !inner.is_closing() {
        if !inner.buffered.wait(GLANCE) {
            continue;
        }
        inner.environment.clock.sleep(MAX_AGE);
        if let Err(error) = inner.buffered.flush(&inner.database) {
            tracing::warn!(error = %chain(&error), "cannot flush buffered writes; they stay queued");
            inner.environment.clock.sleep(GLANCE);
        }
    }
}

fn watch_space(inner: &Inner, interval: Duration) {
    let (mut slept, mut looked_at) = (interval, 0);
    while !inner.is_closing() {
        inner.database.watch_damage();
        // Here, since it always runs: the rings of samples are bounded, and a round of moves may take hours.
        inner.heat.absorb();
        (0..inner.tiers.len()).for_each(|tier| _ = inner.database.release_replaced_files(tier));
        // An eviction frees space in steps, and a store with one tier has no evictor.
        inner.refresh_backpressure();
        let logged = inner.database.options().get_ticker_count(Ticker::WalFileBytes);
        if logged.saturating_sub(looked_at) >= BYTES_PER_LOOK && inner.space.refusing().is_none() {
            looked_at = logged;
            // Nothing is resumed here: space that comes back is for the next interval.
            inner.space.refresh();
        }
        if slept < interval {
            let nap = if inner.backpressure.is_limiting() { BUSY_GLANCE } else { GLANCE }.min(interval);
            inner.environment.clock.sleep(nap);
            slept += nap;
            continue;
        }
        slept = Duration::ZERO;
        inner.refresh_space();
        inner.fit_caches();
    }
}

impl Inner {
    /// Asks the devices for their space; resumes RocksDB when it came back.
    pub(crate) fn refresh_space(&self) {
        let returned = self.space.refresh();
        let stopped = self.database.events.out_of_space.swap(0, Ordering::SeqCst) > 0;
        if (returned || stopped) && self.space.refusing().is_none() {
            match self.database.raw().resume() {
                Ok(()) => tracing::info!("free space is available again; writes resume"),
                Err(error) => {
                    self.database.events.out_of_space.fetch_add(1, Ordering::SeqCst);
                    tracing::warn!(%error, "free space is available again, but RocksDB has not resumed writes yet");
                }
            }
        }
    }
}
