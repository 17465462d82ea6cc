//! Where the live entries lie in the segments. Reflects only durable changes. Pure.
//!
//! The indexed entries of a log are its last ones, without a gap. Those before them are in RocksDB.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use crate::log::format::FormatError;
use crate::log::group::Span;

/// A group and its incarnation.
pub(in crate::log) type LogId = (u64, u64);

/// The place of an entry's sealed value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::log) struct Location {
    pub(in crate::log) segment: u64,
    pub(in crate::log) offset: u32,
    pub(in crate::log) bytes: u32,
}

#[derive(Debug, Default)]
pub(in crate::log) struct Index {
    // None is empty.
    logs: BTreeMap<LogId, Log>,
    live: BTreeMap<u64, Live>,
    first_segment: u64,
}

#[derive(Debug)]
struct Log {
    first: u64,
    locations: VecDeque<Location>,
}

/// The live entries of a segment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Live {
    pub(super) entries: usize,
    pub(super) bytes: u64,
}

impl Log {
    fn end(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    /// The positions of the entries `from..end`, as far as they are here.
    fn positions(&self, from: u64, end: u64) -> Range<usize> {
        let position = |index: u64| (index.clamp(self.first, self.end()) - self.first) as usize;
        position(from)..position(end.max(from))
    }

    fn count_before(&self, segment: u64) -> usize {
        self.locations.partition_point(|location| location.segment < segment)
    }

    /// Removes a prefix or a suffix.
    fn remove(&mut self, positions: Range<usize>) {
        if positions.start == 0 {
            self.first += positions.end as u64;
        }
        self.locations.drain(positions);
        self.locations.shrink_to(2 * self.locations.len());
    }
}

impl Index {
    /// Adds the next entry of a log.
    pub(super) fn push(&mut self, id: LogId, index: u64, location: Location) -> Result<(), FormatError> {
        let log = self.logs.entry(id).or_insert_with(|| Log { first: index, locations: VecDeque::new() });
        if index != log.end() {
            return Err(FormatError::Unknown);
        }
        log.locations.push_back(location);
        let live = self.live.entry(location.segment).or_default();
        live.entries += 1;
        live.bytes += u64::from(location.bytes);
        Ok(())
    }

    /// Removes a prefix or a suffix of a log.
    pub(super) fn remove(&mut self, id: LogId, span: Span) {
        let Some(log) = self.logs.get_mut(&id) else { return };
        let positions = log.positions(span.from, span.end);
        for location in log.locations.range(positions.clone()) {
            if let Some(live) = self.live.get_mut(&location.segment) {
                live.entries -= 1;
                live.bytes -= u64::from(location.bytes);
            }
        }
        log.remove(positions);
        if log.locations.is_empty() {
            self.logs.remove(&id);
        }
    }

    /// Forgets the segments before `segment`.
    pub(super) fn retire_before(&mut self, segment: u64) {
        self.first_segment = segment;
        self.live = self.live.split_off(&segment);
        self.logs.retain(|_, log| {
            let count = log.count_before(segment);
            log.remove(0..count);
            !log.locations.is_empty()
        });
    }

    /// Whether the file of a segment may have been overwritten or deleted.
    pub(in crate::log) fn is_retired(&self, segment: u64) -> bool {
        segment < self.first_segment
    }

    /// The indexed entries of a log.
    pub(in crate::log) fn span(&self, id: LogId) -> Option<Span> {
        self.logs.get(&id).map(|log| Span { from: log.first, end: log.end() })
    }

    /// The part of `span` that lies before the indexed entries.
    pub(in crate::log) fn in_database(&self, id: LogId, span: Span) -> Option<Span> {
        let end = self.logs.get(&id).map_or(span.end, |log| log.first.min(span.end));
        (span.from < end).then_some(Span { from: span.from, end })
    }

    /// The locations of the indexed entries of `span`.
    pub(in crate::log) fn locations(&self, id: LogId, span: Span) -> impl Iterator<Item = Location> {
        let log = self.logs.get(&id);
        log.into_iter().flat_map(move |log| log.locations.range(log.positions(span.from, span.end)).copied())
    }

    /// The live entries of the segments before `segment`, in file order.
    pub(super) fn entries_before(&self, segment: u64) -> Vec<(Location, LogId, u64)> {
        let mut entries = Vec::new();
        for (&id, log) in &self.logs {
            let locations = log.locations.range(..log.count_before(segment));
            entries.extend(locations.zip(log.first..).map(|(&location, index)| (location, id, index)));
        }
        entries.sort_unstable();
        entries
    }

    pub(super) fn live(&self, segment: u64) -> Live {
        self.live.get(&segment).copied().unwrap_or_default()
    }
}
