//! A node's data and records on a simulated device: what was applied survives the process; a power loss takes it back to what
//! was synced, or to any moment since. The device can also be full or fail.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use thermocline_engine::{
    ApplyEntry, CallerRecord, Effort, EngineError, KeyRange, LogicalHash, Mutation, RecordChange, WriteOutcome,
};
use thermocline_proto::v1::DetailedRecord;
use thermocline_shard::NodeId;
use thermocline_shard::evaluation::{Attempt, Group, ReadFailure, RecordReader, Stored};
use thermocline_shard::machine::{Exported, ExportedData, HashDone, MemoryStore, RangeOf, ShardStore, StoredRecord};

use crate::flaw::Flaw;
use crate::hardware::INJECTED;
use crate::leases::is_lease;
use crate::observer::Observer;

/// The store of one node; outlives its processes.
pub struct Store {
    node: NodeId,
    held: Mutex<Held>,
    observer: Arc<Observer>,
    flaw: Option<Flaw>,
}

struct Held {
    now: MemoryStore,
    synced: MemoryStore,
    /// What was applied since the last sync, in its order.
    since: Vec<Change>,
    is_full: bool,
    has_failed: bool,
}

struct Change {
    entries: Vec<ApplyEntry>,
    records: Vec<CallerRecord>,
}

impl Change {
    fn make(&self, store: &MemoryStore) -> Result<(), EngineError> {
        store.apply(&self.entries, &mut |_| self.records.clone()).map(drop)
    }
}

/// An error if the device has the fault.
fn refuse_if(has_fault: bool) -> Result<(), EngineError> {
    if has_fault { Err(EngineError::StorageFailed { reason: INJECTED.to_owned() }) } else { Ok(()) }
}

impl Held {
    fn sync(&mut self) -> Result<Vec<CallerRecord>, EngineError> {
        let mut records = Vec::new();
        for change in self.since.drain(..) {
            change.make(&self.synced)?;
            records.extend(change.records);
        }
        Ok(records)
    }
}

impl Store {
    /// An empty one.
    pub fn new(node: NodeId, observer: Arc<Observer>, flaw: Option<Flaw>) -> Self {
        let held = Held {
            now: MemoryStore::default(),
            synced: MemoryStore::default(),
            since: Vec::new(),
            is_full: false,
            has_failed: false,
        };
        Self { node, held: Mutex::new(held), observer, flaw }
    }

    /// A full device refuses writes, and still syncs.
    pub fn set_full(&self, is_full: bool) {
        self.held.lock().is_full = is_full;
    }

    /// A failed device refuses writes and syncs.
    pub fn set_failed(&self, has_failed: bool) {
        self.held.lock().has_failed = has_failed;
    }

    /// The changes that a power loss may take, now.
    pub fn unsynced(&self) -> usize {
        self.held.lock().since.len()
    }

    /// The power is lost: of what was not synced the first `kept` changes stay.
    ///
    /// # Errors
    /// When the store refuses what it took before.
    pub fn lose_power(&self, kept: usize) -> Result<(), EngineError> {
        let mut held = self.held.lock();
        let mut records = Vec::new();
        for change in std::mem::take(&mut held.since).into_iter().take(kept) {
            change.make(&held.synced)?;
            records.extend(change.records);
        }
        held.now = held.synced.clone();
        let all = held.now.records(&[])?;
        drop(held);
        self.observer.synced(&records);
        self.observer.went_back(self.node, &all);
        Ok(())
    }

    /// A key, for whoever looks from outside.
    ///
    /// # Errors
    /// Never, in memory.
    pub fn look(&self, key: &[u8]) -> Result<Option<StoredRecord>, EngineError> {
        self.held.lock().now.get(key)
    }
}

/// Reads for the leaders of a node. The result comes a moment later, as from a device, so that other events fall in between.
pub struct SlowReader(pub Arc<Store>);

impl RecordReader for SlowReader {
    fn read(&self, group: Arc<Group>) -> Pin<Box<dyn Future<Output = Result<Attempt, ReadFailure>> + Send + '_>> {
        Box::pin(async move {
            let attempt = group.evaluate(&Stored(&*self.0))?;
            tokio::time::sleep(Duration::from_millis(2)).await;
            Ok(attempt)
        })
    }
}

impl ShardStore for Store {
    const WAITS: bool = false;

    fn apply(
        &self,
        entries: &[ApplyEntry],
        records: &mut dyn FnMut(&[WriteOutcome]) -> Vec<CallerRecord>,
    ) -> Result<Vec<WriteOutcome>, EngineError> {
        let mut held = self.held.lock();
        refuse_if(held.is_full || held.has_failed)?;
        let mut written = Vec::new();
        let outcomes = held.now.apply(entries, &mut |outcomes| {
            written = records(outcomes);
            written.clone()
        })?;
        held.since.push(Change { entries: entries.to_vec(), records: written.clone() });
        drop(held);
        self.observer.applied(self.node, &written);
        Ok(outcomes)
    }

    // A store in memory has no attributes, so a lease's value begins with its expiry. Snapshots and hashes then cover it.
    fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<(), EngineError> {
        let entry = |change: &RecordChange| {
            let (key, attributes) = (change.key.clone(), change.attributes);
            let mutation = match &change.value {
                Some(value) if is_lease(&key) => {
                    Mutation::Put { key, value: [&attributes.expires_at_ms.to_be_bytes()[..], value].concat().into() }
                }
                Some(value) => Mutation::Put { key, value: value.clone() },
                None => Mutation::Delete { key },
            };
            let version = if attributes.visible_version == 0 { change.version } else { attributes.visible_version };
            ApplyEntry { version, conditions: Vec::new(), mutations: vec![mutation] }
        };
        self.apply(&changes.iter().map(entry).collect::<Vec<_>>(), &mut |_| records.to_vec()).map(drop)
    }

    fn peek(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        let mut found = self.held.lock().now.peek(key)?;
        if let Some(lease) = found.as_mut().filter(|_| is_lease(key)) {
            lease.expires_at_ms = lease.value.get_u64();
        }
        Ok(found)
    }

    fn records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        self.held.lock().now.records(prefix)
    }

    fn get(&self, key: &[u8]) -> Result<Option<StoredRecord>, EngineError> {
        self.look(key)
    }

    fn logical_hash(&self, range: &KeyRange) -> Result<LogicalHash, EngineError> {
        self.held.lock().now.logical_hash(range)
    }

    fn hash_later(&self, range: KeyRange, _: Effort, done: HashDone) {
        let hash = self.logical_hash(&range);
        done(hash);
    }

    fn export(&self, prefixes: &[Bytes], range: RangeOf<'_>) -> Result<Exported, EngineError> {
        self.held.lock().now.export(prefixes, range)
    }

    fn install(&self, range: &KeyRange, data: &ExportedData, records: &[CallerRecord]) -> Result<(), EngineError> {
        let mut held = self.held.lock();
        refuse_if(held.is_full || held.has_failed)?;
        let mut synced = held.sync()?;
        held.now.install(range, data, records)?;
        held.synced.install(range, data, records)?;
        drop(held);
        synced.extend_from_slice(records);
        self.observer.installed(self.node, matches!(data, ExportedData::Nothing), records);
        self.observer.synced(&synced);
        Ok(())
    }

    fn sync(&self) -> Result<(), EngineError> {
        refuse_if(self.held.lock().has_failed)?;
        if self.flaw == Some(Flaw::StateNotSynced) {
            return Ok(());
        }
        let records = self.held.lock().sync()?;
        self.observer.synced(&records);
        Ok(())
    }
}
