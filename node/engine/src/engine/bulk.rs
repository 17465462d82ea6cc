//! Bulk load: many records at once, past the write path.
//!
//! *Sorted*: keys ascend; they are written as files on the fastest tier's device and ingested. Nothing of them is
//! visible before [`BulkLoad::finish`], everything is after, durable. *Unlogged*: any order, visible group by
//! group, without the write-ahead log: lost with the process until `finish` has flushed.

use bytes::Bytes;

use super::Engine;
use crate::batch::{check_key, check_value};
use crate::error::{EngineError, Result, printable_key};
use crate::lease::{Holder, RangeLease};
use crate::range::KeyRange;
use crate::write::bulk::{GROUP_BYTES, PATIENCE};

/// A file is closed after so many bytes.
const FILE_BYTES: u64 = 64 << 20;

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
