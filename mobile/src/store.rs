//! The application's interface.

use std::fmt;
use std::path::Path;

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::database::{Database, Sql, conflicts, eviction, open, queue, reads, records};
use crate::error::{Error, Result};
use crate::host::{Host, SystemHost};
use crate::keys::{Prefix, successor};
use crate::transport::{Operation, Transport};
use crate::{LoggedConflict, Lookup, Policy, Remote, Statistics, SyncReport, sync};

/// The settings of a [`Store`]. They may differ each time it is opened.
#[derive(Debug, Clone)]
pub struct Options {
    policy: Policy,
    max_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { policy: Policy::default(), max_bytes: Self::DEFAULT_MAX_BYTES }
    }
}

impl Options {
    /// The default size cap: 64 MiB.
    pub const DEFAULT_MAX_BYTES: u64 = 64 << 20;

    /// Sets the conflict policy. The default is [`Policy::ServerWins`].
    #[must_use]
    pub fn with_policy(self, policy: Policy) -> Self {
        Self { policy, ..self }
    }

    /// Caps the total size of the synced values, the queue and the conflict log. Only synced values are evicted.
    #[must_use]
    pub fn with_max_bytes(self, max_bytes: u64) -> Self {
        Self { max_bytes, ..self }
    }
}

/// A local copy of one prefix of a cluster. All keys are relative to that prefix.
///
/// Threads can share a store. All methods block, but only [`sync`](Self::sync) and [`fetch`](Self::fetch) wait for the network.
pub struct Store {
    pub(crate) database: Database,
    host: Box<dyn Host>,
    prefix: Prefix,
    policy: Policy,
    device_id: String,
    syncing: Mutex<()>,
}

impl Store {
    /// Opens or creates the database file, and locks it until the store is dropped.
    pub fn open(path: impl AsRef<Path>, prefix: impl AsRef<[u8]>, options: Options) -> Result<Self> {
        let checked = Prefix::new(prefix.as_ref())?;
        let connection = open::open(path.as_ref(), prefix.as_ref(), &SystemHost.unique_id())?;
        Self::new(connection, checked, options, Box::new(SystemHost))
    }

    pub(crate) fn new(connection: Connection, prefix: Prefix, options: Options, host: Box<dyn Host>) -> Result<Self> {
        let database = Database::new(connection, options.max_bytes);
        // A write transaction, so that a lowered size cap takes effect.
        let device_id = database.write(open::device_id)?;
        Ok(Self { database, host, prefix, policy: options.policy, device_id, syncing: Mutex::new(()) })
    }

    /// The random id that the file got at its creation. It is the end of the key of the device's marker.
    #[must_use]
    pub fn device_id(&self) -> &str {
        &self.device_id
    }

