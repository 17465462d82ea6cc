//! Snapshots that are held for minutes, by whoever copies or hashes a shard: they keep the store open by themselves, and say
//! which range they read.
//!
//! An ordinary snapshot may read anything, so a wipe beside it drops no file unread and has to rewrite the whole range. A node
//! that is emptied nearly always has one copy under way while it wipes the one before.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use self_cell::self_cell;

use super::Reader;
use super::merge::TierMerge;
use super::scan::{Reach, Scan, ScanOptions, Snapshot};
use crate::error::Result;
use crate::quarantine::Entry;
use crate::range::KeyRange;
use crate::replica::{Effort, LogicalHash};

self_cell!(
    struct Held {
        owner: Arc<Reader>,
        #[covariant]
        dependent: Snapshot,
    }
);

/// The store as it was at one moment, until it is known which range is to be read.
pub struct HeldSnapshot(Held);

/// One range as it was at one moment.
pub struct RangeSnapshot {
    held: Held,
    range: KeyRange,
    /// The lost ranges that its reads pass.
    lost: Vec<Entry>,
}

/// The ranges of all [`RangeSnapshot`]s. Each is named here after its snapshot was taken, and no longer before that is released.
#[derive(Default)]
pub(crate) struct HeldRanges(Mutex<Vec<KeyRange>>);

impl HeldSnapshot {
    pub(crate) fn take(reader: Arc<Reader>) -> Result<Self> {
        Held::try_new(reader, |reader| reader.snapshot()).map(Self)
    }

    /// As [`Snapshot::caller_records`].
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn caller_records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        self.0.borrow_dependent().caller_records(prefix)
    }

    /// Gives up all but a range.
    #[must_use]
    pub fn confine(self, range: KeyRange) -> RangeSnapshot {
        self.0.borrow_owner().held_ranges.0.lock().push(range.clone());
        RangeSnapshot { held: self.0, range, lost: Vec::new() }
    }
}

impl RangeSnapshot {
    /// Lets an export or a hash pass the ranges in quarantine. The store that installs the export quarantines them too. Some of
    /// their records are outdated, so they must not reach a client. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lost_ranges(mut self) -> Self {
        self.lost.extend(self.held.with_dependent_mut(|_, snapshot| snapshot.take_lost(&self.range)));
        self
    }

    pub(crate) fn lost(&self) -> &[Entry] {
        &self.lost
    }

    /// The hash of what the range held, as [`Engine::logical_hash`](crate::Engine::logical_hash).
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn logical_hash(&self, effort: Effort) -> Result<LogicalHash> {
        self.reader().logical_hash_at(self.held.borrow_dependent(), &self.range, effort)
    }

    /// As [`Snapshot::peek_scan`], for the part of `range` that lies in this snapshot.
    #[must_use]
    pub fn peek_scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        let snapshot = self.held.borrow_dependent();
        match self.range.intersection(range) {
            Some(part) => snapshot.peek_scan(&part, options),
            None => snapshot.peek_scan(&self.range, ScanOptions { limit: Some(0), ..options }),
        }
    }

    pub(crate) const fn range(&self) -> &KeyRange {
        &self.range
    }

    pub(crate) fn reader(&self) -> &Reader {
        self.held.borrow_owner()
    }

    /// The merged view of a part of its range.
    pub(crate) fn merge(&self, part: &KeyRange) -> TierMerge<'_> {
        self.held.borrow_dependent().merge(part, false, Reach::Whole)
    }
}

impl Drop for RangeSnapshot {
    fn drop(&mut self) {
        let mut ranges = self.reader().held_ranges.0.lock();
        if let Some(own) = ranges.iter().position(|range| *range == self.range) {
            ranges.swap_remove(own);
        }
    }
}

impl Reader {
    /// Whether a snapshot is open that may read something of a range.
    pub(crate) fn is_under_a_snapshot(&self, range: &KeyRange) -> bool {
        // Locked while RocksDB is asked: none that is counted here goes meanwhile, to have another one count in its place.
        let ranges = self.held_ranges.0.lock();
        let elsewhere = ranges.iter().filter(|held| !held.overlaps(range)).count();
        self.storage.database.property(0, "rocksdb.num-snapshots") > elsewhere as u64
    }
}
