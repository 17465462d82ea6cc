//! The engine's threads: the flusher of buffered writes, the watch over space, readers of parts, the mover. They end
//! with the last handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::statistics::Ticker;

use super::Components;
use crate::error::{EngineError, chain};
use crate::mover::{run_enforcer, run_evictor, run_merger, run_mover, run_promoter, run_reclaimer, run_sweep};
use crate::options::EngineOptions;
use crate::read::held::run_spiller;
use crate::read::part_readers::run_part_reader;
use crate::read::prefetch::run_prefetch;
use crate::rocks::perf;
use crate::storage::Storage;
use crate::storage::buffered::MAX_AGE;

/// Once so much was logged space is looked at before its time: a fast writer fills a small device within an interval.
const BYTES_PER_LOOK: u64 = 4 << 20;
/// How long a thread may sleep before it looks whether the store closes.
const GLANCE: Duration = Duration::from_millis(50);
/// How often the fastest tier is measured while writers are held to its room.
const BUSY_GLANCE: Duration = Duration::from_millis(10);

/// The running threads.
pub(super) struct Background {
    components: Arc<Components>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The last handle was told how closing ended: dropping it does not try again, or what it was told could be wrong.
    told: AtomicBool,
}

impl Background {
    pub(super) fn start(components: &Arc<Components>, options: &EngineOptions) -> Self {
        let interval = options.space_interval;
        let mut threads = vec![
            spawn("buffered-flush", &components.storage, flush_buffered),
            spawn("space-watch", components, move |components| watch_space(components, interval)),
        ];
        for _ in 0..components.reader.part_readers.threads() {
            threads.push(spawn("multi-get", &components.reader, run_part_reader));
        }
        if options.background_moves {
            threads.push(spawn("prefetch", &components.reader, run_prefetch));
            threads.push(spawn("mover", &components.mover, run_mover));
            threads.push(spawn("sweep", &components.mover, run_sweep));
            threads.push(spawn("reclaimer", &components.mover, run_reclaimer));
            for tier in 0..components.storage.tiers.len() - 1 {
                threads
                    .push(spawn(&format!("evictor-{tier}"), &components.mover, move |mover| run_evictor(mover, tier)));
            }
            for tier in 0..components.storage.tiers.len() {
                threads.push(spawn(&format!("merger-{tier}"), &components.mover, move |mover| run_merger(mover, tier)));
            }
            if components.storage.tiers.len() > 1 {
                for number in 0..components.storage.database.parallelism {
                    threads.push(spawn("promoter", &components.mover, move |mover| run_promoter(mover, number == 0)));
                }
                threads.push(spawn("enforcer", &components.mover, run_enforcer));
            }
            threads.push(spawn("spiller", &components.reader, run_spiller));
        }
        Self {
            components: Arc::clone(components),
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
        self.components.storage.begin_closing();
        // The threads may wait for a compaction of a large range.
        self.components.storage.database.raw().disable_manual_compaction();
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("a background thread of the engine panicked");
            }
        }
        let flushed = self.components.storage.buffered.flush(&self.components.storage.database).map_err(|source| {
            EngineError::BufferLost { entries: self.components.storage.buffered.pending(), source: Box::new(source) }
        });
        let stored = self.components.placer.heat.store();
        let synced = match flushed {
            Ok(()) => self.components.writer.sync().map(|_| ()),
            Err(_) => self.components.storage.database.sync_wal(),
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

fn spawn<T: Send + Sync + 'static>(
    name: &str,
    component: &Arc<T>,
    body: impl FnOnce(&T) + Send + 'static,
) -> Option<JoinHandle<()>> {
    let component = Arc::clone(component);
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        perf::disable();
        body(&component);
    });
    spawned.inspect_err(|error| tracing::error!(name, %error, "a background thread could not be started")).ok()
}

fn flush_buffered(storage: &Storage) {
    while !storage.is_closing() {
        if !storage.buffered.wait(GLANCE) {
            continue;
        }
        storage.environment.clock.sleep(MAX_AGE);
        if let Err(error) = storage.buffered.flush(&storage.database) {
            tracing::warn!(error = %chain(&error), "cannot flush buffered writes; they stay queued");
            storage.environment.clock.sleep(GLANCE);
        }
    }
}

fn watch_space(components: &Components, interval: Duration) {
    let (mut slept, mut looked_at) = (interval, 0);
    while !components.storage.is_closing() {
        components.storage.database.watch_damage();
        // Here, since it always runs: the rings of samples are bounded, and a round of moves may take hours.
        components.placer.heat.absorb();
        (0..components.storage.tiers.len())
            .for_each(|tier| _ = components.storage.database.release_replaced_files(tier));
        // An eviction frees space in steps, and a store with one tier has no evictor.
        components.capacity.refresh_backpressure();
        let logged = components.storage.database.options().get_ticker_count(Ticker::WalFileBytes);
        if logged.saturating_sub(looked_at) >= BYTES_PER_LOOK && components.storage.space.refusing().is_none() {
            looked_at = logged;
            // Nothing is resumed here: space that comes back is for the next interval.
            components.storage.space.refresh();
        }
        if slept < interval {
            let nap = if components.capacity.backpressure.is_limiting() { BUSY_GLANCE } else { GLANCE }.min(interval);
            components.storage.environment.clock.sleep(nap);
            slept += nap;
            continue;
        }
        slept = Duration::ZERO;
        components.storage.refresh_space();
        components.reader.fit_caches();
        components.update_forecast();
        if let Err(error) = components.storage.database.fit_files(components.reader.cache_split.blocks) {
            tracing::debug!(error = %chain(&error), "cannot change the file size of a tier; retrying");
        }
    }
}
