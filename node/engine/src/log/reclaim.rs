//! Gives the space of purged and removed entries back, on a thread of its own.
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
//! A range's end is exclusive everywhere in this module except where RocksDB says otherwise.
//!
//! What a crash leaves of removed groups is found at the next opening, see `recovery`.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, TrySendError};
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};

use super::completion::Completion;
use super::format::entry_key;
use super::group::Span;
use super::options::FILE_BYTES;
use super::request::{KeyRange, Operation, Request};
use super::store::Shared;

/// The assumed size of an entry of a group that has appended none since the store was opened.
const UNKNOWN_ENTRY_BYTES: u64 = 4096;

/// Collects, on the writer thread, what can be reclaimed, and hands it over when it is time.
#[derive(Debug)]
pub(super) struct Garbage {
    // (group, incarnation) -> the key up to which its entries are dead.
    dead: HashMap<(u64, u64), Vec<u8>>,
    // (group, incarnation) -> entries and bytes that were appended since the store was opened and are not purged, to estimate the size of a purge.
    sizes: HashMap<(u64, u64), (u64, u64)>,
    appended: usize,
    purged_bytes: u64,
    threshold: usize,
    due: bool,
    reclaimer: Sender<Vec<KeyRange>>,
}

impl Garbage {
    /// Hands over to `reclaimer` after every `threshold` appended bytes.
    pub(super) fn new(threshold: usize, reclaimer: Sender<Vec<KeyRange>>) -> Self {
        Self {
            dead: HashMap::new(),
            sizes: HashMap::new(),
            appended: 0,
            purged_bytes: 0,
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

    /// The entries of `span` and all below it are dead. A large purge is handed over even if nothing more is appended.
    pub(super) fn purged(&mut self, group: u64, incarnation: u64, span: Span) {
        self.dead.insert((group, incarnation), entry_key(group, incarnation, span.end).to_vec());
        let count = span.end.saturating_sub(span.from);
        let (live_entries, live_bytes) = self.sizes.entry((group, incarnation)).or_default();
        let bytes = live_bytes.checked_div(*live_entries).unwrap_or(UNKNOWN_ENTRY_BYTES).saturating_mul(count);
        (*live_entries, *live_bytes) = (live_entries.saturating_sub(count), live_bytes.saturating_sub(bytes));
        self.purged_bytes = self.purged_bytes.saturating_add(bytes);
        self.due |= self.purged_bytes >= self.threshold as u64;
    }

    /// All entries are dead; as that may be a lot, they are handed over next.
    pub(super) fn removed(&mut self, group: u64, incarnation: u64) {
        self.dead.insert((group, incarnation), entry_key(group, incarnation + 1, 0).to_vec());
        self.sizes.remove(&(group, incarnation));
        self.due = true;
    }

    /// So many bytes were appended.
    pub(super) fn appended(&mut self, bytes: usize) {
        self.appended += bytes;
    }

    /// Hands over if it is time and the reclaimer has nothing waiting. Asked when a batch has been settled.
    pub(super) fn hand_over(&mut self) {
        if self.dead.is_empty() || !(self.due || self.appended >= self.threshold) {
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
        match self.reclaimer.try_send(ranges) {
            Ok(()) => {
                self.dead.clear();
                self.appended = 0;
                self.purged_bytes = 0;
                self.due = false;
            }
            // Busy: tried again after the next batch, with what has come by then. The reclaimer's own are batches too.
            Err(TrySendError::Full(_)) => {}
            Err(TrySendError::Disconnected(_)) => self.dead.clear(),
        }
    }
}

/// The reclaimer thread: ends when the writer has ended.
pub(super) fn run(shared: &Weak<Shared>, database: &Arc<DB>, work: &Receiver<Vec<KeyRange>>) {
    for ranges in work {
        let Some(shared) = shared.upgrade() else { return };
        if let Err(error) = reclaim(&shared, database, ranges) {
            // Nothing is lost and the next round tries again; if the device is failing, the writer finds out.
            tracing::warn!(error = %error, "failed to reclaim the space of purged log entries; it will be tried again");
        }
    }
}

fn reclaim(shared: &Shared, database: &DB, ranges: Vec<KeyRange>) -> Result<(), rocksdb::Error> {
    drop_files(database, &ranges)?;
    let (done, swept) = Completion::channel();
    let Some(place) = shared.queue.reserve(0) else { return Ok(()) };
    place.fill(Request { group: None, record: None, operation: Operation::Sweep(ranges.clone()), done });
    if swept.wait().is_err() {
        // Closing, or failed: the writer says so to those who ask.
        return Ok(());
    }
    // One flush for all ranges, instead of one in each compaction.
    database.flush()?;
    let mut options = CompactOptions::default();
    // Background compactions go on beside it, and the last level, where old entries are, takes part.
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    // The groups share files, so a compaction for each would rewrite a small store many times.
    let stored = database.property_int_value("rocksdb.live-sst-files-size")?.unwrap_or(u64::MAX);
    if stored <= FILE_BYTES * ranges.len() as u64 {
        database.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
        return Ok(());
    }
    for range in &ranges {
        database.compact_range_opt(Some(&range.from), Some(&range.end), &options);
    }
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
        garbage.hand_over();
        assert!(work.is_empty());
        garbage.purged(1, 1, Span { from: 3, end: 15 });
        garbage.hand_over();
        assert_eq!(work.try_recv().unwrap()[0].end, entry_key(1, 1, 15));
    }

    #[test]
    fn small_entries_are_not_sized_by_large_ones_that_are_already_purged() {
        let (reclaimer, work) = crossbeam_channel::bounded(1);
        let mut garbage = Garbage::new(10_000, reclaimer);
        for (from, bytes, is_due) in [(0, 5000, true), (20, 10, false)] {
            garbage.grew(1, 1, &vec![Bytes::from(vec![0; bytes]); 20]);
            garbage.purged(1, 1, Span { from, end: from + 20 });
            garbage.hand_over();
            assert_eq!(work.try_recv().is_ok(), is_due);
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
