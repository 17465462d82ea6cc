//! Reads runs of entries: the durable ones from RocksDB and the segments, checked one by one, the recent ones from the tail.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, DBRawIterator, ReadOptions};

use super::error::LogError;
use super::format::{FormatError, SEAL_BYTES, entry_key, parse_index, unseal};
use super::group::{Group, Span};
use super::segments::files::{self, SegmentReader};
use super::segments::{Index, Location};
use super::tail::Tail;

/// Reads what there is of `range`, up to `max_bytes` of payload but at least one entry.
///
/// Ends of the range that the log does not have (purged, or not appended yet) are left out; what is returned has no gap.
pub(super) fn read(
    database: &DB,
    index: &Mutex<Index>,
    group: &Group,
    range: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<(u64, Bytes)>, LogError> {
    loop {
        let mut run = Run::new(max_bytes);
        let state = group.state.lock();
        let Some((start, end)) = state.part_of(&range).filter(|_| !state.removed) else { return Ok(Vec::new()) };
        let tail_start = state.tail.start().clamp(start, end);
        // Everything below the tail is durable. The locations and the iterator are snapshots taken under the group's lock, so
        // later truncations and purges do not reach them. The iterator comes second: RocksDB gets an entry before the index
        // forgets it.
        let (indexed, locations) = locate(&index.lock(), group, Span { from: start, end: tail_start }, max_bytes);
        let stored = (start < indexed).then(|| iterate(database, group, indexed));
        let recent = in_memory(&state.tail, tail_start..end, max_bytes);
        drop(state);

        if let Some(iterator) = stored
            && !read_durable(iterator, group, start..indexed, &mut run)?
        {
            return Ok(run.entries);
        }
        let is_complete = read_segments(database.path(), group, indexed..tail_start, &locations, &mut run);
        if locations.first().is_some_and(|oldest| index.lock().is_retired(oldest.segment)) {
            // The file may have been recycled during the read. Its live entries are in RocksDB now.
            continue;
        }
        if is_complete? {
            for (number, payload) in recent {
                let bytes = payload.len();
                if !run.push(number, || payload, bytes) {
                    break;
                }
            }
        }
        return Ok(run.entries);
    }
}

fn payload_bytes(location: Location) -> usize {
    (location.bytes as usize).saturating_sub(SEAL_BYTES)
}

/// The index from which `span` is in segments, and the locations from there up to the first that exceeds `max_bytes`.
fn locate(index: &Index, group: &Group, span: Span, max_bytes: usize) -> (u64, Vec<Location>) {
    let id = (group.id, group.incarnation);
    let mut spent = 0_usize;
    let locations = index.locations(id, span).take_while(|&location| {
        let has_room = spent <= max_bytes;
        spent = spent.saturating_add(payload_bytes(location));
        has_room
    });
    (index.in_database(id, span).map_or(span.from, |stored| stored.end), locations.collect())
}

/// Adds the entries of `range`, which lie at `locations`; `false` when the limit was reached.
fn read_segments(
    directory: &Path,
    group: &Group,
    range: Range<u64>,
    locations: &[Location],
    run: &mut Run,
) -> Result<bool, LogError> {
    let mut reader = SegmentReader::new(directory);
    let mut locations = locations.iter().copied();
    for index in range {
        let location = locations.next();
        if !run.fits(location.map_or(0, payload_bytes)) {
            return Ok(false);
        }
        let Some(location) = location else { return Err(LogError::MissingEntry { group: group.id, index }) };
        let value = reader.read(location, locations.clone()).map_err(|source| LogError::Folder {
            path: files::path(directory, location.segment),
            source: Arc::new(source),
        })?;
        let payload = unseal(&entry_key(group.id, group.incarnation, index), value)
            .map_err(|source| LogError::CorruptEntry { group: group.id, index, source })?;
        run.push(index, || Bytes::copy_from_slice(payload), payload.len());
    }
    Ok(true)
}

/// As [`read`], where that needs no device; `None` where it does.
pub(super) fn read_recent(group: &Group, range: &Range<u64>, max_bytes: usize) -> Option<Vec<(u64, Bytes)>> {
    let state = group.state.lock();
    let Some((start, end)) = state.part_of(range) else { return Some(Vec::new()) };
    (start >= state.tail.start()).then(|| in_memory(&state.tail, start..end, max_bytes))
}

fn in_memory(tail: &Tail, range: Range<u64>, max_bytes: usize) -> Vec<(u64, Bytes)> {
    let mut run = Run::new(max_bytes);
    for (index, payload) in tail.from(range.start).take_while(|&(index, _)| index < range.end) {
        if !run.push(index, || payload.clone(), payload.len()) {
            break;
        }
    }
    run.entries
}

/// Entries collected under a limit of bytes.
struct Run {
    entries: Vec<(u64, Bytes)>,
    spent: usize,
    limit: usize,
}

impl Run {
    const fn new(limit: usize) -> Self {
        Self { entries: Vec::new(), spent: 0, limit }
    }

    /// The first entry always fits, so that a reader gets on.
    fn fits(&self, bytes: usize) -> bool {
        self.entries.is_empty() || self.spent.saturating_add(bytes) <= self.limit
    }

    /// Adds an entry if it fits.
    fn push(&mut self, index: u64, payload: impl FnOnce() -> Bytes, bytes: usize) -> bool {
        if !self.fits(bytes) {
            return false;
        }
        self.spent = self.spent.saturating_add(bytes);
        self.entries.push((index, payload()));
        true
    }
}

/// An iterator that was not moved yet: moving it may read from the device, which nobody should wait for under a lock.
fn iterate<'d>(database: &'d DB, group: &Group, end: u64) -> DBRawIterator<'d> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(entry_key(group.id, group.incarnation, end));
    database.raw_iterator_opt(options)
}

/// Adds the entries of `range`; `false` when the limit was reached. Every index of the range must be there.
fn read_durable(
    mut iterator: DBRawIterator<'_>,
    group: &Group,
    range: Range<u64>,
    run: &mut Run,
) -> Result<bool, LogError> {
    let id = group.id;
    iterator.seek(entry_key(id, group.incarnation, range.start));
    for index in range {
        let Some((key, value)) = iterator.item() else {
            return Err(match iterator.status() {
                Err(source) => LogError::Read { group: id, index, source },
                Ok(()) => LogError::MissingEntry { group: id, index },
            });
        };
        match parse_index(key) {
            Some(found) if found == index => {}
            Some(_) => return Err(LogError::MissingEntry { group: id, index }),
            None => return Err(LogError::CorruptEntry { group: id, index, source: FormatError::Unknown }),
        }
        let payload = unseal(key, value).map_err(|source| LogError::CorruptEntry { group: id, index, source })?;
        if !run.push(index, || Bytes::copy_from_slice(payload), payload.len()) {
            return Ok(false);
        }
        iterator.next();
    }
    Ok(true)
}
