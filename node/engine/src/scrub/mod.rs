//! Verifies SST files block by block, and removes the damage that it finds (ADR 0024).
//!
//! RocksDB can neither say which keys a corrupt block had, nor compact or delete a level 0 file that has one. So this module reads
//! the files itself: `direct_file` past all caches, `table_format` and `compression` decode them, and `verify` finds the bad blocks.
//! `repair` then gets rid of the file, and leaves the keys that were lost with it to the [quarantine](crate::quarantine).

mod compression;
mod direct_file;
mod repair;
mod table_format;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::repair::correct_named_file;
use crate::range::KeyRange;
use crate::rocks::SstFile;
use crate::storage::Storage;

/// The damage of one file, and what became of it.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileDamage {
    /// The file.
    pub file: SstFile,
    /// The name of its tier, or `meta`.
    pub tier: String,
    /// Which blocks were bad.
    pub found: String,
    /// The ranges that went into quarantine.
    pub lost: Vec<KeyRange>,
    /// Why the file is still damaged. `None` if the damage is gone.
    pub remains: Option<String>,
    /// Whether it will remain for good: RocksDB cannot read the file, and no block of it can be given up.
    pub is_beyond_repair: bool,
}

/// Verifies and repairs files.
pub(crate) struct Scrubber {
    storage: Arc<Storage>,
    /// The bad blocks, by file number and offset, whose keys are already in quarantine. Locked for the whole of a repair.
    quarantined: Mutex<BTreeSet<(u64, u64)>>,
}

impl Scrubber {
    pub(crate) fn new(storage: &Arc<Storage>) -> Self {
        Self { storage: Arc::clone(storage), quarantined: Mutex::default() }
    }

    /// Waits for a running repair, and blocks the next one until the guard is dropped.
    pub(crate) fn pause_repairs(&self) -> MutexGuard<'_, impl Sized> {
        self.quarantined.lock()
    }
}
