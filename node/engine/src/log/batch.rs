//! Turns requests into changes of keys, and commits such changes to RocksDB.

use std::io::IoSlice;
use std::sync::Arc;

use rocksdb::{DB, WriteBatch, WriteOptions};

use super::error::StorageFailure;
use super::format::{STORE_KEY, entry_key, group_key, seal, state_key};
use super::options::synced_writes;
use super::request::{Operation, Request};
use crate::synced_mark::SyncedMark;

/// Changes that become durable together.
pub(super) trait Batch {
    /// Stores the sealed payload.
    fn set(&mut self, key: &[u8], payload: &[u8]) -> Result<(), StorageFailure>;
    /// Deletes the keys `from..end`.
    fn remove(&mut self, from: &[u8], end: &[u8]);
}

impl Batch for WriteBatch {
    fn set(&mut self, key: &[u8], payload: &[u8]) -> Result<(), StorageFailure> {
        let head = seal(key, payload);
        self.put_vectored(&[IoSlice::new(key)], &[IoSlice::new(&head), IoSlice::new(payload)])
            .map_err(StorageFailure::Build)
    }

    fn remove(&mut self, from: &[u8], end: &[u8]) {
        self.delete_range(from, end);
    }
}

/// Adds the changes of `requests`, and raises `next_incarnation` above those of their groups.
pub(super) fn fill(
    batch: &mut impl Batch,
    requests: &[Request],
    next_incarnation: &mut u64,
) -> Result<(), StorageFailure> {
    for request in requests {
        if let (Some(group), Some(record)) = (&request.group, &request.record) {
            batch.set(&group_key(group.id), &record.encode())?;
            if record.incarnation >= *next_incarnation {
                *next_incarnation = record.incarnation + 1;
                batch.set(&STORE_KEY, &next_incarnation.to_be_bytes())?;
            }
        }
        add(batch, request)?;
    }
    Ok(())
}

fn add(batch: &mut impl Batch, request: &Request) -> Result<(), StorageFailure> {
    if let Operation::Sweep(ranges) = &request.operation {
        for range in ranges {
            batch.remove(&range.from, &range.end);
        }
    }
    let Some(group) = &request.group else { return Ok(()) };
    let (id, incarnation) = (group.id, group.incarnation);
    match &request.operation {
        Operation::Append { first, payloads } => {
            for (payload, index) in payloads.iter().zip(*first..) {
                batch.set(&entry_key(id, incarnation, index), payload)?;
            }
        }
        Operation::Truncate(span) | Operation::Purge(Some(span)) => {
            batch.remove(&entry_key(id, incarnation, span.from), &entry_key(id, incarnation, span.end));
        }
        Operation::SaveState { key, value } | Operation::NoteState { key, value } => {
            batch.set(&state_key(id, incarnation, *key as u8), value)?;
        }
        Operation::Remove => {
            batch.remove(&group_key(id), &[&group_key(id)[..], &[0]].concat());
            batch.remove(&state_key(id, incarnation, 0), &state_key(id, incarnation + 1, 0));
            batch.remove(&entry_key(id, incarnation, 0), &entry_key(id, incarnation + 1, 0));
        }
        Operation::Nothing | Operation::Purge(None) | Operation::Sweep(_) => {}
    }
    Ok(())
}

/// The only writer of the store's RocksDB.
pub(super) struct Committer {
    database: Arc<DB>,
    synced: WriteOptions,
    mark: SyncedMark,
}

impl Committer {
    pub(super) fn new(database: Arc<DB>, mark: SyncedMark) -> Self {
        Self { database, synced: synced_writes(), mark }
    }

    /// Writes and syncs a batch.
    pub(super) fn commit(&self, batch: &WriteBatch) -> Result<(), StorageFailure> {
        self.database.write_opt(batch, &self.synced).map_err(StorageFailure::Write)?;
        // This is the only writer, so the latest sequence number is this batch's.
        self.mark.write(self.database.latest_sequence_number()).map_err(StorageFailure::Mark)
    }
}
