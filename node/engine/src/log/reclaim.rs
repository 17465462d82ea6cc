//! Gives the space of purged and removed entries in RocksDB back, on a thread of its own.
//!
//! A purge writes a range tombstone, which hides entries at once and frees nothing. After every `reclaim_bytes` appended or
//! purged, and after a removal, the ranges purged since then go through three steps, each of which may be cut short by a crash:
//!
//! 1. Table files that lie wholly inside the range are dropped, unread. This may drop a tombstone together with its file while
//!    older entries under it live on in a file that reaches beyond the range. Nobody can read those: they lie below the purged
//!    index, which never goes back, or in an incarnation that is gone. But they would stay on disk, therefore
//! 2. the range is covered by a tombstone once more (through the writer: there is one writer), and
//! 3. compacted, which rewrites the files at the edges without it.
//!
//! Under steady writes to many groups, the files flushed since the previous round hold mostly live entries. Step 3 then compacts
//! only the older files. The purged entries that it skips count towards the next round's `reclaim_bytes`.
//!
//! Step 3 also rewrites live entries, which pile up while a replica is down or gets a snapshot. On a device with space to spare,
//! a round therefore waits until it frees more than it rewrites.
//!
//! A range's end is exclusive everywhere in this module except where RocksDB says otherwise.
//!
//! What a crash leaves of removed groups is found at the next opening, see `recovery`.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, TrySendError};
use rocksdb::{BottommostLevelCompaction, CompactOptions, CompactionOptions, DB};

use super::completion::Completion;
use super::format::entry_key;
use super::group::Span;
use super::options::FILE_BYTES;
use super::purge_filter::PurgeFilter;
use super::request::{KeyRange, Operation, Request};
use super::store::Shared;
use crate::manifest_mark::ManifestMark;

/// The assumed size of an entry of a group that has appended none since the store was opened.
const UNKNOWN_ENTRY_BYTES: u64 = 4096;
/// The last of RocksDB's default seven levels.
const LAST_LEVEL: i32 = 6;
/// RocksDB's default base level. Below this size, level 0 lies directly on the last level and overlaps all of it.
const SMALL_STORE_BYTES: u64 = 256 << 20;
/// A round waits for this many purged bytes per live byte, which bounds its write amplification.
const PURGED_PER_LIVE_BYTE: u64 = 3;
/// It waits for at most this many times `reclaim_bytes`, and at most [`MAX_DEFERRED_BYTES`].
const MAX_DEFERRED_ROUNDS: u64 = 8;
const MAX_DEFERRED_BYTES: u64 = 128 << 20;
/// No round waits on a device with less free space above its reserve.
pub(super) const SPARE_BYTES: u64 = 8 * MAX_DEFERRED_BYTES;

/// One round of work for the reclaimer.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) ranges: Vec<KeyRange>,
    /// Whether the files flushed since the previous round may stay as they are.
    pub(super) skips_recent: bool,
}

/// Collects, on the writer thread, what can be reclaimed, and hands it over when it is time.
#[derive(Debug)]
pub(super) struct Garbage {
    // (group, incarnation) -> the key up to which its entries are dead.
    dead: HashMap<(u64, u64), Vec<u8>>,
    // (group, incarnation) -> entries and bytes that were appended since the store was opened and are not purged, to estimate the size of a purge.
    sizes: HashMap<(u64, u64), (u64, u64)>,
    // (group, incarnation) -> bytes that were live at the previous round and still are.
    old_bytes: HashMap<(u64, u64), u64>,
    appended: usize,
    // The bytes appended since the previous round, up to the last time that a round was deferred.
    deferred_bytes: u64,
    purged_bytes: u64,
    // The part of `purged_bytes` that was appended since the previous round.
    recent_purged_bytes: u64,
    has_removal: bool,
    threshold: usize,
    due: bool,
    reclaimer: Sender<Round>,
}

impl Garbage {
    /// Hands over to `reclaimer` after every `threshold` appended bytes.
    pub(super) fn new(threshold: usize, reclaimer: Sender<Round>) -> Self {
        Self {
            dead: HashMap::new(),
            sizes: HashMap::new(),
            old_bytes: HashMap::new(),
            appended: 0,
            deferred_bytes: 0,
            purged_bytes: 0,
            recent_purged_bytes: 0,
            has_removal: false,
            threshold,
            due: false,
            reclaimer,
        }
    }

    /// A group's log grew by these entries.
    pub(super) fn grew(&mut self, group: u64, incarnation: u64, payloads: &[Bytes]) {
        let (entries, bytes) = self.sizes.entry((group, incarnation)).or_default();
        *entries += payloads.len() as u64;
        *bytes += payloads.iter().map(|payload| payload.len() as u64).sum::<u64>();
    }

