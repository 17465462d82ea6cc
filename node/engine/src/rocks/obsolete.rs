//! Freeing the space of compacted files before RocksDB deletes them.
//!
//! RocksDB deletes no table file that is newer than the oldest running job, whichever column family that job works on. One
//! compaction on a slow device therefore keeps every file that the fast tier writes and compacts meanwhile, which can be
//! several times the tier's size. Such files are truncated here; RocksDB removes their names later.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rocksdb::event_listener::CompactionJobInfo;

use super::database::Database;
use super::sst_files::open_unless_linked;

/// More files are left to RocksDB.
const REMEMBERED: usize = 4096;

/// The input files of finished compactions, with their column families.
#[derive(Debug, Default)]
pub(crate) struct Replaced(Mutex<Vec<(String, PathBuf)>>);

impl Replaced {
    /// A compaction has succeeded, and the manifest records it.
    pub(super) fn note(&self, family: &str, compaction: &CompactionJobInfo) {
        let path = |bytes: &[u8]| PathBuf::from(OsStr::from_bytes(bytes));
        let outputs: Vec<PathBuf> = compaction.output_files().map(path).collect();
        // A file that only changes its level is both input and output.
        let is_replaced = |input: &PathBuf| outputs.iter().all(|output| output.file_name() != input.file_name());
        let mut files = self.0.lock();
        files.extend(compaction.input_files().map(path).filter(is_replaced).map(|file| (family.to_owned(), file)));
        let excess = files.len().saturating_sub(REMEMBERED);
        files.drain(..excess);
    }
}

impl Database {
    /// The bytes of a tier's files that are no longer live, but stay on the device because an iterator or a compaction is open.
    pub(crate) fn pinned_bytes(&self, tier: usize) -> u64 {
        let live = self.file_bytes(tier);
        let referenced = self.property(tier, "rocksdb.total-sst-files-size").saturating_sub(live);
        referenced.max(self.release_replaced_files(tier))
    }

    /// Frees the space of a tier's replaced files, unless a reader or a checkpoint may still need one. Returns the bytes that
    /// stay on the device only until a running compaction, move or scan ends.
    pub(crate) fn release_replaced_files(&self, tier: usize) -> u64 {
        let is_of_tier = |(family, _): &mut (String, PathBuf)| family == self.tier_name(tier);
        // Taken before the checks, so that every one of them was replaced before the checks.
        let mut files: Vec<(String, PathBuf)> = self.events.replaced.0.lock().extract_if(.., is_of_tier).collect();
        if files.is_empty() {
            return 0;
        }
        // Every iterator and compaction holds the version that it reads. A checkpoint turns deletions off.
        let is_unread = self.property(tier, "rocksdb.num-live-versions") == 1;
        let is_deletable = self.property(tier, "rocksdb.is-file-deletions-enabled") == 1;
        if is_unread && is_deletable {
            // Most of them RocksDB has deleted already, and it deletes the others in the end.
            files.iter().for_each(|(_, file)| _ = truncate(file));
            return 0;
        }
        let mut bytes = 0;
        files.retain(|(_, file)| fs::metadata(file).map(|found| bytes += found.len()).is_ok());
        self.events.replaced.0.lock().append(&mut files);
        if is_deletable { bytes } else { 0 }
    }
}

fn truncate(path: &Path) -> std::io::Result<()> {
    open_unless_linked(path)?.map_or(Ok(()), |file| file.set_len(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_another_link_is_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("1.sst");
        fs::write(&file, "records").unwrap();
        truncate(&file).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"");
    }

    #[test]
    fn a_hard_link_keeps_its_bytes_if_the_file_is_deleted_meanwhile() {
        let directory = tempfile::tempdir().unwrap();
        let (file, link) = (directory.path().join("1.sst"), directory.path().join("link.sst"));
        fs::write(&link, "records").unwrap();
        for round in 0..500 {
            fs::hard_link(&link, &file).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| fs::remove_file(&file).unwrap());
                while truncate(&file).is_ok() {}
            });
            assert_eq!(fs::read(&link).unwrap(), b"records", "round {round}");
        }
    }
}
