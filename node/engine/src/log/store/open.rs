//! Opens a store: checks its files, recovers its groups, and starts its threads.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::{io, thread};

use arc_swap::ArcSwapOption;
use crossbeam_channel::bounded;
use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, WriteBatch};

use super::{Database, LogStore, Shared};
use crate::log::batch::Committer;
use crate::log::error::LogError;
use crate::log::format::{STORE_KEY, seal};
use crate::log::options::{LogOptions, database_options, synced_writes};
use crate::log::purge_filter::PurgeFilter;
use crate::log::queue::{Queue, QueueLimits};
use crate::log::reclaim::{self, Garbage, Round};
use crate::log::recovery::{Recovered, recover, recover_segments};
use crate::log::reserve::Reserve;
use crate::log::stats::Counters;
use crate::log::tail::TailBudget;
use crate::log::writer::Writer;
use crate::manifest_mark::{ManifestMark, damaged_manifest};
use crate::synced_mark::SyncedMark;

const FIRST_INCARNATION: u64 = 1;
const WRITER_THREAD: &str = "log-writer";
const RECLAIMER_THREAD: &str = "log-reclaimer";

impl LogStore {
    /// Opens the store in `folder`, making it where there is none.
    ///
    /// # Errors
    /// When the folder is in use, damaged, or lacks writes that were acknowledged.
    pub fn open(folder: impl AsRef<Path>, options: LogOptions) -> Result<Self, LogError> {
        let folder = folder.as_ref().to_path_buf();
        let in_folder = |source: io::Error| LogError::Folder { path: folder.clone(), source: Arc::new(source) };
        make_durable_folder(&folder).map_err(in_folder)?;
        let path = folder.join("db");
        if let Some(manifest) = damaged_manifest(&path).map_err(in_folder)? {
            let reason = format!("{} is truncated or corrupt", manifest.display());
            return Err(in_folder(io::Error::new(io::ErrorKind::InvalidData, reason)));
        }
        let (mut database_options, manifest) = (database_options(&options), ManifestMark::new(&path));
        database_options.add_event_listener(manifest.clone());
        let filter = PurgeFilter::install(&mut database_options);
        let handle = Arc::new(DB::open(&database_options, &path).map_err(|source| open_error(path, source))?);
        manifest.update();

        let mark = SyncedMark::open(&folder.join("synced")).map_err(in_folder)?;
        let found = handle.latest_sequence_number();
        if let Some(synced) = mark.read().map_err(in_folder)?.filter(|&synced| synced > found) {
            return Err(LogError::Lost { path: folder, synced, found });
        }
        sync_folder(&folder).map_err(in_folder)?;

        let committer = Committer::new(Arc::clone(&handle), mark);
        let (segments, index) = recover_segments(&handle, &committer)?;
        let Recovered { groups, next_incarnation, dead } = recover(&handle, &index)?;
        let next_incarnation = match next_incarnation {
            Some(next) => next,
            None => begin(&handle, &folder)?,
        };
        let limits = QueueLimits {
            requests: options.queue_requests.max(1),
            bytes: options.queue_bytes,
            batch_bytes: options.batch_bytes,
        };
        let shared = Arc::new(Shared {
            queue: Queue::new(limits),
            groups: RwLock::new(groups),
            index: Mutex::new(index),
            segment_space: OnceLock::new(),
            tails: TailBudget::new(options.tail_bytes),
            reserve: Reserve::new(folder.clone(), options.reserve_bytes, options.fault.clone()),
            counters: Mutex::new(Counters::default()),
            failure: OnceLock::new(),
            next_incarnation: AtomicU64::new(next_incarnation),
        });

        // One round may wait while another runs; more would only repeat it.
        let (reclaimer, work) = bounded(1);
        if !dead.is_empty() {
            // The channel is empty and its receiver is below.
            drop(reclaimer.try_send(Round { ranges: dead, skips_recent: false }));
        }
        let garbage = Garbage::new(options.reclaim_bytes, reclaimer);
        let writer = Writer::new(folder.join("db"), committer, segments, garbage, next_incarnation, options);
        // From here on dropping the store ends what was started.
        let store = Self {
            shared: Arc::clone(&shared),
            database: ArcSwapOption::from_pointee(Database { handle: Arc::clone(&handle), options: database_options }),
            threads: Mutex::new(Vec::new()),
            damage: OnceLock::new(),
            folder,
        };
        let weak = Arc::downgrade(&shared);
        store.start(WRITER_THREAD, move || writer.run(&shared))?;
        store.start(RECLAIMER_THREAD, move || reclaim::run(&weak, &handle, &filter, &manifest, &work))?;
        Ok(store)
    }

    /// Whether `folder` holds a store, whole or not.
    ///
    /// # Errors
    /// When the folder cannot be read.
    pub fn exists(folder: impl AsRef<Path>) -> io::Result<bool> {
        folder.as_ref().join("db/CURRENT").try_exists()
    }

    fn start(&self, name: &'static str, body: impl FnOnce() + Send + 'static) -> Result<(), LogError> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body);
        let thread = thread.map_err(|source| LogError::Thread { name, source: Arc::new(source) })?;
        self.threads.lock().push(thread);
        Ok(())
    }
}

/// Writes the store record of a new store.
fn begin(database: &DB, folder: &Path) -> Result<u64, LogError> {
    let payload = FIRST_INCARNATION.to_be_bytes();
    let mut batch = WriteBatch::default();
    batch.put(STORE_KEY, [&seal(&STORE_KEY, &payload)[..], &payload].concat());
    let written = database.write_opt(&batch, &synced_writes());
    written.map_err(|source| LogError::Open { path: folder.to_path_buf(), source })?;
    Ok(FIRST_INCARNATION)
}

fn open_error(path: PathBuf, source: rocksdb::Error) -> LogError {
    // RocksDB has no code of its own for this.
    let message = source.to_string();
    if message.contains("lock hold by current process") || message.contains("While lock file") {
        return LogError::Locked { path, source };
    }
    LogError::Open { path, source }
}

fn make_durable_folder(folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    // A folder that power loss takes away takes synced files with it.
    folder.parent().filter(|parent| !parent.as_os_str().is_empty()).map_or(Ok(()), sync_folder)
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
