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
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

pub(crate) use self::repair::correct_named_file;
use crate::engine::Engine;
use crate::error::Result;
use crate::quarantine::LostRange;
use crate::range::KeyRange;
use crate::storage::Storage;

/// Files that failed reads have named, at most.
const MAX_SUSPECTS: usize = 1024;

/// A live SST file.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SstFile {
    /// RocksDB's file number. Newer files have higher ones.
    pub number: u64,
    /// Where it is.
    pub path: PathBuf,
    /// Its size.
    pub bytes: u64,
    /// Its keys. `None` for a file of the store's metadata.
    pub range: Option<KeyRange>,
    /// The index of its tier. `None` for a file of the store's metadata.
    pub(crate) tier: Option<usize>,
    pub(crate) level: i32,
}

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

/// What reads report to the scrub.
#[derive(Debug, Default)]
pub(crate) struct ScrubState {
    /// The numbers of the files that failed reads have named.
    suspects: Mutex<BTreeSet<u64>>,
}

impl ScrubState {
    /// Notes the file that an error names.
    pub(crate) fn suspect(&self, error: &str) {
        let mut suspects = self.suspects.lock();
        if suspects.len() < MAX_SUSPECTS {
            suspects.extend(crate::rocks::file_number_in(error));
        }
    }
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
}

#[doc(hidden)]
impl Engine {
    /// The live SST files, by ascending number.
    ///
    /// # Errors
    /// When RocksDB cannot list them.
    pub fn sst_files(&self) -> Result<Vec<SstFile>> {
        self.storage().database.sst_files()
    }

    /// The numbers of the files that compactions cannot read, and of those that reads have failed on since the last call.
    #[must_use]
    pub fn take_suspect_files(&self) -> BTreeSet<u64> {
        let mut suspects = std::mem::take(&mut *self.storage().scrub.suspects.lock());
        suspects.extend(self.storage().database.uncompactable_files());
        suspects
    }

    /// Verifies every block of a file on its device, and removes any damage. Returns `None` if the file is intact or no longer live.
    ///
    /// `pace` is called with the bytes of each read. It may sleep, and returns `false` to cancel.
    ///
    /// # Errors
    /// When it is cancelled, or the file cannot be read at all.
    pub fn scrub_file(&self, file: &SstFile, pace: &mut dyn FnMut(u64) -> bool) -> Result<Option<FileDamage>> {
        self.scrubber().scrub_file(file, pace)
    }

    /// The ranges in quarantine.
    #[must_use]
    pub fn lost_ranges(&self) -> Vec<LostRange> {
        self.storage().quarantine.ranges()
    }
}
