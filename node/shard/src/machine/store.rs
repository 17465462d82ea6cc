//! Where a replica's data and records are: the engine, or memory for simulations, where every step must be repeatable.

use std::path::{Path, PathBuf};

use super::hashes::HashDone;
use crate::command::Load;
use crate::operation::detailed;
use crate::program::RecordSource;
use bytes::Bytes;
use thermocline_engine::{
    ApplyBatch, ApplyEntry, CallerRecord, Durability, Effort, Engine, EngineError, Export, KeyRange, LogicalHash,
    Mutation, RecordChange, RecordType, StagedExport, WriteOutcome,
};
use thermocline_proto::v1::DetailedRecord;

/// A record as a reader gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// The value.
    pub value: Bytes,
    /// Its version.
    pub version: u64,
}

/// A replica's records and a shard's data, both of one moment.
#[derive(Debug)]
pub struct Exported {
    /// The records, under the keys they have.
    pub records: Vec<(Bytes, Bytes)>,
    /// The data of the range.
    pub data: ExportedData,
}

/// Data on its way from one store to another.
#[derive(Debug)]
pub enum ExportedData {
    /// None: of a witness, or of a shard that has not begun.
    Nothing,
    /// An engine's export, which is made as it is taken.
    Stream(Box<Export>),
    /// An engine's export that was written to a folder.
    Folder(PathBuf),
    /// An engine's export that has arrived, and was checked by the engine that is to install it.
    Staged(Box<StagedExport>),
    /// What was in memory.
    Records(Vec<(Bytes, StoredRecord)>),
}

impl ExportedData {
    /// Takes all of a stream into a new folder, from which it can be installed; nothing of other data.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn gather_in(&mut self, folder: &Path) -> Result<(), EngineError> {
        if let Self::Stream(export) = self {
            export.write_to(folder)?;
            *self = Self::Folder(folder.to_owned());
        }
        Ok(())
    }
}

/// Finds the range to export in the records that are exported with it; `None`: there is no data to export.
pub type RangeOf<'a> = &'a dyn Fn(&[(Bytes, Bytes)]) -> Option<KeyRange>;

