//! Snapshots that are held for minutes, by shard moves, their verification, backups, exports and scans. Each keeps the store open
//! and declares the range that it reads.
//!
//! An ordinary snapshot may read anything, so a wipe beside it drops no file unread and has to rewrite the whole range. A node
//! that is emptied nearly always has one copy under way while it wipes the one before.
//!
//! A RocksDB snapshot also keeps evicted records in their tier. A held snapshot therefore gives it up before an eviction:
//! [`registry`] decides when, [`spill`] copies what it needs of a tier, [`view`] switches to the copy, and a [`Cursor`] reads on.

mod cursor;
mod registry;
mod spill;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use self::cursor::Cursor;
pub(crate) use self::registry::{HeldSnapshots, run_spiller};
use self::spill::Spill;
use self::view::View;
use super::Reader;
use super::scan::{Reach, Scan, ScanOptions, Snapshot};
use crate::error::Result;
use crate::quarantine::Entry;
use crate::range::KeyRange;

/// The store as it was at one moment, until it is known which range is to be read.
pub struct HeldSnapshot {
    view: View,
    detaches: u64,
    taken: Duration,
}

/// One range as it was at one moment. In a store with background moves, it keeps no evicted records in the fastest tier.
pub struct RangeSnapshot {
    held: Arc<Held>,
    range: KeyRange,
    taken: Duration,
    /// The lost ranges that its reads pass.
    lost: Vec<Entry>,
}

/// The state that a [`RangeSnapshot`] shares with its cursors and with the threads that spill it.
struct Held {
    view: Mutex<View>,
    reader: Arc<Reader>,
    /// The part of the range that may still be read.
    needed: Mutex<KeyRange>,
    /// By tier.
    spills: Vec<Spill>,
    /// The number of the next cursor.
    cursors: AtomicU64,
    /// Whether an eviction has left the spill of the fastest tier to the spiller.
    is_queued: AtomicBool,
    /// Set when it is dropped or has expired, which cancels its spills.
    is_released: AtomicBool,
    /// Whether it serves a move or a repair, and not a client.
    is_for_replica: AtomicBool,
}

/// The ranges of all [`RangeSnapshot`]s. Each is named here after its snapshot was taken, and no longer before that is released.
#[derive(Default)]
pub(crate) struct HeldRanges(Mutex<Vec<KeyRange>>);

/// An entry of [`HeldRanges`], which is removed when this is dropped.
struct Declared<'a> {
    ranges: &'a HeldRanges,
    range: KeyRange,
}

impl HeldSnapshot {
    pub(crate) fn take(reader: Arc<Reader>) -> Result<Self> {
        let detaches = reader.held_snapshots.detaches.load(Ordering::Relaxed);
        Ok(Self { detaches, taken: reader.storage.environment.clock.monotonic(), view: View::take(reader)? })
    }

    /// As [`Snapshot::caller_records`].
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn caller_records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        self.view.snapshot()?.caller_records(prefix)
    }

    /// For brief reads: nothing is spilled until it is confined. Internal to Thermocline.
    #[doc(hidden)]
    pub fn unconfined(&self) -> Result<&Snapshot<'_>> {
        self.view.snapshot()
    }

    /// Whether it keeps records that an eviction should drop. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn blocks_eviction(&self) -> bool {
        self.view.reader().held_snapshots.detaches.load(Ordering::Relaxed) != self.detaches
    }

    /// Gives up all but a range.
    #[must_use]
    pub fn confine(self, range: KeyRange) -> RangeSnapshot {
        let Self { mut view, taken, .. } = self;
        view.declare(range.clone());
        let reader = Arc::clone(view.reader());
        let held = Arc::new(Held {
            view: Mutex::new(view),
            needed: Mutex::new(range.clone()),
            spills: reader.storage.tiers.iter().map(|_| Spill::default()).collect(),
            reader,
            cursors: AtomicU64::new(0),
            is_queued: AtomicBool::new(false),
            is_released: AtomicBool::new(false),
            is_for_replica: AtomicBool::new(false),
        });
        held.reader.held_snapshots.register(&held);
        RangeSnapshot { held, range, taken, lost: Vec::new() }
    }
}

impl RangeSnapshot {
    /// Lets an export or a hash pass the ranges in quarantine. The store that installs the export quarantines them too. Some of
    /// their records are outdated, so they must not reach a client. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lost_ranges(mut self) -> Self {
        self.held.is_for_replica.store(true, Ordering::Relaxed);
        self.lost.extend(self.held.view.lock().take_lost(&self.range));
        self
    }

    pub(crate) fn lost(&self) -> &[Entry] {
        &self.lost
    }

    /// As [`Snapshot::peek_scan`], for the part of `range` that lies in this snapshot.
    #[must_use]
    pub fn peek_scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        self.scan(range, options, Reach::Few)
    }

    /// As [`peek_scan`](Self::peek_scan), for a client: it adds heat. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub fn resume_scan(&self, range: &KeyRange, options: ScanOptions) -> Scan<'_> {
        self.scan(range, options, Reach::Scan)
    }

    fn scan(&self, range: &KeyRange, options: ScanOptions, reach: Reach) -> Scan<'_> {
        let (part, options) = match self.range.intersection(range) {
            Some(part) => (part, options),
            None => (self.range.clone(), ScanOptions { limit: Some(0), ..options }),
        };
        let cursor = Cursor::new(&self.held, part, options.reverse, reach);
        Scan::of_held(self.reader(), cursor, options, self.taken, reach == Reach::Scan)
    }

    pub(crate) const fn range(&self) -> &KeyRange {
        &self.range
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.held.reader
    }

    /// The merged view of a part of its range.
    pub(crate) fn cursor(&self, part: KeyRange) -> Cursor {
        Cursor::new(&self.held, part, false, Reach::Whole)
    }

    /// Promises that no key before this one is read again, so that a spill leaves those out. Internal to Thermocline.
    #[doc(hidden)]
    pub fn release_before(&self, key: &[u8]) {
        *self.held.needed.lock() = self.range.from_key(key);
    }
}

impl Drop for RangeSnapshot {
    fn drop(&mut self) {
        self.held.is_released.store(true, Ordering::Relaxed);
    }
}

impl HeldRanges {
    fn declare(&self, range: KeyRange) -> Declared<'_> {
        self.0.lock().push(range.clone());
        Declared { ranges: self, range }
    }
}

impl Drop for Declared<'_> {
    fn drop(&mut self) {
        let mut ranges = self.ranges.0.lock();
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