    /// An entry was copied from a segment.
    pub(super) fn copied(&mut self, log: (u64, u64), entry_bytes: usize) {
        let (entries, bytes) = self.sizes.entry(log).or_default();
        *entries += 1;
        *bytes += entry_bytes as u64;
        self.appended(entry_bytes);
    }

    /// A group's log lost the entries of `span`. Returns their estimated size.
    pub(super) fn shrank(&mut self, group: u64, incarnation: u64, span: Span) -> u64 {
        let count = span.end.saturating_sub(span.from);
        let (live_entries, live_bytes) = self.sizes.entry((group, incarnation)).or_default();
        let bytes = live_bytes.checked_div(*live_entries).unwrap_or(UNKNOWN_ENTRY_BYTES).saturating_mul(count);
        (*live_entries, *live_bytes) = (live_entries.saturating_sub(count), live_bytes.saturating_sub(bytes));
        bytes
    }

    /// The entries of `span` and all below it are dead. A large purge is handed over even if nothing more is appended.
    pub(super) fn purged(&mut self, group: u64, incarnation: u64, span: Span) {
        self.dead.insert((group, incarnation), entry_key(group, incarnation, span.end).to_vec());
        let bytes = self.shrank(group, incarnation, span);
        self.purged_bytes = self.purged_bytes.saturating_add(bytes);
        let old_bytes = self.old_bytes.entry((group, incarnation)).or_default();
        self.recent_purged_bytes = self.recent_purged_bytes.saturating_add(bytes.saturating_sub(*old_bytes));
        *old_bytes = old_bytes.saturating_sub(bytes);
        self.due |= self.purged_bytes >= self.threshold as u64;
    }

    /// All entries are dead; as that may be a lot, they are handed over next.
    pub(super) fn removed(&mut self, group: u64, incarnation: u64) {
        self.dead.insert((group, incarnation), entry_key(group, incarnation + 1, 0).to_vec());
        self.sizes.remove(&(group, incarnation));
        self.has_removal = true;
        self.due = true;
    }

    /// So many bytes were appended.
    pub(super) fn appended(&mut self, bytes: usize) {
        self.appended += bytes;
    }

    /// Whether a round would free too little for the live entries that it rewrites.
    fn is_premature(&self) -> bool {
        let live_bytes: u64 = self.sizes.values().map(|(_, bytes)| bytes).sum();
        let limit = (self.threshold as u64).saturating_mul(MAX_DEFERRED_ROUNDS).min(MAX_DEFERRED_BYTES);
        // The size of a purge is an estimate, so appends end the wait too.
        self.purged_bytes < live_bytes.saturating_mul(PURGED_PER_LIVE_BYTE).min(limit) && self.deferred_bytes < limit
    }

    /// Hands over if it is time and the reclaimer has nothing waiting. Asked when a batch has been settled.
    pub(super) fn hand_over(&mut self, has_spare_space: impl FnOnce() -> bool) {
        if self.dead.is_empty() || !(self.due || self.appended >= self.threshold) {
            return;
        }
        if !self.has_removal && self.is_premature() && has_spare_space() {
            self.deferred_bytes += std::mem::take(&mut self.appended) as u64;
            self.due = false;
            return;
        }
        let ranges: Vec<KeyRange> = self
            .dead
            .iter()
            .map(|(&(group, incarnation), end)| KeyRange {
                from: entry_key(group, incarnation, 0).to_vec(),
                end: end.clone(),
            })
            .collect();
        let skips_recent = !self.has_removal && self.recent_purged_bytes < self.threshold as u64 / 2;
        match self.reclaimer.try_send(Round { ranges, skips_recent }) {
            Ok(()) => {
                self.dead.clear();
                self.appended = 0;
                self.deferred_bytes = 0;
                self.old_bytes = self.sizes.iter().map(|(&log, &(_, bytes))| (log, bytes)).collect();
                self.purged_bytes = if skips_recent { self.recent_purged_bytes } else { 0 };
                self.recent_purged_bytes = 0;
                self.has_removal = false;
                self.due = false;
            }
            // Busy: tried again after the next batch, with what has come by then. The reclaimer's own are batches too.
            Err(TrySendError::Full(_)) => {}
            Err(TrySendError::Disconnected(_)) => self.dead.clear(),
        }
    }
}

