//! Failures that reopening the store repairs.
//!
//! RocksDB treats EMFILE and EDQUOT as fatal, and ENOSPC too if it occurs while a new WAL is created. It never resumes after a
//! fatal error, although the device is healthy.

use std::fs::{self, File};
use std::io::Write;

use super::Engine;
use crate::descriptors::is_out_of_descriptors;
use crate::rocks::is_out_of_space;

impl Engine {
    /// Whether the store has failed for lack of file descriptors, or of space that has since returned. Closing and reopening
    /// it then restores writes. `false` for a healthy store and after a device error.
    #[must_use]
    pub fn recovers_by_reopening(&self) -> bool {
        let Some(reason) = self.components.storage.database.events.failure.reason() else { return false };
        is_out_of_descriptors(reason) || ((is_out_of_space(reason) || is_over_quota(reason)) && self.has_space())
    }

    /// Free bytes do not prove that a file can be created: the file system may be out of inodes, or over a quota, which NFS
    /// reports only at the sync.
    fn has_space(&self) -> bool {
        let can_create_file = |directory: &std::path::Path| {
            let probe = directory.join("space-probe");
            let written = File::create(&probe).and_then(|mut file| file.write_all(&[1]).and_then(|()| file.sync_all()));
            fs::remove_file(&probe).and(written).is_ok()
        };
        self.components.storage.space.refusing().is_none()
            && self.components.storage.space.directories().all(can_create_file)
    }
}

/// Whether an error message reports EDQUOT, which glibc, musl and macOS word differently.
fn is_over_quota(message: &str) -> bool {
    message.to_ascii_lowercase().contains("quota exceeded")
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use crate::{Engine, EngineOptions, Environment, Medium, TierSpec};

    #[test]
    fn a_store_that_failed_on_a_quota_recovers_as_from_a_full_disk_and_a_device_error_stays() {
        for (errno, recovers) in [(Errno::DQUOT, true), (Errno::NOSPC, true), (Errno::IO, false)] {
            let folder = tempfile::tempdir().unwrap();
            let mut tier = TierSpec::new("hot", 0, Medium::Nvme, folder.path().join("hot"), 1 << 30);
            tier.settings.reserve_bytes = 1 << 20;
            let engine = Engine::open(EngineOptions::new(vec![tier], 64 << 20), Environment::system(1)).unwrap();
            let reason = format!("IO error: While appending to file: 000004.log: {}", std::io::Error::from(errno));
            engine.storage().database.events.failure.set(reason);
            assert_eq!(engine.recovers_by_reopening(), recovers, "{errno}");
        }
    }
}
