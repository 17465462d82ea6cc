//! Manual compactions, and purges: manual compactions whose filter drops an exact set of records.
//!
//! A purge replaces a lookup and a delete for each evicted record. A record that was written since has another version, and the
//! filter keeps it. RocksDB applies a filter regardless of snapshots, and a compaction must not outlive the lease of its purge.
//! So only manual compactions see the set, and a purge is the only manual compaction of its tier.

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, Options};

use super::database::Database;
use super::file_compaction::FileCompactions;
use super::record_set::RecordSet;
use crate::error::Result;
use crate::format::{keys, record};
use crate::guard::Guard;
use crate::range::KeyRange;

const FILTER_NAME: &CStr = c"thermocline.purge";
/// Writers may wait for a compaction of the fastest tier.
const FASTEST_SUBCOMPACTIONS: u32 = 2;

/// The manual compactions of one tier.
#[derive(Debug, Default)]
pub(super) struct ManualCompactions {
    /// Shared by plain compactions, and exclusive for a purge.
    running: RwLock<()>,
    purged: Arc<ArcSwapOption<Purged>>,
}

#[derive(Debug)]
struct Purged {
    records: Arc<RecordSet>,
    removed: AtomicU64,
    removed_bytes: AtomicU64,
}

impl ManualCompactions {
    /// Installs the filter in the options of the tier's column family.
    pub(super) fn install(&self, options: &mut Options) {
        options.set_compaction_filter_factory(Factory(Arc::clone(&self.purged)));
    }

    /// Keeps purges out. `None` while one runs.
    pub(super) fn try_share(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.running.try_read()
    }
}

struct Factory(Arc<ArcSwapOption<Purged>>);

impl CompactionFilterFactory for Factory {
    type Filter = Filter;

    fn create(&mut self, context: CompactionFilterContext) -> Filter {
        Filter { purged: self.0.load_full().filter(|_| context.is_manual_compaction), cursor: 0 }
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

struct Filter {
    purged: Option<Arc<Purged>>,
    cursor: usize,
}

impl CompactionFilter for Filter {
    fn filter(&mut self, _level: u32, data_key: &[u8], value: &[u8]) -> Decision {
        if let Some(purged) = &self.purged
            && let Some(header) = purged.records.seek(&mut self.cursor, data_key)
            && let Ok(found) = record::decode(value)
            && ((found.kind, found.version) == header || !Guard::DemoteRecheck.on())
        {
            purged.removed.fetch_add(1, Ordering::Relaxed);
            purged.removed_bytes.fetch_add((data_key.len() + found.payload.len()) as u64, Ordering::Relaxed);
            return Decision::Remove;
        }
        Decision::Keep
    }

    fn name(&self) -> &CStr {
        FILTER_NAME
    }
}

/// While this exists, its compactions drop its records from the tier.
pub(crate) struct Purge<'a> {
    database: &'a Database,
    tier: usize,
    purged: Arc<Purged>,
    _exclusive: RwLockWriteGuard<'a, ()>,
}

impl Database {
    /// Rewrites a range of a tier. `bottom` says whether files of the last level are rewritten that nothing above overlaps.
    pub(crate) fn compact_range(&self, tier: usize, range: &KeyRange, bottom: BottommostLevelCompaction) -> Result<()> {
        let _shared = self.manual[tier].running.read();
        self.flush_and_compact(tier, range, bottom)
    }

    /// Begins to purge records whose copies every reader has seen since `sequence`. Returns `None` while a snapshot from before
    /// is open or another manual compaction of the tier runs.
    pub(crate) fn begin_purge(&self, tier: usize, records: &Arc<RecordSet>, sequence: u64) -> Option<Purge<'_>> {
        if Guard::SnapshotFiles.on() && self.has_snapshot_from(sequence.saturating_sub(1)) {
            return None;
        }
        let exclusive = self.manual[tier].running.try_write()?;
        let purged = Arc::new(Purged {
            records: Arc::clone(records),
            removed: AtomicU64::new(0),
            removed_bytes: AtomicU64::new(0),
        });
        self.manual[tier].purged.store(Some(Arc::clone(&purged)));
        Some(Purge { database: self, tier, purged, _exclusive: exclusive })
    }

    pub(crate) fn flush(&self, tier: usize) -> Result<()> {
        self.judge(self.raw().flush_cf(self.tier(tier)), "flush a tier before compacting it")
    }

    /// Switches to a new memtable, and does not wait for the flush of the old one.
    pub(crate) fn start_flush(&self, tier: usize) -> Result<()> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.judge(self.raw().flush_cf_opt(self.tier(tier), &options), "start a flush before an eviction")
    }

    pub(super) const fn subcompactions(&self, tier: usize) -> u32 {
        self.parallelism * if tier == 0 { FASTEST_SUBCOMPACTIONS } else { 1 }
    }

    fn flush_and_compact(&self, tier: usize, range: &KeyRange, bottom: BottommostLevelCompaction) -> Result<()> {
        self.flush(tier)?;
        let (start, end) = keys::bounds(range);
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(bottom);
        options.set_max_subcompactions(self.subcompactions(tier) as i32);
        self.raw().compact_range_cf_opt(self.tier(tier), Some(start), Some(end), &options);
        Ok(())
    }
}

impl Purge<'_> {
    /// The records that the filter has dropped.
    pub(crate) fn removed(&self) -> u64 {
        self.purged.removed.load(Ordering::Relaxed)
    }

    /// The bytes of their keys and values.
    pub(crate) fn removed_bytes(&self) -> u64 {
        self.purged.removed_bytes.load(Ordering::Relaxed)
    }

    /// Compacts all levels of a range.
    pub(crate) fn compact_range(&self, range: &KeyRange) -> Result<()> {
        self.database.flush_and_compact(self.tier, range, BottommostLevelCompaction::ForceOptimized)
    }

    /// Compactions of chosen files.
    pub(crate) fn by_files(&self) -> FileCompactions<'_> {
        FileCompactions::of(self.database, self.tier)
    }
}

impl Drop for Purge<'_> {
    fn drop(&mut self) {
        self.database.manual[self.tier].purged.store(None);
    }
}
