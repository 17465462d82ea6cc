//! The writes of a [`BulkLoad`](crate::BulkLoad).

use std::time::Duration;

use bytes::Bytes;
use rocksdb::{SstFileWriter, WriteBatch};

use super::Writer;
use crate::error::{EngineError, Result, RocksContext};
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::lease::Holder;
use crate::range::KeyRange;
use crate::stripes::Stripes;

/// How long a load waits for another range operation.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// Unlogged records are written in groups of so many bytes.
pub(crate) const GROUP_BYTES: usize = 1 << 20;

impl Writer {
    pub(crate) fn write_sorted(&self, records: &[(Bytes, Bytes)], version: u64) -> Result<std::path::PathBuf> {
        let file = self.storage.incoming_file(0, version);
        self.write_sorted_to(&file, records, version).inspect_err(|_| {
            // Nobody else knows of it.
            let _ = std::fs::remove_file(&file);
        })?;
        Ok(file)
    }

    fn write_sorted_to(&self, file: &std::path::Path, records: &[(Bytes, Bytes)], version: u64) -> Result<()> {
        let options = self.storage.database.tier_options(0);
        let mut writer = SstFileWriter::create(&options);
        writer.open(file).attempting("create a bulk load file")?;
        let mut buffer = Vec::new();
        for (key, value) in records {
            record::encode_into(RecordKind::Value, version, value, &mut buffer);
            writer.put(keys::encode(key), &buffer).attempting("write a bulk load file")?;
            self.placer.heat.record_write(key, value.len());
        }
        writer.finish().attempting("sync a bulk load file")
    }

    /// Ingests loaded files. Writers of the range are refused meanwhile. The records got their version when the load
    /// began: if anything in the range was changed since, the load is refused, or versions would go backwards.
    pub(crate) fn ingest_loaded(&self, range: &KeyRange, version: u64, files: Vec<std::path::PathBuf>) -> Result<()> {
        let lease = self.locks.leases.acquire(&self.storage.database, range, Holder::RangeOperation, PATIENCE)?;
        self.locks.fences.admit(range, false)?;
        let _fence = self.locks.fences.raise(&self.locks.stripes, range, "bulk loaded");
        // What is queued is older than the load, or the load is refused: it must not be written over the records.
        self.storage.buffered.flush(&self.storage.database)?;
        if let Some(changed) = self.loads.changed_since(range, version) {
            return Err(EngineError::Invalid(format!(
                "keys in {changed:?} were written or deleted during the bulk load; nothing was loaded, load again"
            )));
        }
        self.loads.note_range(range, version);
        let ingested = self.storage.ingest_synced(&lease, 0, files);
        // It may fail after the files are in: what is cached is older than they are.
        self.reader.row_cache.renew(range);
        ingested
    }

    pub(crate) fn flush_unlogged(&self) -> Result<()> {
        let flushed = self.storage.database.raw().flush_cf(self.storage.database.tier(0));
        self.storage.database.judge(flushed, "flush an unlogged bulk load")?;
        self.versions.all_logged();
        Ok(())
    }

    pub(crate) fn write_unlogged(&self, records: &[(Bytes, Bytes)]) -> Result<()> {
        self.storage.admit_write()?;
        let mut stripes: Vec<_> = records.iter().map(|(key, _)| Stripes::of(key)).collect();
        let _writer = self.locks.stripes.write_many(&mut stripes);
        self.storage.buffered.flush_before(&self.storage.database, records.iter().map(|(key, _)| key.as_ref()))?;
        let version = self.versions.next(&self.storage.database)?;
        let mut batch = WriteBatch::with_capacity_bytes(GROUP_BYTES * 2);
        let mut buffer = Vec::new();
        for (key, value) in records {
            self.locks.fences.check(key)?;
            self.loads.note(key, version);
            self.reader.row_cache.remove(key);
            record::encode_into(RecordKind::Value, version, value, &mut buffer);
            batch.put_cf(self.storage.database.tier(0), keys::encode(key), &buffer);
            self.placer.heat.record_write(key, value.len());
        }
        self.versions.note_unlogged(version);
        self.storage.database.write(&batch, &self.storage.database.no_wal, "write an unlogged bulk load")
    }
}
