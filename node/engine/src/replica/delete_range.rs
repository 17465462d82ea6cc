//! Range deletes: one WAL batch of bounded size, however many keys the range has.
//!
//! A large range gets a RocksDB range tombstone in every tier. That interrupts the tier moves in the range, which may hold
//! deleted records in memory. A small range gets a tombstone record per key instead, so that frequent deletes neither starve
//! eviction nor pile up range tombstones.

use bytes::Bytes;
use rocksdb::WriteBatch;

use super::Replicas;
use super::apply::CallerRecord;
use crate::batch::RecordChange;
use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{RecordKind, RecordRef};
use crate::limits::{MAX_VERSION, STRIPES};
use crate::range::KeyRange;
use crate::read::scan::Reach;

/// A small range has at most so many records, tombstones included, and takes at most so many bytes.
const SMALL_RECORDS: usize = 1024;
const SMALL_BYTES: u64 = 1 << 20;

impl Replicas {
    pub(crate) fn delete_range(&self, range: &KeyRange, records: &[CallerRecord]) -> Result<()> {
        if range.end().is_some_and(|end| end <= range.start()) {
            return self.apply_changes(&[], records);
        }
        self.storage.database.check()?;
        self.locks.fences.admit(range, false)?;
        if let Some(deletes) = self.point_deletes(range) {
            return self.apply_changes(&deletes, records);
        }
        let timer = self.storage.stats.write_timer(&self.storage.environment);
        let no_checkpoint = self.locks.tier_capture.lock();
        self.locks.leases.without_movers(range, || self.write_range_tombstones(range, records))?;
        drop(no_checkpoint);
        self.storage.quarantine.lift(&self.storage.database, range);
        self.storage.stats.wrote(timer, true, &self.storage.environment);
        self.writer.observer.replaced(range);
        Ok(())
    }

    /// A delete for each key. `None` if the range is large, or unreadable: range tombstones need no read.
    fn point_deletes(&self, range: &KeyRange) -> Option<Vec<RecordChange>> {
        if self.storage.tier_bytes(range).ok()?.iter().sum::<u64>() > SMALL_BYTES {
            return None;
        }
        let delete = |data_key: &[u8], record: RecordRef<'_>, _tier: usize| {
            (record.kind != RecordKind::Tombstone).then(|| RecordChange {
                key: Bytes::copy_from_slice(keys::decode(data_key).unwrap_or(data_key)),
                value: None,
                // Not above any later write of the key (I2).
                version: record.version.saturating_add(1).min(MAX_VERSION),
                attributes: Attributes::NONE,
            })
        };
        let snapshot = self.reader.snapshot().ok()?;
        let (mut merge, mut deletes) = (snapshot.merge(range, false, Reach::Few), Vec::new());
        for _ in 0..=SMALL_RECORDS {
            match merge.next_with(delete).ok()? {
                Some(change) => deletes.extend(change),
                None => return Some(deletes),
            }
        }
        None
    }

    fn write_range_tombstones(&self, range: &KeyRange, records: &[CallerRecord]) -> Result<()> {
        let (mut batch, (start, end)) = (WriteBatch::default(), keys::bounds(range));
        (0..self.storage.tiers.len())
            .for_each(|tier| batch.delete_range_cf(self.storage.database.tier(tier), &start, &end));
        self.stage_records(&mut batch, records);
        // As a write to every stripe, it keeps values that were read earlier from being cached or promoted later.
        let _writer = self.locks.stripes.write_many(&mut (0..STRIPES as u32).collect());
        self.storage.buffered.flush(&self.storage.database)?;
        self.reader.row_cache.renew(range);
        self.watches.note_range(range);
        self.writer.loads.note_range(range, self.writer.versions.last() + 1);
        self.mover.stage_dead_range(&mut batch, range)?;
        self.storage.database.write(&batch, &self.storage.database.wal, "delete a range")
    }
}