/// A store of shards' data.
pub trait ShardStore: Send + Sync + 'static {
    /// Whether calls may wait for a device; they are made on threads that may then.
    const WAITS: bool;

    /// The store's directory for snapshots that are being received, with a subdirectory for each replica.
    fn arriving(&self) -> Option<PathBuf> {
        None
    }

    /// Applies entries, in order and each wholly or not at all, and the replica's own records, all in one batch that
    /// survives the process. `records` is called once, when it is known what came of the entries.
    ///
    /// # Errors
    /// When storage fails or refuses; nothing was written then.
    fn apply(
        &self,
        entries: &[ApplyEntry],
        records: &mut dyn FnMut(&[WriteOutcome]) -> Vec<CallerRecord>,
    ) -> Result<Vec<WriteOutcome>, EngineError>;

    /// Inserts the records whose keys are absent. Repeating it completes an interrupted call. The default ignores their placement.
    ///
    /// # Errors
    /// When storage fails or refuses.
    fn load(&self, load: &Load, version: u64) -> Result<(), EngineError> {
        let mut mutations = Vec::new();
        for record in &load.records {
            if self.get(&record.key)?.is_none() {
                mutations.push(Mutation::Put { key: record.key.clone(), value: record.value.clone() });
            }
        }
        self.apply(&[ApplyEntry { version, conditions: Vec::new(), mutations }], &mut |_| Vec::new()).map(drop)
    }

    /// Applies unconditional changes and the replica's own records in one batch. The default supports only plain records that never
    /// expire.
    ///
    /// # Errors
    /// When storage fails or refuses; nothing was written then.
    fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<(), EngineError> {
        let mut entries = Vec::<ApplyEntry>::new();
        for change in changes {
            let entry = plain_entry(change)?;
            match entries.last_mut().filter(|last| last.version == entry.version) {
                Some(same_write) => same_write.mutations.extend(entry.mutations),
                None => entries.push(entry),
            }
        }
        self.apply(&entries, &mut |_| records.to_vec()).map(drop)
    }

    /// As [`apply_changes`](Self::apply_changes), with the ascending positions of the changes that belong to a bulk load. They affect
    /// only placement, so the default ignores them.
    ///
    /// # Errors
    /// When storage fails or refuses; nothing was written then.
    fn apply_with_bulk(
        &self,
        changes: &[RecordChange],
        _bulk: &[usize],
        records: &[CallerRecord],
    ) -> Result<(), EngineError> {
        self.apply_changes(changes, records)
    }

    /// Deletes a range atomically. The default refuses.
    ///
    /// # Errors
    /// When storage fails or refuses.
    fn delete_range(&self, _range: &KeyRange) -> Result<(), EngineError> {
        Err(unsupported("range deletes"))
    }

    /// Reads a record with its attributes, without heating it.
    ///
    /// # Errors
    /// When it cannot be read.
    fn peek(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        Ok(self.get(key)?.map(|StoredRecord { value, version }| DetailedRecord {
            key: Bytes::copy_from_slice(key),
            value,
            version,
            ..DetailedRecord::default()
        }))
    }

    /// As [`RecordSource::records`]. The default refuses.
    ///
    /// # Errors
    /// When they cannot be read.
    fn scan(&self, _range: &KeyRange, _reverse: bool, _limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        Err(unsupported("scans"))
    }

    /// The replicas' own records whose keys begin with `prefix`, in order.
    ///
    /// # Errors
    /// When they cannot be read.
    fn records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError>;

    /// Reads a key.
    ///
    /// # Errors
    /// When it cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<StoredRecord>, EngineError>;

    /// The hash of what a range holds, whatever medium it is on.
    ///
    /// # Errors
    /// When it cannot be read.
    fn logical_hash(&self, range: &KeyRange) -> Result<LogicalHash, EngineError>;

    /// As [`logical_hash`](Self::logical_hash), of what the range holds when this is called; `done` is called with it, now or
    /// later.
    fn hash_later(&self, range: KeyRange, effort: Effort, done: HashDone);

    /// Takes the records whose keys begin with one of `prefixes` and, of the same moment, the data of the range that `range`
    /// finds in them.
    ///
    /// # Errors
    /// When it cannot be read.
    fn export(&self, prefixes: &[Bytes], range: RangeOf<'_>) -> Result<Exported, EngineError>;

    /// Replaces what is in a range by exported data, and changes records, so that after a crash both are as they were or
    /// the range is empty and the records are the old ones. Durable when it returns.
    ///
    /// # Errors
    /// When the data is not wholly inside of the range or damaged, or storage fails.
    fn install(&self, range: &KeyRange, data: &ExportedData, records: &[CallerRecord]) -> Result<(), EngineError>;

    /// Makes everything applied so far survive a power loss.
    ///
    /// # Errors
    /// When it cannot be synced.
    fn sync(&self) -> Result<(), EngineError>;
}

fn plain_entry(change: &RecordChange) -> Result<ApplyEntry, EngineError> {
    let (key, attributes) = (change.key.clone(), change.attributes);
    if attributes.expires_at_ms != 0 || attributes.record_type != RecordType::Plain {
        return Err(unsupported("expiry or record types"));
    }
    let mutation = match change.value.clone() {
        Some(value) => Mutation::Put { key, value },
        None => Mutation::Delete { key },
    };
    let version = if attributes.visible_version == 0 { change.version } else { attributes.visible_version };
    Ok(ApplyEntry { version, conditions: Vec::new(), mutations: vec![mutation] })
}

fn unsupported(what: &str) -> EngineError {
    EngineError::Invalid(format!("this store does not support {what}"))
}

impl ShardStore for Engine {
    const WAITS: bool = true;

    fn arriving(&self) -> Option<PathBuf> {
        Some(self.arriving_directory())
    }

