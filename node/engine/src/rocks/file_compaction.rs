//! Compactions of chosen files, for a tier whose automatic compactions are off.
//!
//! A compaction of a key range also takes every file in level 0, and so rewrites records that the next eviction will move out.
//! These compactions leave newer files alone.

use rocksdb::{CompactionOptions, DBCompressionType, LiveFile};

use super::compaction::subcompactions;
use super::database::Database;
use crate::error::{Result, RocksContext};
use crate::format::keys;
use crate::range::KeyRange;

const LAST_LEVEL: i32 = 6;
/// RocksDB stores a block uncompressed unless it shrinks by an eighth. A tier under this ratio has next to no compressed block.
const INCOMPRESSIBLE: f64 = 1.01;
/// Files that hold mostly deletes are cut this much smaller, so that each overlaps little of the last level.
const SPARSE_FILE_SHARE: u64 = 4;
/// Other files are this much larger than the tier's: creating and syncing a small file costs as much as filling it.
const DENSE_FILES: u64 = 3;

/// The compactions of one tier.
pub(crate) struct FileCompactions<'a> {
    database: &'a Database,
    tier: usize,
    /// `false` if compressing these records has failed already, when they were flushed.
    compresses: bool,
}

impl<'a> FileCompactions<'a> {
    pub(super) fn of(database: &'a Database, tier: usize) -> Self {
        Self { database, tier, compresses: database.compression_ratio(tier) >= INCOMPRESSIBLE }
    }

    /// Compacts into the base level the records up to `sequence`, and the others in their files. `is_sparse` says that the filter
    /// drops most of them.
    pub(crate) fn compact_level0(&self, sequence: u64, is_sparse: bool) -> Result<()> {
        if self.files()?.iter().all(|file| file.largest_seqno < sequence) {
            self.database.flush(self.tier)?;
        }
        let mut files = self.files()?;
        files.retain(|file| file.level == 0 && file.smallest_seqno <= sequence);
        let base_level = self.database.property(self.tier, "rocksdb.base-level") as i32;
        let file_bytes = self.database.shape(self.tier).file_bytes;
        self.compact(
            &files,
            base_level,
            if is_sparse { file_bytes / SPARSE_FILE_SHARE } else { file_bytes * DENSE_FILES },
        )
    }

    /// Merges a range of all levels but level 0 into the last one, a few files at a time.
    pub(crate) fn compact_below_level0(&self, range: &KeyRange) -> Result<()> {
        let shape = self.database.shape(self.tier);
        let (mut start, end) = keys::bounds(range);
        loop {
            let mut files = self.files()?;
            files.retain(|file| file.level > 0 && last_key(file) >= &start[..] && first_key(file) < &end[..]);
            let step = next_step(files, shape.compaction_bytes().max(self.middle_bytes()?));
            let Some(reached) = step.iter().map(last_key).max() else { return Ok(()) };
            start = [reached, &[0]].concat();
            self.compact(&step, LAST_LEVEL, shape.file_bytes * DENSE_FILES)?;
        }
    }

    /// The bytes between level 0 and the last level.
    pub(crate) fn middle_bytes(&self) -> Result<u64> {
        Ok(self.files()?.iter().filter(|file| (1..LAST_LEVEL).contains(&file.level)).map(|file| file.size as u64).sum())
    }

    fn files(&self) -> Result<Vec<LiveFile>> {
        let mut files = self.database.raw().live_files().attempting("list the table files")?;
        files.retain(|file| file.column_family_name == self.database.tier_name(self.tier));
        Ok(files)
    }

    /// RocksDB adds the files that these overlap, down to `level`.
    fn compact(&self, files: &[LiveFile], level: i32, file_bytes: u64) -> Result<()> {
        let Self { database, tier, compresses } = *self;
        if files.is_empty() {
            return Ok(());
        }
        let mut options = CompactionOptions::default();
        if compresses {
            options.unset_compression();
        } else {
            options.set_compression(DBCompressionType::None);
        }
        options.set_output_file_size_limit(file_bytes);
        options.set_max_subcompactions(subcompactions(tier));
        let names = files.iter().map(|file| file.name.as_str());
        let compacted = database.raw().compact_files_cf(database.tier(tier), &options, names, level);
        // RocksDB tells its listeners nothing of this compaction.
        if let Some(job) = compacted.attempting("compact files of a tier")?.job_info {
            database.events.compacted(database.tier_name(tier), job.info());
        }
        Ok(())
    }
}

fn first_key(file: &LiveFile) -> &[u8] {
    file.start_key.as_deref().unwrap_or_default()
}

fn last_key(file: &LiveFile) -> &[u8] {
    file.end_key.as_deref().unwrap_or_default()
}

/// The files that begin first, up to about `bytes`, and the files of the last level that those overlap.
fn next_step(mut files: Vec<LiveFile>, bytes: u64) -> Vec<LiveFile> {
    files.sort_unstable_by(|one, other| first_key(one).cmp(first_key(other)));
    let (mut step, mut taken, mut reached) = (Vec::new(), 0, Vec::new());
    for file in files {
        let is_last = file.level == LAST_LEVEL;
        if taken < bytes || (is_last && first_key(&file) <= &reached[..]) {
            if !is_last && last_key(&file) > &reached[..] {
                reached = last_key(&file).to_vec();
            }
            taken += file.size as u64;
            step.push(file);
        }
    }
    step
}
