//! The engine's methods for the scrub.

use std::collections::BTreeSet;

use super::Engine;
use crate::error::Result;
use crate::quarantine::LostRange;
use crate::rocks::SstFile;
use crate::scrub::FileDamage;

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
        self.components.scrubber.scrub_file(file, pace)
    }

    /// The ranges in quarantine.
    #[must_use]
    pub fn lost_ranges(&self) -> Vec<LostRange> {
        self.storage().quarantine.ranges()
    }
}
