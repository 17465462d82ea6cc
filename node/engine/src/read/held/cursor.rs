//! A scan of a held snapshot. It owns no iterator, so the engine can close or replace them between any two records.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Held;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::RecordRef;
use crate::range::KeyRange;
use crate::read::merge::Merged;
use crate::read::scan::Reach;

/// How far a cursor has read.
pub(super) struct Position {
    /// Unique among the cursors of a snapshot.
    pub(super) cursor: u64,
    pub(super) reverse: bool,
    pub(super) reach: Reach,
    range: KeyRange,
    /// Empty before the first record.
    last_data_key: Vec<u8>,
}

impl Position {
    pub(super) fn unread(&self) -> KeyRange {
        match keys::decode(&self.last_data_key) {
            None => self.range.clone(),
            Some(key) if self.reverse => self.range.until_key(key),
            Some(key) => self.range.from_key(&[key, &[0]].concat()),
        }
    }
}

/// The merged records of a part of a held snapshot, tombstones included.
pub(crate) struct Cursor {
    held: Arc<Held>,
    position: Position,
    key_buffer: Vec<u8>,
}

impl Cursor {
    pub(super) fn new(held: &Arc<Held>, range: KeyRange, reverse: bool, reach: Reach) -> Self {
        let cursor = held.cursors.fetch_add(1, Ordering::Relaxed);
        let position = Position { cursor, reverse, reach, range, last_data_key: Vec::new() };
        Self { held: Arc::clone(held), position, key_buffer: Vec::new() }
    }

    pub(crate) fn unread(&self) -> KeyRange {
        self.position.unread()
    }

    pub(crate) fn next_record(&mut self) -> Result<Option<Merged>> {
        self.next_with(Merged::copy_of)
    }

    /// Lends the next record to `take`, with its data key and its tier, and moves past it.
    pub(crate) fn next_with<T>(&mut self, take: impl FnOnce(&[u8], RecordRef<'_>, usize) -> T) -> Result<Option<T>> {
        let taken = self.held.view.lock().next_with(&self.position, |data_key, record, tier| {
            data_key.clone_into(&mut self.key_buffer);
            take(data_key, record, tier)
        })?;
        if taken.is_some() {
            std::mem::swap(&mut self.position.last_data_key, &mut self.key_buffer);
        }
        Ok(taken)
    }

    /// Closes its iterators until the next record, if they can be reopened.
    pub(crate) fn close_iterators(&self) {
        // Async callers must not wait for the spill of a slow tier, which holds the lock while it reads.
        if self.held.is_attached() {
            self.held.view.lock().close_iterators(|cursor| cursor == self.position.cursor);
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.close_iterators();
    }
}
