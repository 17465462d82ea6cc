//! The changes in the segments that the next checkpoint writes to RocksDB: all but the entries. Pure.
//!
//! Writing them again after a restart is harmless. RocksDB gets an entry only in the batch that retires its segment, so each of
//! its entries is older than every deletion that is replayed.

use std::collections::BTreeMap;

use rocksdb::WriteBatch;

use super::frame::{Change, changes};
use super::index::{Index, Location};
use crate::log::format::{
    Cursor, FormatError, STORE_KEY, entry_key, parse_index, parse_owner, parse_store_value, segmented_store_value,
};
use crate::log::group::Span;
use crate::log::request::KeyRange;

/// More deletions make a checkpoint due, which bounds their memory.
const MAX_DELETIONS: usize = 1024;

pub(super) struct Checkpoint {
    next_incarnation: u64,
    deletions: Vec<KeyRange>,
    // Sealed values, each newer than the deletions that cover it.
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Checkpoint {
    pub(super) fn new(next_incarnation: u64) -> Self {
        Self { next_incarnation, deletions: Vec::new(), records: BTreeMap::new() }
    }

    /// Takes in the durable frame at the offset `start` of a segment. Its entries go to `index`.
    pub(super) fn apply(
        &mut self,
        index: &mut Index,
        frame: &[u8],
        segment: u64,
        start: u64,
    ) -> Result<(), FormatError> {
        // A frame is smaller than 4 GiB, and a large one starts its segment.
        u32::try_from(start + frame.len() as u64).map_err(|_| FormatError::Unknown)?;
        for change in changes(frame) {
            match change? {
                Change::Set { key, value, offset } => match parse_owner(key).zip(parse_index(key)) {
                    Some((id, number)) => {
                        let offset = start as u32 + offset as u32;
                        index.push(id, number, Location { segment, offset, bytes: value.len() as u32 })?;
                    }
                    None => self.set(key, value)?,
                },
                Change::Remove { from, end } => self.remove(index, from, end),
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: &[u8]) -> Result<(), FormatError> {
        if key == STORE_KEY.as_slice() {
            self.next_incarnation = self.next_incarnation.max(parse_store_value(value)?.0);
        } else if let Some(record) = self.records.get_mut(key) {
            value.clone_into(record);
        } else {
            self.records.insert(key.to_vec(), value.to_vec());
        }
        Ok(())
    }

    fn remove(&mut self, index: &mut Index, from: &[u8], end: &[u8]) {
        let Some((id, first)) = parse_owner(from).zip(parse_index(from)) else {
            self.records.retain(|key, _| !(from..end).contains(&key.as_slice()));
            self.deletions.push(KeyRange { from: from.to_vec(), end: end.to_vec() });
            return;
        };
        // The range of a removed group ends in the next incarnation.
        let end = parse_index(end).filter(|_| parse_owner(end) == Some(id)).unwrap_or(u64::MAX);
        let span = Span { from: first, end };
        if let Some(stored) = index.in_database(id, span) {
            self.deletions.push(KeyRange { from: from.to_vec(), end: entry_key(id.0, id.1, stored.end).to_vec() });
        }
        index.remove(id, span);
    }

    pub(super) fn is_due(&self) -> bool {
        self.deletions.len() > MAX_DELETIONS
    }

    /// Moves the changes into `batch`, after which a replay starts at `cursor`.
    pub(super) fn drain_into(&mut self, batch: &mut WriteBatch, cursor: Cursor) {
        for range in self.deletions.drain(..) {
            batch.delete_range(range.from, range.end);
        }
        for (key, value) in std::mem::take(&mut self.records) {
            batch.put(key, value);
        }
        batch.put(STORE_KEY, segmented_store_value(self.next_incarnation, cursor));
    }
}
