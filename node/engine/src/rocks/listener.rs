//! What RocksDB tells about itself: background failures, write stalls, flushes and compactions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::event_listener::{
    CompactionJobInfo, DBBackgroundErrorReason, DBWriteStallCondition, EventListener, FlushJobInfo, MutableStatus,
    StatusSeverity, WriteStallInfo,
};

use super::damage::{Damage, is_unreadable};
use super::obsolete::Replaced;
use super::perf;
use crate::stats::JobCounters;

/// More flushed files than level 0 holds.
const REMEMBERED_FLUSHES: usize = 256;

/// Whether an error message reports ENOSPC.
pub(crate) fn is_out_of_space(message: &str) -> bool {
    message.contains("No space left")
}

/// RocksDB does not resume after a fatal error, which ENOSPC is while it switches to a new WAL.
const fn is_resumable(severity: StatusSeverity) -> bool {
    !matches!(severity, StatusSeverity::KFatalError | StatusSeverity::KUnrecoverableError)
}

/// The first failed write to storage: sticky until the store is reopened.
#[derive(Debug, Default)]
pub(crate) struct Failure(OnceLock<String>);

impl Failure {
    pub(crate) fn set(&self, reason: String) {
        if self.0.set(reason.clone()).is_ok() {
            tracing::error!(%reason, "storage failed: writes are refused until the store is reopened");
        }
    }

    pub(crate) fn reason(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }
}

/// Counts and keeps what RocksDB reports.
#[derive(Debug, Default)]
pub(crate) struct BackgroundEvents {
    pub(crate) failure: Failure,
    /// Times a column family entered a delayed or stopped state.
    pub(crate) stalls: AtomicU64,
    /// Compactions that met blocks they could not read.
    pub(crate) corrupt_compactions: AtomicU64,
    /// Where those blocks are.
    pub(crate) damage: Damage,
    /// Files that compactions have replaced.
    pub(crate) replaced: Replaced,
    /// Background writes that found no space.
    pub(crate) out_of_space: AtomicU64,
    /// Completed flushes and compactions.
    pub(crate) jobs: JobCounters,
    /// The smallest and largest sequence number of the latest flushed files, by file number.
    pub(super) flushed: Mutex<BTreeMap<u64, (u64, u64)>>,
}

impl BackgroundEvents {
    /// A compaction has succeeded.
    pub(super) fn compacted(&self, family: &str, info: &CompactionJobInfo) {
        let time = Duration::from_micros(info.elapsed_micros());
        self.jobs.compacted(family, time, info.total_input_bytes(), info.total_output_bytes());
        self.replaced.note(family, info);
        self.damage.healed(family, |file| {
            let among = |mut paths: Box<dyn Iterator<Item = &[u8]> + '_>| paths.any(|p| p.ends_with(file.as_bytes()));
            // A file that only changes its level was not read.
            among(Box::new(info.input_files())) && !among(Box::new(info.output_files()))
        });
    }
}

/// The listener handed to RocksDB.
pub(crate) struct Listener(pub(crate) Arc<BackgroundEvents>);

impl EventListener for Listener {
    fn on_stall_conditions_changed(&self, info: &WriteStallInfo) {
        if !matches!(info.cur(), DBWriteStallCondition::KNormal) {
            self.0.stalls.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn on_flush_completed(&self, info: &FlushJobInfo) {
        // A callback is the only way onto RocksDB's own threads.
        perf::disable();
        self.0.jobs.flushed(&String::from_utf8_lossy(&info.cf_name().unwrap_or_default()));
        let mut flushed = self.0.flushed.lock();
        flushed.insert(info.file_number(), (info.smallest_seqno(), info.largest_seqno()));
        if flushed.len() > REMEMBERED_FLUSHES {
            flushed.pop_first();
        }
    }

    fn on_compaction_completed(&self, info: &CompactionJobInfo) {
        perf::disable();
        let family = info.cf_name().unwrap_or_default();
        let family = String::from_utf8_lossy(&family);
        match info.status() {
            Ok(()) => self.0.compacted(&family, info),
            Err(error) if is_unreadable(&error) && self.0.damage.note(&family, error.as_ref()) => {
                tracing::error!(%error, "a compaction found corrupt blocks");
            }
            Err(_) => {}
        }
    }

    fn on_background_error(&self, reason: DBBackgroundErrorReason, status: MutableStatus) {
        let Err(error) = status.result().as_ref() else {
            return;
        };
        let compaction = matches!(reason, DBBackgroundErrorReason::KCompaction);
        if compaction && is_unreadable(error) {
            // The range stays as it is and answers Corrupt; everything else goes on.
            self.0.corrupt_compactions.fetch_add(1, Ordering::Relaxed);
            status.reset();
        } else if is_out_of_space(error.as_ref()) && is_resumable(status.severity()) {
            // RocksDB goes on by itself when space returns; the space monitor refuses writes meanwhile.
            tracing::warn!(%error, "a background write failed: no space left on the device");
            self.0.out_of_space.fetch_add(1, Ordering::Relaxed);
        } else {
            self.0.failure.set(error.to_string());
        }
    }
}
