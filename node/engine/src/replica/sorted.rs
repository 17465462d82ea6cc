//! Ingests the sorted batches of an import as files of the slowest tier, without the WAL, a memtable or a compaction.
//!
//! The range is leased (I4), and no tier has a record in it (I2). The file is durable before the caller's records are.

use super::Replicas;
use crate::batch::RecordChange;
use crate::error::{Result, chain};
use crate::format::record::{RecordKind, RecordRef};

/// A smaller batch is cheaper as a write ...
const LEAST_BYTES: u64 = 1 << 20;
/// ... but each large one allows one small one, up to this many. Those end their shards, and a memtable with several such ends would
/// span all files between them.
const MOST_SMALL_FILES: u32 = 16;

impl Replicas {
    /// Returns whether the changes are stored. If not, the caller writes them.
    pub(super) fn ingest_sorted(&self, changes: &[RecordChange], bulk: &[usize]) -> Result<bool> {
        if bulk.is_empty() || bulk.len() != changes.len() || !self.deserves_file(changes) {
            return Ok(false);
        }
        let Some(lease) = self.mover.lease_bypass(changes, bulk) else { return Ok(false) };
        if self.locks.fences.admit(lease.range(), false).is_err() || !self.storage.is_vacant(&lease) {
            return Ok(false);
        }
        let version = changes.iter().map(|change| change.version).max().unwrap_or(0);
        self.writer.versions.observe(&self.storage.database, version)?;
        let _loading = self.locks.loading.raise(&self.locks.stripes, lease.range(), "imported");
        self.watches.note_range(lease.range());
        self.writer.loads.note_range(lease.range(), version);
        let records = changes.iter().map(|change| {
            let (version, attributes) = (change.version, change.attributes);
            let payload = change.value.as_deref().unwrap_or_default();
            (&change.key[..], RecordRef { kind: RecordKind::Value, version, attributes, payload })
        });
        // A replica must apply the batch even if the lease is revoked or the slow device is full.
        if let Err(error) = self.storage.ingest_records(&lease, self.storage.tiers.len() - 1, records) {
            tracing::debug!(error = %chain(&error), "cannot ingest a sorted batch; writing it instead");
            return self.storage.database.check().map(|()| false);
        }
        Ok(true)
    }

    fn deserves_file(&self, changes: &[RecordChange]) -> bool {
        if !changes.is_sorted_by(|left, right| left.key < right.key)
            || changes.iter().any(|change| change.added_bytes().is_none())
        {
            return false;
        }
        let is_large = changes.iter().map(RecordChange::put_bytes).sum::<u64>() >= LEAST_BYTES;
        let mut allowed = self.small_files_allowed.lock();
        let deserves = is_large || *allowed > 0;
        *allowed = if is_large { MOST_SMALL_FILES.min(*allowed + 1) } else { allowed.saturating_sub(1) };
        deserves
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::mover::race_test::open;
    use crate::{Attributes, Engine, KeyRange};

    fn puts(numbers: impl Iterator<Item = u32>, version: u64) -> Vec<RecordChange> {
        let put = |number: u32| RecordChange {
            key: number.to_be_bytes().to_vec().into(),
            value: Some(vec![version as u8; 12_000].into()),
            version,
            attributes: Attributes::NONE,
        };
        numbers.map(put).collect()
    }

    #[test]
    fn only_ascending_puts_into_an_empty_range_skip_the_memtables_and_all_equal_plain_writes() {
        let directory = tempfile::tempdir().unwrap();
        let [engine, plain] = ["bulk", "plain"].map(|name| open(&directory.path().join(name), 2));
        let mut with_delete = puts(400..500, 5);
        with_delete[0].value = None;
        let batches = [
            (puts(0..1, 1), false),
            (puts(100..200, 2), true),
            (puts(100..200, 2), false),
            (puts(199..300, 3), false),
            (puts((300..400).chain([399]), 4), false),
            (with_delete, false),
            (puts(500..600, 6), true),
            (puts(600..620, 7), true),
        ];
        let sequence = || engine.storage().database.raw().latest_sequence_number();
        for (number, (changes, is_ingested)) in (0_u8..).zip(batches) {
            let (bulk, before) = ((0..changes.len()).collect::<Vec<_>>(), sequence());
            let applied = (Bytes::from_static(b"applied"), Some(Bytes::from(vec![number])));
            engine.apply_with_bulk(&changes, &bulk, &[applied]).unwrap();
            assert_eq!(sequence() - before < changes.len() as u64, is_ingested, "batch {number}");
            let stored = engine.storage().database.get_meta(&crate::format::meta::caller(b"applied")).unwrap();
            assert_eq!(stored, Some(vec![number]));
            plain.apply_changes(&changes, &[]).unwrap();
            // A backlog of flushes would divert the next batch to the fastest tier.
            engine.storage().database.flush(1).unwrap();
        }
        let hash = |engine: &Engine| engine.logical_hash(&KeyRange::all()).unwrap();
        assert_eq!(hash(&engine), hash(&plain));
    }
}