/// The reclaimer thread: ends when the writer has ended.
pub(super) fn run(
    shared: &Weak<Shared>,
    database: &Arc<DB>,
    filter: &PurgeFilter,
    manifest: &ManifestMark,
    work: &Receiver<Round>,
) {
    let mut flushed = database.latest_sequence_number();
    for round in work {
        let Some(shared) = shared.upgrade() else { return };
        if let Err(error) = reclaim(&shared, database, filter, round, &mut flushed) {
            // Nothing is lost and the next round tries again; if the device is failing, the writer finds out.
            tracing::warn!(error = %error, "failed to reclaim the space of purged log entries; it will be tried again");
        }
        // RocksDB tells no listener of a compaction of chosen files.
        manifest.update();
    }
}

/// Runs one round. `flushed` is the sequence number up to which the previous round flushed, and is advanced.
fn reclaim(
    shared: &Shared,
    database: &DB,
    filter: &PurgeFilter,
    round: Round,
    flushed: &mut u64,
) -> Result<(), rocksdb::Error> {
    let Round { ranges, skips_recent } = round;
    drop_files(database, &ranges)?;
    let (done, swept) = Completion::channel();
    let Some(place) = shared.queue.reserve(0) else { return Ok(()) };
    place.fill(Request { group: None, record: None, operation: Operation::Sweep(ranges.clone()), done });
    if swept.wait().is_err() {
        // Closing, or failed: the writer says so to those who ask.
        return Ok(());
    }
    let previous = std::mem::replace(flushed, database.latest_sequence_number());
    // One flush for all ranges, instead of one in each compaction.
    database.flush()?;
    let mut options = CompactOptions::default();
    // Background compactions go on beside it, and the last level, where old entries are, takes part.
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    // The groups share files, so a compaction for each would rewrite a small store many times.
    let stored = database.property_int_value("rocksdb.live-sst-files-size")?.unwrap_or(u64::MAX);
    if stored <= SMALL_STORE_BYTES + FILE_BYTES * ranges.len() as u64 {
        if skips_recent {
            filter.set(ranges);
            match compact_old_files(database, previous) {
                Ok(()) => return Ok(()),
                // A background compaction may hold one of the files. The full compaction waits for it.
                Err(error) => tracing::debug!(%error, "failed to compact the old log files; compacting all files"),
            }
        }
        database.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
        return Ok(());
    }
    for range in &ranges {
        database.compact_range_opt(Some(&range.from), Some(&range.end), &options);
    }
    Ok(())
}

/// Compacts all files except those in level 0 that are newer than `sequence`.
fn compact_old_files(database: &DB, sequence: u64) -> Result<(), rocksdb::Error> {
    let mut files = database.live_files()?;
    files.retain(|file| file.level > 0 || file.smallest_seqno <= sequence);
    if files.is_empty() {
        return Ok(());
    }
    let mut options = CompactionOptions::default();
    options.set_output_file_size_limit(FILE_BYTES);
    database.compact_files(&options, files.iter().map(|file| file.name.as_str()), LAST_LEVEL)?;
    Ok(())
}

/// Drops the table files that lie wholly inside a range.
fn drop_files(database: &DB, ranges: &[KeyRange]) -> Result<(), rocksdb::Error> {
    for range in ranges {
        // RocksDB takes this end as inclusive: with the range's own end it would drop a file whose last entry is the first
        // that is alive.
        database.delete_file_in_range(&range.from, &key_before(&range.end))?;
    }
    Ok(())
}

