//! The class `Store`.

use thermocline_mobile::{self as mobile, Lookup, Options};

use crate::conflict::Policy;
use crate::error::StoreError;
use crate::records::{Change, Entry, LoggedConflict, Statistics, SyncReport};
use crate::remote::Remote;

/// A local copy of one prefix of a cluster. Keys are relative to the prefix.
///
/// Threads can share a store. All methods block, but only `sync` and `fetch` wait for the network.
#[derive(uniffi::Object)]
pub struct Store(mobile::Store);

#[uniffi::export]
impl Store {
    /// Opens or creates the file, and locks it until `close`. By default the server wins conflicts, and the size cap is 64 MiB.
    #[uniffi::constructor(default(on_conflict = None, max_bytes = None))]
    pub fn new(
        path: String,
        prefix: Vec<u8>,
        on_conflict: Option<Policy>,
        max_bytes: Option<u64>,
    ) -> Result<Self, StoreError> {
        let options = Options::default()
            .with_policy(on_conflict.map(mobile::Policy::from).unwrap_or_default())
            .with_max_bytes(max_bytes.unwrap_or(Options::DEFAULT_MAX_BYTES));
        Ok(Self(mobile::Store::open(path, prefix, options)?))
    }

    /// The random id that the file got at its creation.
    pub fn device_id(&self) -> String {
        self.0.device_id().to_owned()
    }

    /// Reads a key locally. Returns null if it is absent, and throws `StoreException.Evicted` if its value is evicted.
    pub fn get(&self, key: Vec<u8>) -> Result<Option<Vec<u8>>, StoreError> {
        match self.0.get(&key)? {
            Lookup::Evicted => {
                Err(StoreError::Evicted(format!("the value of \"{}\" is evicted; use fetch()", key.escape_ascii())))
            }
            found => Ok(found.into_value()),
        }
    }

    /// As `get`, but reads an evicted key from the cluster.
    pub fn fetch(&self, key: Vec<u8>, remote: &Remote) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.fetch(key, &remote.0)?)
    }

    /// Lists keys and values in key order. To get the next page, pass the last key as `after`.
    #[uniffi::method(default(prefix = None, after = None, limit = None))]
    pub fn scan(
        &self,
        prefix: Option<Vec<u8>>,
        after: Option<Vec<u8>>,
        limit: Option<u32>,
    ) -> Result<Vec<Entry>, StoreError> {
        let limit = limit.map_or(usize::MAX, |limit| limit as usize);
        let found = self.0.scan(prefix.unwrap_or_default(), after.as_deref(), limit)?;
        Ok(found.into_iter().map(|(key, state)| Entry { key, value: state.into_value() }).collect())
    }

    /// Queues a put. It is durable when the call returns.
    pub fn put(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), StoreError> {
        Ok(self.0.put(key, value)?)
    }

    /// Queues a delete.
    pub fn delete(&self, key: Vec<u8>) -> Result<(), StoreError> {
        Ok(self.0.delete(key)?)
    }

    /// Queues changes in one local transaction. The cluster may receive them separately.
    pub fn write(&self, changes: Vec<Change>) -> Result<(), StoreError> {
        let changes: Vec<_> = changes.iter().map(|change| (change.key.as_slice(), change.value.as_deref())).collect();
        Ok(self.0.write(&changes)?)
    }

    /// Queues a write if the key's local value is `expected`, and returns whether it did. Null means absent.
    pub fn compare_and_swap(
        &self,
        key: Vec<u8>,
        expected: Option<Vec<u8>>,
        value: Option<Vec<u8>>,
    ) -> Result<bool, StoreError> {
        Ok(self.0.compare_and_swap(key, expected.as_deref(), value.as_deref())?)
    }

    /// Sends the queue, resolves conflicts, and receives the cluster's changes. After a failure, the next sync resumes the work.
    pub fn sync(&self, remote: &Remote) -> Result<SyncReport, StoreError> {
        Ok(self.0.sync(&remote.0)?.into())
    }

    /// The conflict log, oldest entry first.
    pub fn conflicts(&self) -> Result<Vec<LoggedConflict>, StoreError> {
        Ok(self.0.conflicts()?.into_iter().map(LoggedConflict::from).collect())
    }

    /// Removes an entry from the conflict log, and returns whether it existed.
    pub fn dismiss(&self, id: u64) -> Result<bool, StoreError> {
        Ok(self.0.dismiss(id)?)
    }

    /// Counts the store's contents, in time proportional to the number of keys.
    pub fn statistics(&self) -> Result<Statistics, StoreError> {
        Ok(self.0.statistics()?.into())
    }
}
