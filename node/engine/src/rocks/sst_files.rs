//! The live SST files one by one, for the scrub.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rocksdb::{CompactionOptions, LiveFile};

use super::damage::file_number_in;
use super::database::{Database, META};
use crate::error::{EngineError, Result, RocksContext};
use crate::format::keys;
use crate::range::KeyRange;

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

impl Database {
    /// By ascending number.
    pub(crate) fn sst_files(&self) -> Result<Vec<SstFile>> {
        let live = self.raw().live_files().attempting("list the table files")?;
        let mut files: Vec<SstFile> = live.iter().filter_map(|file| self.sst_file(file)).collect();
        files.sort_unstable_by_key(|file| file.number);
        Ok(files)
    }

    fn sst_file(&self, file: &LiveFile) -> Option<SstFile> {
        let tier = (0..self.tier_count()).find(|tier| self.tier_name(*tier) == file.column_family_name);
        if tier.is_none() && file.column_family_name != META {
            return None;
        }
        let start = file.start_key.as_deref().and_then(keys::decode).unwrap_or_default();
        // A range deletion may end beyond all keys.
        let end = file.end_key.as_deref().and_then(keys::decode).map(|last| [last, &[0]].concat());
        Some(SstFile {
            number: file_number_in(&file.name)?,
            path: Path::new(&file.directory).join(file.name.trim_start_matches('/')),
            bytes: file.size as u64,
            range: tier.and_then(|_| KeyRange::new(start, end.unwrap_or_default())),
            tier,
            level: file.level,
        })
    }

    /// Compacts a file into its own level, so that no other level is read.
    pub(crate) fn rewrite_file(&self, file: &SstFile) -> Result<()> {
        let purging = || EngineError::RangeHeld { holder: "an eviction".to_owned() };
        let _shared = file.tier.map(|tier| self.manual[tier].try_share().ok_or_else(purging)).transpose()?;
        let (family, name) =
            file.tier.map_or_else(|| (self.meta(), META), |tier| (self.tier(tier), self.tier_name(tier)));
        let mut options = CompactionOptions::default();
        options.unset_compression();
        let compacted = self.raw().compact_files_cf(family, &options, [&format!("{:06}.sst", file.number)], file.level);
        // RocksDB tells its listeners nothing of this compaction.
        if let Some(job) = compacted.attempting("rewrite a damaged file")?.job_info {
            self.events.compacted(name, job.info());
        }
        Ok(())
    }
}

/// Opens an SST file for writing. `None` if a checkpoint or an export holds a hard link to it.
pub(crate) fn open_unless_linked(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().write(true).open(path)?;
    if file.metadata()?.nlink() > 1 {
        return Ok(None);
    }
    // If RocksDB has just unlinked `path`, the one link left is a checkpoint's. This rename changes nothing, but fails in that
    // case. Unlike `stat`, it takes the directory's lock, so it waits for an unlink that has only lowered the count so far.
    fs::rename(path, path)?;
    Ok(Some(file))
}
