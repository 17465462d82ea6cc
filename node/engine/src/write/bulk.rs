//! Bulk load: many records at once, past the write path.
//!
//! *Sorted*: keys ascend; they are written as files on the fastest tier's device and ingested. Nothing of them is
//! visible before [`BulkLoad::finish`], everything is after, durable. *Unlogged*: any order, visible group by
//! group, without the write-ahead log: lost with the process until `finish` has flushed.

use std::time::Duration;

use bytes::Bytes;
use rocksdb::{SstFileWriter, WriteBatch};

use super::Writer;
use super::batch::{check_key, check_value};
use super::stripes::Stripes;
use crate::engine::Engine;
use crate::error::{EngineError, Result, RocksContext, printable_key};
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::lease::{Holder, RangeLease};
use crate::range::KeyRange;

/// How long a load waits for another range operation.
const PATIENCE: Duration = Duration::from_secs(30);
/// A file is closed after so many bytes.
const FILE_BYTES: u64 = 64 << 20;
/// Unlogged records are written in groups of so many bytes.
const GROUP_BYTES: usize = 1 << 20;

/// How a bulk load goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BulkMode {
    /// Ascending keys, ingested as files.
    Sorted,
    /// Any order, without the write-ahead log.
    Unlogged,
}

/// A bulk load under way. Dropping a sorted one loads nothing.
#[must_use = "a sorted bulk load takes effect at `finish`"]
pub struct BulkLoad {
    engine: Engine,
    mode: BulkMode,
    /// Taken and not spilled yet: up to a file's bytes of a sorted load, a group's of an unlogged one, and one record more.
    pending: Vec<(Bytes, Bytes)>,
    pending_bytes: usize,
    last: Option<Bytes>,
    /// Sorted: files that were written and not ingested yet, each ascending and above the one before.
    files: Vec<std::path::PathBuf>,
    first: Option<Bytes>,
    version: u64,
    /// Those that were taken.
    records: u64,
    /// Unlogged: keeps the mover away. A record without a log must not become durable below an older one that has one.
    no_moves: Option<RangeLease>,
}

impl BulkLoad {
    pub(crate) fn new(engine: Engine, mode: BulkMode) -> Result<Self> {
        let writer = engine.writer();
        writer.storage.admit_write()?;
        let no_moves = match mode {
            BulkMode::Sorted => None,
            BulkMode::Unlogged => {
                let all = KeyRange::all();
                Some(writer.locks.leases.acquire(&writer.storage.database, &all, Holder::RangeOperation, PATIENCE)?)
            }
        };
        if mode == BulkMode::Sorted {
            writer.loads.begin();
        }
        let mut load = Self {
            engine,
            mode,
            pending: Vec::new(),
            pending_bytes: 0,
            last: None,
            files: Vec::new(),
            first: None,
            version: 0,
            records: 0,
            no_moves,
        };
        let writer = load.engine.writer();
        load.version = writer.versions.next(&writer.storage.database)?;
        Ok(load)
    }

    /// Takes a record; now and then that writes those before it.
    ///
    /// # Errors
    /// When key or value is longer than allowed, a sorted load's keys do not ascend, or the records before this one cannot
    /// be written now: for want of space, or since one lies in a range that is wiped or installed. This record was not
    /// taken, the ones before it are kept: put it again later, or give the load up.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<()> {
        let (key, value) = (key.into(), value.into());
        check_key(&key)?;
        check_value(&value)?;
        if self.mode == BulkMode::Sorted && self.last.as_ref().is_some_and(|last| *last >= key) {
            return Err(EngineError::Invalid(format!(
                "keys of a sorted bulk load must ascend, but {} does not; sort the input or use an unlogged load",
                printable_key(&key)
            )));
        }
        // Before the record is taken: whoever is refused may repeat the call.
        let full = match self.mode {
            BulkMode::Sorted => FILE_BYTES as usize,
            BulkMode::Unlogged => GROUP_BYTES,
        };
        if self.pending_bytes >= full {
            self.spill()?;
        }
        self.pending_bytes += key.len() + value.len();
        self.records += 1;
        if self.first.is_none() {
            self.first = Some(key.clone());
        }
        self.last = Some(key.clone());
        self.pending.push((key, value));
        Ok(())
    }

    /// Writes what is pending. Where that fails it stays pending: it was answered as taken.
    fn spill(&mut self) -> Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let writer = self.engine.writer();
        match self.mode {
            BulkMode::Sorted => {
                writer.storage.admit_write()?;
                let file = writer.write_sorted(&self.pending, self.version)?;
                self.files.push(file);
            }
            BulkMode::Unlogged => writer.write_unlogged(&self.pending)?,
        }
        self.pending.clear();
        self.pending_bytes = 0;
        Ok(())
    }

    /// Makes everything visible and durable; returns how many records.
    ///
    /// # Errors
    /// When the last records cannot be written or a file cannot be ingested: a sorted load has then loaded nothing, an
    /// unlogged one what it wrote before.
    pub fn finish(mut self) -> Result<u64> {
        self.spill()?;
        let writer = self.engine.writer();
        match self.mode {
            BulkMode::Sorted => {
                if let (Some(first), Some(last)) = (&self.first, &self.last) {
                    let range =
                        KeyRange::all().from_key(first).until_key(KeyRange::single(last).end().unwrap_or_default());
                    writer.ingest_loaded(&range, self.version, self.files.clone())?;
                }
            }
            BulkMode::Unlogged => {
                writer.flush_unlogged()?;
                self.no_moves = None;
            }
        }
        writer.storage.stats.loaded.add(self.records);
        Ok(self.records)
    }
}

impl Drop for BulkLoad {
    fn drop(&mut self) {
        if self.mode == BulkMode::Sorted {
            self.engine.writer().loads.end();
        }
        for file in &self.files {
            // A file that was ingested has left its name. What is left of them goes when the store opens next.
            let _ = std::fs::remove_file(file);
        }
        // Ended early, its records are in the store without a log all the same: none may move before it is in a file.
        if let Some(no_moves) = self.no_moves.take()
            && let Err(error) = self.engine.writer().flush_unlogged()
        {
            tracing::error!(
                %error,
                "cannot flush an unlogged bulk load, so it is in memory only; tier moves are suspended until the \
                 store is reopened"
            );
            std::mem::forget(no_moves);
        }
    }
}

impl Writer {
    fn write_sorted(&self, records: &[(Bytes, Bytes)], version: u64) -> Result<std::path::PathBuf> {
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
    fn ingest_loaded(&self, range: &KeyRange, version: u64, files: Vec<std::path::PathBuf>) -> Result<()> {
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

    fn flush_unlogged(&self) -> Result<()> {
        let flushed = self.storage.database.raw().flush_cf(self.storage.database.tier(0));
        self.storage.database.judge(flushed, "flush an unlogged bulk load")?;
        self.versions.all_logged();
        Ok(())
    }

    fn write_unlogged(&self, records: &[(Bytes, Bytes)]) -> Result<()> {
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
