//! A durable queue of ranges in which a small write has superseded much data: a range delete, a wipe under a snapshot, or a batch of stubs.
//!
//! Neither RocksDB nor the reclaimer's regular pass would notice them in the slowest tier. An entry is part of the write's own
//! batch, so a restart does not leak the space.

use rocksdb::{ReadOptions, WriteBatch};
use xxhash_rust::xxh3::xxh3_64;

use super::deletes::joined;
use super::{Mover, Reclaimer};
use crate::error::{EngineError, Result, RocksContext};
use crate::format::meta::DEAD_RANGE;
use crate::range::KeyRange;

/// The entries of one pass.
const MAX_ENTRIES: usize = 1024;

impl Mover {
    /// Adds a queue entry to the batch that supersedes the range's data.
    pub(crate) fn stage_dead_range(&self, batch: &mut WriteBatch, range: &KeyRange) -> Result<()> {
        let value = serde_json::to_vec(range)
            .map_err(|error| EngineError::Invalid(format!("cannot encode a key range: {error}")))?;
        let sequence = self.storage.database.raw().latest_sequence_number();
        // Concurrent writers may read the same sequence number.
        let key = [&[DEAD_RANGE][..], &sequence.to_be_bytes(), &xxh3_64(&value).to_be_bytes()].concat();
        batch.put_cf(self.storage.database.meta(), key, value);
        Ok(())
    }

    /// Reclaims the oldest queued ranges. They stay queued if the pass is incomplete.
    pub(crate) fn reclaim_dead_ranges(&self) -> Result<()> {
        let (ranges, dequeue) = self.unpinned_dead_ranges()?;
        if ranges.is_empty() || !Reclaimer::new(self).run_within(&joined(ranges))? {
            return Ok(());
        }
        // Closing the store aborts a compaction without an error.
        self.storage.check_open()?;
        self.storage.database.write(&dequeue, &self.storage.database.wal, "dequeue reclaimed ranges")
    }

    /// The queued ranges whose data no snapshot holds, and the batch that dequeues them.
    fn unpinned_dead_ranges(&self) -> Result<(Vec<KeyRange>, WriteBatch)> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound([DEAD_RANGE + 1]);
        let mut entries = self.storage.database.raw().raw_iterator_cf_opt(self.storage.database.meta(), options);
        entries.seek([DEAD_RANGE]);
        let (mut ranges, mut dequeue) = (Vec::new(), WriteBatch::default());
        while let Some((key, value)) = entries.item() {
            let sequence = key[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
            if ranges.len() == MAX_ENTRIES || self.storage.database.has_snapshot_from(sequence) {
                break;
            }
            let corrupt = |error| EngineError::Invalid(format!("a range in the reclaim queue is corrupt: {error}"));
            ranges.push(serde_json::from_slice(value).map_err(corrupt)?);
            dequeue.delete_cf(self.storage.database.meta(), key);
            entries.next();
        }
        entries.status().attempting("read the reclaim queue")?;
        Ok((ranges, dequeue))
    }
}