    fn apply(
        &self,
        entries: &[ApplyEntry],
        records: &mut dyn FnMut(&[WriteOutcome]) -> Vec<CallerRecord>,
    ) -> Result<Vec<WriteOutcome>, EngineError> {
        // The log is synced: what a power loss takes here is applied again from there.
        self.apply_with(entries, records, Durability::Wal)
    }

    fn load(&self, load: &Load, version: u64) -> Result<(), EngineError> {
        if !load.heat.is_empty() {
            self.take_heat(&load.heat);
        }
        Self::load(self, &load.records, version)
    }

    fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<(), EngineError> {
        Self::apply_changes(self, changes, records)
    }

    fn apply_with_bulk(
        &self,
        changes: &[RecordChange],
        bulk: &[usize],
        records: &[CallerRecord],
    ) -> Result<(), EngineError> {
        Self::apply_with_bulk(self, changes, bulk, records)
    }

    fn delete_range(&self, range: &KeyRange) -> Result<(), EngineError> {
        Self::delete_range(self, range)
    }

    fn peek(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        Ok(Self::peek(self, key)?.map(|record| detailed(Bytes::copy_from_slice(key), record)))
    }

    fn scan(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        self.snapshot()?.records(range, reverse, limit)
    }

    fn records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        self.caller_records(prefix)
    }

    fn get(&self, key: &[u8]) -> Result<Option<StoredRecord>, EngineError> {
        let record = Self::get(self, key)?;
        Ok(record.map(|record| StoredRecord { value: record.value.into(), version: record.version }))
    }

    fn logical_hash(&self, range: &KeyRange) -> Result<LogicalHash, EngineError> {
        Self::logical_hash(self, range)
    }

    fn hash_later(&self, range: KeyRange, effort: Effort, done: HashDone) {
        // Before this returns: what is applied next must not be in it.
        let snapshot = match self.hold_snapshot() {
            Ok(snapshot) => snapshot.confine(range).with_lost_ranges(),
            Err(error) => return done(Err(error)),
        };
        let hash = move || {
            effort.give_way();
            let hashed = snapshot.logical_hash(effort);
            // Whoever hears of it may wipe the range.
            drop(snapshot);
            done(hashed);
        };
        // Low in number: one for each replica that joins. It may read for minutes, which no shared thread should.
        if let Err(error) = std::thread::Builder::new().name("shard-hash".to_owned()).spawn(hash) {
            tracing::warn!(%error, "cannot start the thread that hashes a shard; the leader will retry");
        }
    }

    fn export(&self, prefixes: &[Bytes], range: RangeOf<'_>) -> Result<Exported, EngineError> {
        let snapshot = self.hold_snapshot()?;
        let mut records = Vec::new();
        for prefix in prefixes {
            records.extend(snapshot.caller_records(prefix)?);
        }
        let data = match range(&records) {
            None => ExportedData::Nothing,
            Some(range) => ExportedData::Stream(Export::begin(snapshot.confine(range).with_lost_ranges())?),
        };
        Ok(Exported { records, data })
    }

    fn install(&self, range: &KeyRange, data: &ExportedData, records: &[CallerRecord]) -> Result<(), EngineError> {
        let lease = self.lease_range(range)?;
        match data {
            ExportedData::Folder(folder) => Self::install(self, &lease, folder, records).map(drop),
            ExportedData::Staged(export) => self.install_staged(&lease, export, records),
            ExportedData::Nothing => {
                self.wipe(&lease)?;
                let batch = ApplyBatch { entries: Vec::new(), meta: records.to_vec() };
                Self::apply(self, &batch, Durability::Sync).map(drop)
            }
            ExportedData::Stream(_) | ExportedData::Records(_) => {
                Err(EngineError::Invalid("the engine can install only an export whose files are complete".to_owned()))
            }
        }
    }

    fn sync(&self) -> Result<(), EngineError> {
        Self::sync(self).map(drop)
    }
}

/// The records of a store, read on the calling thread and without heat.
pub struct Stored<'a, S>(pub &'a S);

impl<S: ShardStore> RecordSource for Stored<'_, S> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        self.0.peek(key)
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        self.0.scan(range, reverse, limit)
    }
}
