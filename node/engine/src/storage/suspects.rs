//! The files that the scrub should verify first.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Files that failed reads have named, at most.
const MAX_SUSPECTS: usize = 1024;

/// What reads report to the scrub.
#[derive(Debug, Default)]
pub(crate) struct ScrubState {
    /// The numbers of the files that failed reads have named.
    pub(crate) suspects: Mutex<BTreeSet<u64>>,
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
