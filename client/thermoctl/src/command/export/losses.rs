//! Names the keys that an export leaves out, or writes without their TTL.

use bytes::Bytes;
use thermocline_client::DisplayKey;
use thermocline_structures::{
    keys::{self, Listed},
    rdb::Libraries,
};

use crate::output::count;

/// The keys that are named, of each kind.
const MAX_WARNINGS: u64 = 100;

/// What the file lacks. Each method returns the warning to print, if there is one.
#[derive(Debug, Default)]
pub(super) struct Losses {
    pub(super) skipped: u64,
    pub(super) dropped_ttls: u64,
    /// Whether a key was skipped for another reason than the format.
    pub(super) has_unreadable: bool,
}

impl Losses {
    pub(super) fn skip(&mut self, key: &[u8], reason: &str) -> Option<String> {
        self.skipped += 1;
        (self.skipped <= MAX_WARNINGS).then(|| format!("warning: skipped {}: {reason}", DisplayKey(key)))
    }

    /// Skips a Redis key that is not stored under its name. Cached scripts and other internal records are no loss.
    pub(super) fn skip_mapped(&mut self, key: &Bytes) -> Option<String> {
        match keys::listed(key) {
            Listed::Name(database @ 1.., name) => self.skip(&name, &format!("CSV cannot hold database {database}")),
            Listed::Name(_, name) => self.skip(&name, "CSV cannot hold this name"),
            Listed::Hashed(_) => self.skip(key, "CSV cannot hold a key that is stored under the hash of its name"),
            Listed::Internal if *key == Libraries::key() => self.skip(key, "CSV cannot hold function libraries"),
            Listed::Internal => None,
        }
    }

    pub(super) fn drop_ttl(&mut self, key: &[u8]) -> Option<String> {
        self.dropped_ttls += 1;
        (self.dropped_ttls <= MAX_WARNINGS)
            .then(|| format!("warning: wrote {} without its TTL, which CSV cannot hold", DisplayKey(key)))
    }

    pub(super) fn summary(&self) -> Option<String> {
        let (skipped, ttls) = (count(self.skipped), count(self.dropped_ttls));
        let advice =
            if self.has_unreadable { "" } else { "; JSON Lines keeps both, and --allow-loss accepts the loss" };
        (self.skipped + self.dropped_ttls > 0).then(|| {
            format!("warning: the export is incomplete (keys skipped: {skipped}, TTLs dropped: {ttls}){advice}")
        })
    }
}