    /// Reads a key locally, including the device's unsynced writes.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Lookup> {
        let found = self.database.read(|sql| reads::get(sql, key.as_ref(), self.host.now_ms()))?;
        if matches!(found, Lookup::Value(_)) {
            self.database.note_read(key.as_ref());
        }
        Ok(found)
    }

    /// Lists up to `limit` keys that start with `prefix`, in order, including evicted ones. To get the next page, pass the last key
    /// as `after`.
    pub fn scan(&self, prefix: impl AsRef<[u8]>, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Lookup)>> {
        let start = after.map(successor).unwrap_or_default();
        self.database.read(|sql| reads::scan(sql, prefix.as_ref(), &start, limit, self.host.now_ms()))
    }

    /// Queues a put. It is durable when the call returns, and replaces any unsent write of the key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.write(&[(key.as_ref(), Some(value.as_ref()))])
    }

    /// Queues a delete, in the same way as a [`put`](Self::put).
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.write(&[(key.as_ref(), None)])
    }

    /// Queues puts and deletes (`None`) in one local transaction. The cluster may receive them separately.
    pub fn write(&self, changes: &[(&[u8], Option<&[u8]>)]) -> Result<()> {
        self.database.write(|sql| self.enqueue(sql, changes))
    }

    /// Queues a write if the key's local value is `expected`, and returns whether it did. An evicted value matches nothing.
    ///
    /// Use it for a read-modify-write while another thread syncs. A plain put is based on the version at the time of the put.
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<bool> {
        let expected = Lookup::from(expected.map(<[u8]>::to_vec));
        self.database.write(|sql| {
            let matches = reads::get(sql, key.as_ref(), self.host.now_ms())? == expected;
            if matches {
                self.enqueue(sql, &[(key.as_ref(), value)])?;
            }
            Ok(matches)
        })
    }

    fn enqueue(&self, sql: Sql<'_>, changes: &[(&[u8], Option<&[u8]>)]) -> Result<()> {
        let max_bytes = self.database.max_bytes;
        // A store that is already over its cap accepts writes that do not grow it.
        let allowed = max_bytes.max(eviction::used_bytes(sql)?);
        for &(key, value) in changes {
            self.prefix.check_write(key, value)?;
            queue::push(sql, key, value, self.host.now_ms())?;
        }
        if eviction::shrink_to(sql, allowed)? { Ok(()) } else { Err(Error::Full { max_bytes }) }
    }

    /// Sends the queue, resolves conflicts, and receives the cluster's changes. After an error, the next sync resumes the work.
    pub fn sync(&self, remote: &Remote) -> Result<SyncReport> {
        let mut report = SyncReport::default();
        remote.with_failover(|transport| self.sync_over(transport, &mut report))?;
        Ok(report)
    }

    pub(crate) fn sync_over(&self, transport: &dyn Transport, report: &mut SyncReport) -> Result<()> {
        let _syncing = self.syncing.try_lock().ok_or(Error::SyncInProgress)?;
        sync::run(self.context(transport), report)
    }

    fn context<'a>(&'a self, transport: &'a dyn Transport) -> sync::Context<'a> {
        let Self { database, host, prefix, policy, device_id, .. } = self;
        sync::Context { database, transport, host: host.as_ref(), prefix, policy, device_id }
    }

    /// As [`get`](Self::get), but reads an evicted key from the cluster. If the key has changed, it receives all changes.
    pub fn fetch(&self, key: impl AsRef<[u8]>, remote: &Remote) -> Result<Option<Vec<u8>>> {
        remote.with_failover(|transport| self.fetch_over(key.as_ref(), transport))
    }

    pub(crate) fn fetch_over(&self, key: &[u8], transport: &dyn Transport) -> Result<Option<Vec<u8>>> {
        let (value, is_newer) = self.read_through(key, transport)?;
        if is_newer && let Some(_syncing) = self.syncing.try_lock() {
            // Without the pull, an edit of this value would be based on an older version, and conflict.
            sync::pull(self.context(transport), &mut SyncReport::default())?;
            return Ok(self.read_through(key, transport)?.0);
        }
        Ok(value)
    }

    /// Also returns whether the cluster has another version than the store.
    fn read_through(&self, key: &[u8], transport: &dyn Transport) -> Result<(Option<Vec<u8>>, bool)> {
        let local = self.get(key)?;
        if local != Lookup::Evicted {
            return Ok((local.into_value(), false));
        }
        let record = transport.get(Operation::Fetch, self.prefix.absolute(key));
        let Some(record) = record.map_err(Error::of_call("fetch an evicted value"))? else { return Ok((None, true)) };
        // A value that cannot stay must not evict all others.
        if record.value.len() as u64 <= self.database.max_bytes {
            self.database.write(|sql| records::refill(sql, key, &record.value, record.version))?;
        }
        let (version, _) = self.database.read(|sql| records::get(sql, key, self.host.now_ms()))?;
        Ok((Some(record.value.into()), version != record.version))
    }

    /// The conflict log, oldest entry first. It also holds refused and unconfirmed writes.
    pub fn conflicts(&self) -> Result<Vec<LoggedConflict>> {
        self.database.read(conflicts::list)
    }

    /// Removes an entry from the conflict log, and returns whether it existed.
    pub fn dismiss(&self, id: u64) -> Result<bool> {
        self.database.write(|sql| conflicts::dismiss(sql, id))
    }

    /// Counts the store's contents, in time proportional to the number of keys.
    pub fn statistics(&self) -> Result<Statistics> {
        self.database.read(reads::statistics)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Store").field("device_id", &self.device_id).finish_non_exhaustive()
    }
}
