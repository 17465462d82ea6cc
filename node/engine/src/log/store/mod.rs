//! [`LogStore`], the handle: its state, reads, statistics and shutdown.

mod open;
mod submit;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rocksdb::statistics::Ticker;
use rocksdb::{DB, Options};

use super::error::{LogError, StorageFailure};
use super::format::{Purged, StateKey};
use super::group::Group;
use super::queue::Queue;
use super::reader;
use super::request::Request;
use super::reserve::Reserve;
use super::segments::{Index, files};
use super::stats::{Counters, LogStats};
use super::tail::TailBudget;
use crate::loss::Loss;

/// Many ordered logs in one folder, with one writer that syncs for all of them. See the module for the contract.
pub struct LogStore {
    shared: Arc<Shared>,
    // Emptied by `close`, so that the folder is free once running reads have ended.
    database: ArcSwapOption<Database>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    damage: OnceLock<LogError>,
    folder: PathBuf,
}

/// What the handle and the threads share.
pub(super) struct Shared {
    pub(super) queue: Queue<Request>,
    /// Lock order: `groups`, then a group's state, then the queue's or `index`.
    pub(super) groups: RwLock<BTreeMap<u64, Arc<Group>>>,
    pub(super) index: Mutex<Index>,
    /// The disk space for segments, once they are enabled.
    pub(super) segment_space: OnceLock<u64>,
    pub(super) tails: TailBudget,
    pub(super) reserve: Reserve,
    pub(super) counters: Mutex<Counters>,
    failure: OnceLock<Arc<StorageFailure>>,
    next_incarnation: AtomicU64,
}

/// RocksDB, with the options that hold its statistics.
struct Database {
    handle: Arc<DB>,
    options: Options,
}

impl Shared {
    /// The failure that stopped the store.
    pub(super) fn failure(&self) -> Option<Arc<StorageFailure>> {
        self.failure.get().map(Arc::clone)
    }

    /// Stops the store. The first failure stays: those that follow are its consequences.
    pub(super) fn fail(&self, failure: StorageFailure) {
        let failure = Arc::new(failure);
        if self.failure.set(Arc::clone(&failure)).is_ok() {
            let reason: &dyn std::error::Error = &*failure;
            tracing::error!(error = %failure, cause = reason.source(), "the log store stopped: replicas of this node can no longer write");
        }
    }
}

impl LogStore {
    /// Writes all further batches to segment files, which take up to about `disk_bytes`. This is permanent: builds without
    /// segments then refuse the store. Only the first call after opening has an effect.
    #[doc(hidden)]
    pub fn enable_segments(&self, disk_bytes: u64) {
        if self.shared.segment_space.set(disk_bytes).is_ok() {
            self.shared.queue.interrupt();
        }
    }

    /// Sets the reserve: the bytes that appends must leave free on the device.
    pub fn set_reserve(&self, bytes: u64) {
        self.shared.reserve.set(bytes);
    }

    /// Lets appends use most of the reserve, or ends that. Meanwhile the caller appends only the entries that it cannot do without.
    #[doc(hidden)]
    pub fn set_reserve_open(&self, is_open: bool) {
        self.shared.reserve.set_open(is_open);
        if is_open {
            self.shared.queue.interrupt();
        }
    }

    /// Whether an append of so many bytes would be admitted, with a margin for concurrent ones.
    #[doc(hidden)]
    pub fn fits(&self, bytes: usize) -> bool {
        self.shared.reserve.fits(bytes as u64)
    }

    /// Whether the writer's queue is over half full, so that a request may soon have to wait for room.
    #[doc(hidden)]
    pub fn is_congested(&self) -> bool {
        self.shared.queue.is_half_full()
    }

    /// Whether the device is above its reserve.
    pub fn has_room(&self) -> bool {
        self.shared.reserve.has_room(0)
    }

    fn group(&self, id: u64) -> Option<Arc<Group>> {
        self.shared.groups.read().get(&id).map(Arc::clone)
    }