/// The greatest key of the same length before `key`; the keys of one kind all have one length.
fn key_before(key: &[u8]) -> Vec<u8> {
    let mut before = key.to_vec();
    for byte in before.iter_mut().rev() {
        let (less, borrowed) = byte.overflowing_sub(1);
        *byte = less;
        if !borrowed {
            break;
        }
    }
    before
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use rocksdb::Options;

    use super::*;

    #[test]
    fn the_key_before_borrows_across_index_and_incarnation() {
        assert_eq!(key_before(&entry_key(1, 2, 5)), entry_key(1, 2, 4));
        assert_eq!(key_before(&entry_key(1, 2, 256)), entry_key(1, 2, 255));
        assert_eq!(key_before(&entry_key(1, 2, 0)), entry_key(1, 1, u64::MAX));
    }

    #[test]
    fn a_large_purge_is_handed_over_without_further_appends_and_a_small_one_waits() {
        let (reclaimer, work) = crossbeam_channel::bounded(1);
        let mut garbage = Garbage::new(10_000, reclaimer);
        garbage.grew(1, 1, &vec![Bytes::from(vec![0; 1000]); 20]);
        garbage.purged(1, 1, Span { from: 1, end: 3 });
        garbage.hand_over(|| false);
        assert!(work.is_empty());
        garbage.purged(1, 1, Span { from: 3, end: 15 });
        garbage.hand_over(|| false);
        assert_eq!(work.try_recv().unwrap().ranges[0].end, entry_key(1, 1, 15));
    }

    #[test]
    fn with_spare_space_a_round_waits_until_it_frees_more_than_it_rewrites() {
        for (entries, waits_at) in [(40, 29), (1000, 79)] {
            let (reclaimer, work) = crossbeam_channel::bounded(1);
            let mut garbage = Garbage::new(10_000, reclaimer);
            garbage.grew(1, 1, &vec![Bytes::from(vec![0; 1000]); entries]);
            for (from, end, is_due) in [(0, waits_at, false), (waits_at, waits_at + 1, true)] {
                garbage.purged(1, 1, Span { from, end });
                garbage.hand_over(|| true);
                assert_eq!(work.try_recv().is_ok(), is_due, "{end} of {entries} entries purged");
            }
        }
    }

    #[test]
    fn small_entries_are_not_sized_by_large_ones_that_are_already_purged() {
        let (reclaimer, work) = crossbeam_channel::bounded(1);
        let mut garbage = Garbage::new(10_000, reclaimer);
        for (from, bytes, is_due) in [(0, 5000, true), (20, 10, false)] {
            garbage.grew(1, 1, &vec![Bytes::from(vec![0; bytes]); 20]);
            garbage.purged(1, 1, Span { from, end: from + 20 });
            garbage.hand_over(|| false);
            assert_eq!(work.try_recv().is_ok(), is_due);
        }
    }

    #[test]
    fn recent_files_are_skipped_while_mostly_live_and_their_garbage_counts_towards_the_next_round() {
        let (reclaimer, work) = crossbeam_channel::bounded(1);
        let mut garbage = Garbage::new(10_000, reclaimer);
        for (appended, from, end, skips_recent) in [(20, 0, 10, false), (20, 10, 23, true), (0, 23, 30, true)] {
            garbage.grew(1, 1, &vec![Bytes::from(vec![0; 1000]); appended]);
            garbage.purged(1, 1, Span { from, end });
            garbage.hand_over(|| false);
            assert_eq!(work.try_recv().unwrap().skips_recent, skips_recent, "purge to {end}");
        }
        garbage.removed(1, 1);
        garbage.hand_over(|| false);
        assert!(!work.try_recv().unwrap().skips_recent);
    }

    #[test]
    fn compacting_old_files_drops_exactly_the_purged_entries_and_rewrites_no_recent_file() {
        let folder = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        let filter = PurgeFilter::install(&mut options);
        let database = DB::open(&options, folder.path()).unwrap();
        let [old, _] = [0..10, 10..20].map(|indexes| {
            for index in indexes {
                for group in 1..4 {
                    database.put(entry_key(group, 1, index), b"entry").unwrap();
                }
            }
            database.flush().unwrap();
            database.latest_sequence_number()
        });
        let key = |group, index| entry_key(group, 1, index).to_vec();
        filter.set([(3, 10), (1, 8)].map(|(group, end)| KeyRange { from: key(group, 0), end: key(group, end) }).into());
        compact_old_files(&database, old).unwrap();
        let files: Vec<_> = database.live_files().unwrap().iter().map(|file| (file.level, file.num_entries)).collect();
        assert_eq!(files, [(0, 30), (LAST_LEVEL, 12)]);
        for (group, first) in [(1, 8), (2, 0), (3, 10)] {
            assert!((first..20).all(|index| database.get(key(group, index)).unwrap().is_some()), "group {group}");
        }
    }

    /// One table file below level 0 with the entries 1 to 10 and nothing else.
    fn one_file(folder: &std::path::Path) -> DB {
        let mut options = Options::default();
        options.create_if_missing(true);
        let database = DB::open(&options, folder).unwrap();
        for index in 1..11 {
            database.put(entry_key(1, 1, index), b"entry").unwrap();
        }
        database.flush().unwrap();
        let mut compaction = CompactOptions::default();
        compaction.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        database.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &compaction);
        let files = database.live_files().unwrap();
        assert!(files.len() == 1 && files[0].level > 0, "level 0 is never dropped, so nothing would be shown");
        database
    }

    #[test]
    fn a_file_that_ends_with_the_first_living_entry_is_kept_and_one_that_ends_before_it_is_dropped() {
        for (first_alive, files) in [(10, 1), (11, 0)] {
            let folder = tempfile::tempdir().unwrap();
            let database = one_file(folder.path());
            let range = KeyRange { from: entry_key(1, 1, 0).to_vec(), end: entry_key(1, 1, first_alive).to_vec() };
            drop_files(&database, &[range]).unwrap();
            assert_eq!(database.live_files().unwrap().len(), files, "first living entry {first_alive}");
        }
    }
}
