//! The on-disk format version, which rises when the store first uses a newer feature.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Storage;
use crate::error::{EngineError, Result};
use crate::format::meta;
use crate::rocks::Database;
use crate::tier::StoreIdentity;
use crate::tier::identity::{self, EXTENDED_FORMAT};

/// The content and path of `store.json`.
pub(crate) struct StoreFormat {
    path: PathBuf,
    identity: Mutex<StoreIdentity>,
    allows_attributes: AtomicBool,
}

impl StoreFormat {
    pub(crate) fn new(path: PathBuf, identity: StoreIdentity) -> Self {
        Self { path, identity: Mutex::new(identity), allows_attributes: AtomicBool::new(false) }
    }

    pub(crate) fn version(&self) -> u32 {
        self.identity.lock().format
    }

    /// Records durably that the store may hold Snappy blocks or record attributes. It must precede the first of them.
    pub(crate) fn extend(&self, database: &Database) -> Result<()> {
        let mut current = self.identity.lock();
        if current.format < EXTENDED_FORMAT {
            let raised = StoreIdentity { format: EXTENDED_FORMAT, ..current.clone() };
            identity::write(&self.path, &raised)?;
            copy_identity(database, &raised)?;
            *current = raised;
        }
        Ok(())
    }
}

impl Storage {
    /// Raises the format version. It must precede each write of a record with attributes.
    pub(crate) fn allow_attributes(&self) -> Result<()> {
        if !self.format.allows_attributes.load(Ordering::Acquire) {
            self.format.extend(&self.database)?;
            self.format.allows_attributes.store(true, Ordering::Release);
        }
        Ok(())
    }
}

/// Stores a copy of `store.json` in the database.
pub(crate) fn copy_identity(database: &Database, store: &StoreIdentity) -> Result<()> {
    let encoded =
        serde_json::to_vec(store).map_err(|error| EngineError::Invalid(format!("cannot encode the tiers: {error}")))?;
    database.put_meta(meta::STORE, &encoded, true)
}
