//! Access to records by the names that clients use, in the selected database.

use bytes::Bytes;

use super::Transaction;
use crate::error::{Error, Result, ensure};
use crate::keys::{self, DATABASES, MAX_NAME_BYTES};
use crate::layout::validate_key;
use crate::{Entry, Kind};

impl Transaction<'_> {
    pub(crate) fn validate_name(&self, name: &[u8]) -> Result<()> {
        if self.is_v2() { ensure(name.len() <= MAX_NAME_BYTES, Error::NAME_TOO_LONG) } else { validate_key(name) }
    }

    /// The stored key of a name. Version 1 maps nothing.
    pub(crate) fn stored(&self, name: &Bytes) -> Bytes {
        self.mapped(name).unwrap_or_else(|| name.clone())
    }

    fn mapped(&self, name: &[u8]) -> Option<Bytes> {
        if self.is_v2() { keys::mapped(self.database, name) } else { None }
    }

    /// The number of databases.
    pub(crate) fn databases(&self) -> u8 {
        if self.is_v2() { DATABASES } else { 1 }
    }

    /// Runs `access` with another database selected.
    pub(crate) fn in_database<T>(&mut self, database: u8, access: impl FnOnce(&mut Self) -> T) -> T {
        let selected = std::mem::replace(&mut self.database, database);
        let result = access(self);
        self.database = selected;
        result
    }

    pub(crate) fn get(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        let mapped = self.resolve(name)?;
        self.get_record(mapped.as_deref().unwrap_or(name))
    }

    /// As [`get`](Self::get), for a command that examines few of the bytes. Reading the same key again is one step.
    pub(crate) fn get_cached(&mut self, name: &Bytes) -> Result<Option<Entry>> {
        self.charge(1, name.len())?;
        let key = self.stored(name);
        let cached = self.cached.as_ref().filter(|(cached, _)| *cached == key).map(|(_, entry)| entry);
        if let Some(entry) = self.overlay.changes.get(&key).or(cached) {
            return Ok(entry.clone());
        }
        let entry = self.get_record(&key)?;
        self.cached = Some((key, entry.clone()));
        Ok(entry)
    }

    /// Reads a key for its existence, version, type or expiry. The value of a string may be missing.
    pub(crate) fn metadata(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        let mapped = self.resolve(name)?;
        self.record_metadata(mapped.as_deref().unwrap_or(name))
    }

    pub(crate) fn put(&mut self, name: &Bytes, entry: Entry) -> Result<()> {
        self.write_name(name, Some(entry))
    }

    pub(crate) fn delete(&mut self, name: &Bytes) -> Result<()> {
        self.write_name(name, None)
    }

    fn write_name(&mut self, name: &Bytes, change: Option<Entry>) -> Result<()> {
        self.note_write(name, change.is_some())?;
        let mapped = self.resolve(name)?;
        if let Some(key) = mapped.as_deref().and_then(keys::name_record) {
            self.write(&key, change.as_ref().map(|entry| Entry::new(Kind::Plain, name.clone(), entry.expires_at_ms)))?;
        }
        self.write(mapped.as_ref().unwrap_or(name), change)
    }

    /// The stored key of a name if that differs. Mapping it counts as work.
    fn resolve(&mut self, name: &[u8]) -> Result<Option<Bytes>> {
        let mapped = self.mapped(name);
        if mapped.is_some() {
            self.charge(0, name.len())?;
        }
        Ok(mapped)
    }
}