    /// What there is of `range`, without gaps, up to `max_bytes` of entries but at least one. What is purged at the beginning,
    /// or not there yet at the end, is left out: look at the first index that comes.
    ///
    /// # Errors
    /// When an entry is damaged or missing (with its group and index), RocksDB cannot read, the store has failed or is closed.
    pub fn read(&self, group: u64, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogError> {
        // What is in memory may be ahead of what a failed device holds, so it is no longer shown.
        if let Some(failure) = self.shared.failure() {
            return Err(LogError::Failed(failure));
        }
        let database = self.database.load_full().ok_or(LogError::Closed)?;
        let Some(group) = self.group(group) else { return Ok(Vec::new()) };
        reader::read(&database.handle, &self.shared.index, &group, range, max_bytes).inspect_err(|error| {
            if Loss::of_log(error).is_some() {
                self.damage.get_or_init(|| error.clone());
            }
        })
    }

    /// As [`read`](Self::read), where all that it brings is in memory; `None` where it may wait for a device, or fail.
    pub fn read_recent(&self, group: u64, range: &Range<u64>, max_bytes: usize) -> Option<Vec<(u64, Bytes)>> {
        if self.shared.failure().is_some() || self.database.load().is_none() {
            return None;
        }
        self.group(group).map_or_else(|| Some(Vec::new()), |group| reader::read_recent(&group, range, max_bytes))
    }

    /// The first index, `None` where there are no entries. Like everything that is answered at once, it counts what was
    /// accepted, durable or not.
    pub fn first_index(&self, group: u64) -> Option<u64> {
        self.group(group)?.state.lock().bounds().map(|(first, _)| first)
    }

    /// The last index, `None` where there are no entries.
    pub fn last_index(&self, group: u64) -> Option<u64> {
        self.group(group)?.state.lock().bounds().map(|(_, last)| last)
    }

    /// What the last purge left behind.
    pub fn purged(&self, group: u64) -> Option<Purged> {
        self.group(group)?.state.lock().purged().cloned()
    }

    /// The value saved last under a key.
    pub fn read_state(&self, group: u64, key: StateKey) -> Option<Bytes> {
        self.group(group)?.state.lock().states.get(&key).cloned()
    }

    /// Runs each wait for room in the writer's queue inside `waiter`. The queue stays full while the device hangs, so an async
    /// caller uses this to hand its other tasks to another thread. Only the first call has an effect.
    #[doc(hidden)]
    pub fn wait_with(&self, waiter: fn(&mut dyn FnMut())) {
        self.shared.queue.wait_with(waiter);
    }

    /// The directory of its files.
    #[doc(hidden)]
    #[must_use]
    pub fn directory(&self) -> PathBuf {
        self.folder.join("db")
    }

    /// The groups there are, in ascending order.
    pub fn groups(&self) -> Vec<u64> {
        let groups = self.shared.groups.read();
        groups.values().filter(|group| group.state.lock().recorded).map(|group| group.id).collect()
    }

    /// The storage failure that stopped the store, if one did.
    pub fn failure(&self) -> Option<Arc<StorageFailure>> {
        self.shared.failure()
    }

    /// The first read that found entries corrupt or missing. Other entries are still served.
    pub fn damage(&self) -> Option<&LogError> {
        self.damage.get()
    }

    /// Counters since opening, and what there is now.
    pub fn stats(&self) -> LogStats {
        let (groups, entries) = {
            let groups = self.shared.groups.read();
            groups
                .values()
                .map(|group| group.state.lock())
                .filter(|state| state.recorded)
                .fold((0, 0), |(groups, entries), state| (groups + 1, entries + state.len()))
        };
        let (queued_requests, queued_bytes) = self.shared.queue.waiting();
        let database = self.database.load_full();
        let counters = self.shared.counters.lock();
        LogStats {
            groups,
            entries,
            tail_bytes: self.shared.tails.used(),
            queued_requests,
            queued_bytes,
            wal_bytes: wal_bytes(&self.folder.join("db")),
            table_bytes: database.as_ref().map_or(0, |database| table_bytes(&database.handle)),
            requests: counters.requests,
            appended_entries: counters.entries,
            appended_bytes: counters.bytes,
            batches: counters.batches,
            fsyncs: counters.segment_syncs
                + database.map_or(0, |database| database.options.get_ticker_count(Ticker::WalFileSynced)),
            entries_per_fsync: counters.entries_per_sync(),
            failure: self.shared.failure(),
        }
    }

    /// One of RocksDB's own counters.
    #[cfg(test)]
    pub(super) fn ticker(&self, ticker: Ticker) -> u64 {
        self.database.load_full().map_or(0, |database| database.options.get_ticker_count(ticker))
    }

    /// Writes what is queued, answers it, ends the threads and gives the folder free once running reads have ended. Requests
    /// that come later are refused. Closing twice is the same as once.
    pub fn close(&self) {
        self.shared.queue.close();
        if let Some(database) = self.database.swap(None) {
            // A long compaction is broken off; it only frees space.
            database.handle.disable_manual_compaction();
        }
        let threads = std::mem::take(&mut *self.threads.lock());
        // The last handle may be dropped inside a completion, on the writer thread itself: that one ends when it returns from
        // here, and the reclaimer after it.
        if threads.iter().any(|thread| thread.thread().id() == thread::current().id()) {
            return;
        }
        for thread in threads {
            if thread.join().is_err() {
                tracing::warn!("a thread of the log store had panicked");
            }
        }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for LogStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("LogStore").field("folder", &self.folder).finish_non_exhaustive()
    }
}

fn wal_bytes(folder: &Path) -> u64 {
    // A file that goes away between listing and looking is no longer there to be counted.
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let logs = files.filter(|file| {
        file.path().extension().is_some_and(|extension| extension == "log" || extension == files::EXTENSION)
    });
    logs.filter_map(|file| file.metadata().ok()).map(|facts| facts.len()).sum()
}

fn table_bytes(database: &DB) -> u64 {
    database.property_int_value(rocksdb::properties::TOTAL_SST_FILES_SIZE).ok().flatten().unwrap_or(0)
}
