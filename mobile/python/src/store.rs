//! The class `Store`.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use thermocline_mobile::{self as mobile, Error, LoggedConflict, Lookup, Options, Policy, Statistics, SyncReport};

use crate::convert::{Data, OnConflict, dataclass};
use crate::errors::{EvictedError, StoreError, to_python};
use crate::remote::Remote;

type Pair = (Vec<u8>, Option<Vec<u8>>);

/// A local copy of one prefix of a cluster. Keys are relative to the prefix. Threads can share a store.
#[pyclass(frozen, module = "thermocline_mobile")]
pub(crate) struct Store(Mutex<Option<Arc<mobile::Store>>>);

impl Store {
    /// Runs an operation without the GIL.
    fn run<T: Send>(
        &self,
        py: Python<'_>,
        operation: impl FnOnce(&mobile::Store) -> Result<T, Error> + Send,
    ) -> PyResult<T> {
        let store = self.0.lock().clone().ok_or_else(|| StoreError::new_err("the store is closed"))?;
        py.detach(|| operation(&store)).map_err(to_python)
    }
}

#[pymethods]
impl Store {
    #[new]
    #[pyo3(signature = (path, prefix, *, on_conflict=OnConflict(Policy::default()), max_bytes=Options::DEFAULT_MAX_BYTES))]
    fn new(py: Python<'_>, path: PathBuf, prefix: Data, on_conflict: OnConflict, max_bytes: u64) -> PyResult<Self> {
        let options = Options::default().with_policy(on_conflict.0).with_max_bytes(max_bytes);
        let store = py.detach(|| mobile::Store::open(path, prefix.0, options)).map_err(to_python)?;
        Ok(Self(Mutex::new(Some(Arc::new(store)))))
    }

    /// The random id that the file got at its creation.
    #[getter]
    fn device_id(&self, py: Python<'_>) -> PyResult<String> {
        self.run(py, |store| Ok(store.device_id().to_owned()))
    }

    /// Reads a key locally. Returns None if it is absent, and raises EvictedError if its value is evicted.
    fn get(&self, py: Python<'_>, key: Data) -> PyResult<Option<Vec<u8>>> {
        match self.run(py, |store| store.get(&key.0))? {
            Lookup::Evicted => {
                Err(EvictedError::new_err(format!("the value of \"{}\" is evicted; use fetch()", key.0.escape_ascii())))
            }
            found => Ok(found.into_value()),
        }
    }

    /// As get(), but reads an evicted key from the cluster.
    fn fetch(&self, py: Python<'_>, key: Data, remote: &Remote) -> PyResult<Option<Vec<u8>>> {
        self.run(py, |store| store.fetch(key.0, &remote.0))
    }

    /// Lists keys and values in key order. An evicted value is None.
    #[pyo3(signature = (prefix=Data(Vec::new()), *, after=None, limit=None))]
    fn scan(&self, py: Python<'_>, prefix: Data, after: Option<Data>, limit: Option<usize>) -> PyResult<Vec<Pair>> {
        let after = after.as_ref().map(Data::as_slice);
        let found = self.run(py, |store| store.scan(prefix.0, after, limit.unwrap_or(usize::MAX)))?;
        Ok(found.into_iter().map(|(key, state)| (key, state.into_value())).collect())
    }

    /// Queues a put. It is durable when the call returns.
    fn put(&self, py: Python<'_>, key: Data, value: Data) -> PyResult<()> {
        self.run(py, |store| store.put(key.0, value.0))
    }

    /// Queues a delete. It is durable when the call returns.
    fn delete(&self, py: Python<'_>, key: Data) -> PyResult<()> {
        self.run(py, |store| store.delete(key.0))
    }

    /// Queues pairs of key and value in one local transaction. A value of None is a delete.
    fn write(&self, py: Python<'_>, changes: Vec<(Data, Option<Data>)>) -> PyResult<()> {
        let changes: Vec<_> =
            changes.iter().map(|(key, value)| (key.as_slice(), value.as_ref().map(Data::as_slice))).collect();
        self.run(py, |store| store.write(&changes))
    }

    /// Queues a write if the key's local value is the expected one, and returns whether it did.
    fn compare_and_swap(
        &self,
        py: Python<'_>,
        key: Data,
        expected: Option<Data>,
        value: Option<Data>,
    ) -> PyResult<bool> {
        let (expected, value) = (expected.as_ref().map(Data::as_slice), value.as_ref().map(Data::as_slice));
        self.run(py, |store| store.compare_and_swap(key.0, expected, value))
    }

    /// Sends the queue, resolves conflicts, and receives the cluster's changes.
    fn sync<'py>(&self, py: Python<'py>, remote: &Remote) -> PyResult<Bound<'py, PyAny>> {
        let SyncReport { pushed, pulled, conflicts, queued, resynced, .. } =
            self.run(py, |store| store.sync(&remote.0))?;
        dataclass(py, "SyncReport", (pushed, pulled, conflicts, queued, resynced))
    }

    /// The conflict log, oldest entry first. It also holds refused and unconfirmed writes.
    fn conflicts<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let convert = |LoggedConflict { id, key, outcome, local, server, reason, .. }| {
            dataclass(py, "LoggedConflict", (id, key, outcome.name(), local, server, reason))
        };
        self.run(py, mobile::Store::conflicts)?.into_iter().map(convert).collect()
    }

    /// Removes an entry from the conflict log, and returns whether it existed.
    fn dismiss(&self, py: Python<'_>, id: u64) -> PyResult<bool> {
        self.run(py, |store| store.dismiss(id))
    }

    /// Counts the store's contents.
    fn statistics<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let Statistics { synced_keys, evicted_keys, queued, conflicts, bytes, synced_at_ms, .. } =
            self.run(py, mobile::Store::statistics)?;
        dataclass(py, "Statistics", (synced_keys, evicted_keys, queued, conflicts, bytes, synced_at_ms))
    }

    /// Releases the file, once the calls of other threads have returned.
    fn close(&self) {
        // Dropping the callback can run Python code, so the lock is released first.
        let store = self.0.lock().take();
        drop(store);
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        self.close();
    }
}
