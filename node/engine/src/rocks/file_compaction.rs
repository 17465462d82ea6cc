//! Compactions of chosen files.
//!
//! A compaction of a key range also takes every file in level 0, and so rewrites records that the next eviction will move out.
//! These compactions leave newer files alone, and can stop above the last level. They fail if another compaction holds a file.

use rocksdb::{ColumnFamilyMetaDataOptions, CompactionOptions, DBCompressionType};

use super::damage::file_number_in;
use super::database::Database;
use super::small_files;
use crate::error::{Result, RocksContext};
use crate::format::keys;
use crate::range::KeyRange;

pub(super) const LAST_LEVEL: i32 = 6;
/// RocksDB stores a block uncompressed unless it shrinks by an eighth. A tier under this ratio has next to no compressed block.
const INCOMPRESSIBLE: f64 = 1.01;
/// Files that hold mostly deletes are cut this much smaller, so that each overlaps little of the last level.
const SPARSE_FILE_SHARE: u64 = 4;
/// Other files are this much larger than the tier's: creating and syncing a small file costs as much as filling it.
const DENSE_FILES: u64 = 3;
const LARGEST_DENSE_FILE: u64 = 8 << 20;
/// Level 0 spans all keys. It is compacted last while it is under this part of the tier.
const NEGLIGIBLE_LEVEL0: u64 = 64;

/// A table file below level 0, with its first and last data key.
#[derive(PartialEq)]
struct File {
    name: String,
    level: i32,
    bytes: u64,
    first: Vec<u8>,
    last: Vec<u8>,
}

/// The compactions of one tier.
pub(crate) struct FileCompactions<'a> {
    database: &'a Database,
    tier: usize,
    /// `false` if compressing these records has failed already, when they were flushed.
    compresses: bool,
}

impl Database {
    /// Merges the first few files of the sorted level `from` into `to`, and returns the bytes that it read.
    /// `None` if that takes more than `room` bytes, or a purge is running.
    pub(crate) fn merge_first_files(&self, tier: usize, from: i32, to: i32, room: u64) -> Result<Option<u64>> {
        let Some(_shared) = self.manual[tier].try_share() else { return Ok(None) };
        let compactions = FileCompactions { database: self, tier, compresses: true };
        let (start, end) = keys::bounds(&KeyRange::all());
        let files = compactions.files(&start, &end);
        let of_level = |level: i32| files.iter().filter(move |file| file.level == level);
        let (mut step, mut bytes) = (Vec::<&File>::new(), 0);
        // The files of a sorted level are listed in key order.
        for file in of_level(from) {
            let first = &step.first().copied().unwrap_or(file).first;
            let overlapped = of_level(to).filter(|lower| lower.last >= *first && lower.first <= file.last);
            let total = file.bytes + overlapped.chain(step.iter().copied()).map(|input| input.bytes).sum::<u64>();
            if total > room || (!step.is_empty() && total > self.shape(tier).compaction_bytes()) {
                break;
            }
            step.push(file);
            bytes = total;
        }
        if step.is_empty() {
            return Ok(None);
        }
        compactions.compact(step.iter().map(|file| file.name.clone()), to, compactions.dense_bytes())?;
        Ok(Some(bytes))
    }

    pub(crate) fn last_level_files(&self, tier: usize) -> u64 {
        self.property(tier, &format!("rocksdb.num-files-at-level{LAST_LEVEL}"))
    }

    /// Merges one group of [small files](small_files) in the last level, within `room` bytes. Returns whether it has.
    pub(crate) fn merge_small_files(&self, tier: usize, room: u64) -> Result<bool> {
        let Some(_shared) = self.manual[tier].try_share() else { return Ok(false) };
        let compactions = FileCompactions { database: self, tier, compresses: true };
        let ((start, end), file_bytes) = (keys::bounds(&KeyRange::all()), compactions.dense_bytes());
        let mut files = compactions.files(&start, &end);
        files.retain(|file| file.level == LAST_LEVEL);
        let sizes: Vec<_> = files.iter().map(|file| (file_number_in(&file.name).unwrap_or(0), file.bytes)).collect();
        let Some(group) = small_files::next_group(&sizes, file_bytes).filter(|_| 2 * file_bytes <= room) else {
            return Ok(false);
        };
        compactions.compact(files[group].iter().map(|file| file.name.clone()), LAST_LEVEL, 2 * file_bytes)?;
        Ok(true)
    }
}

impl<'a> FileCompactions<'a> {
    pub(super) fn of(database: &'a Database, tier: usize) -> Self {
        Self { database, tier, compresses: database.compression_ratio(tier) >= INCOMPRESSIBLE }
    }

    /// Compacts the levels above the last one, from the top, until `is_done`. Level 0 keeps the files that are newer than
    /// `sequence`. `is_sparse` says that the filter drops most records. Returns whether level 0 was skipped as negligible.
    pub(crate) fn compact_upper_levels(
        &self,
        range: &KeyRange,
        sequence: u64,
        is_sparse: bool,
        is_done: impl Fn() -> bool,
    ) -> Result<bool> {
        let Self { database, tier, .. } = *self;
        let (start, end) = keys::bounds(range);
        let unfiltered = self.files(&start, &end);
        let file_bytes =
            if is_sparse { database.shape(tier).file_bytes / SPARSE_FILE_SHARE } else { self.dense_bytes() };
        let newest = database.level_bytes(tier, 0) + database.property(tier, "rocksdb.cur-size-all-mem-tables");
        let skips_level0 = newest < database.tier_bytes(tier) / NEGLIGIBLE_LEVEL0;
        if !skips_level0 {
            self.compact_level0(sequence, file_bytes)?;
        }
        for level in (1..LAST_LEVEL).take_while(|_| !is_done()) {
            // The lowest of these levels is rewritten in place.
            let output = (level + 1).min(LAST_LEVEL - 1);
            let mut files = self.files(&start, &end);
            files.retain(|file| file.level == level && (level < output || unfiltered.contains(file)));
            self.compact(files.into_iter().map(|file| file.name), output, file_bytes)?;
        }
        Ok(skips_level0)
    }

    pub(crate) fn compact_level0(&self, sequence: u64, file_bytes: u64) -> Result<()> {
        let Self { database, tier, .. } = *self;
        if self.level0().iter().all(|(_, (_, largest))| *largest < sequence) {
            database.flush(tier)?;
        }
        let names = self.level0().into_iter().filter(|(_, (smallest, _))| *smallest <= sequence).map(|(name, _)| name);
        self.compact(names, database.property(tier, "rocksdb.base-level") as i32, file_bytes)
    }

    /// The files of level 0 with their sequence numbers. One that no recent flush wrote counts as old.
    fn level0(&self) -> Vec<(String, (u64, u64))> {
        let Self { database, tier, .. } = *self;
        let mut options = ColumnFamilyMetaDataOptions::new();
        options.set_level(0);
        let levels = database.raw().get_column_family_metadata_cf_with_options(database.tier(tier), &options);
        let flushed = database.events.flushed.lock();
        let with_sequences = |name: String| {
            let sequences = file_number_in(&name).and_then(|number| flushed.get(&number).copied());
            (name, sequences.unwrap_or_default())
        };
        levels.iter().flat_map(|level| level.sst_files()).map(|file| with_sequences(file.relative_filename())).collect()
    }

    /// Merges a range of all levels but level 0 into the last one, a few files at a time.
    pub(crate) fn compact_into_last_level(&self, range: &KeyRange) -> Result<()> {
        let step_bytes = self.database.shape(self.tier).compaction_bytes();
        let (mut start, end) = keys::bounds(range);
        if self.tier == 0 {
            self.split_wide_files(&self.files(&start, &end), step_bytes)?;
        }
        while start < end {
            let files = self.files(&start, &end);
            let upper_bytes = files.iter().filter(|file| file.level < LAST_LEVEL).map(|file| file.bytes).sum();
            let step = next_step(files, step_bytes.max(upper_bytes));
            let Some(reached) = step.iter().map(|file| &file.last[..]).max() else { break };
            start = [reached, &[0]].concat();
            self.compact(step.into_iter().map(|file| file.name), LAST_LEVEL, self.dense_bytes())?;
        }
        Ok(())
    }

    /// A small file of deletes can span most of the last level, which has no room for a second copy.
    fn split_wide_files(&self, files: &[File], step_bytes: u64) -> Result<()> {
        let upper = files.iter().filter(|file| file.level < LAST_LEVEL);
        let Some(start) = upper.clone().map(|file| &file.first).min() else { return Ok(()) };
        let end = upper.clone().map(|file| &file.last).fold(start, Ord::max);
        let mut last = self.files(start, end);
        last.retain(|file| file.level == LAST_LEVEL);
        for file in upper {
            let overlapped = last.iter().filter(|lower| lower.last >= file.first && lower.first <= file.last);
            let steps = overlapped.map(|lower| lower.bytes).sum::<u64>() / step_bytes;
            if steps > 1 {
                self.compact([file.name.clone()].into_iter(), file.level, file.bytes / (steps + 1))?;
            }
        }
        Ok(())
    }

    /// The bytes of a range between level 0 and the last level, and in the last level. The former count only whole files.
    pub(crate) fn upper_and_last_bytes(&self, range: &KeyRange) -> (u64, u64) {
        let (start, end) = keys::bounds(range);
        let (last, mut upper): (Vec<_>, _) =
            self.files(&start, &end).into_iter().partition(|file| file.level == LAST_LEVEL);
        upper.retain(|file| file.first >= start && file.last < end);
        [upper, last].map(|files| files.iter().map(|file| file.bytes).sum()).into()
    }

    pub(crate) fn dense_bytes(&self) -> u64 {
        let usual = self.database.shape(self.tier).file_bytes;
        (usual * DENSE_FILES).min(LARGEST_DENSE_FILE).max(usual)
    }

    /// The files below level 0 that overlap a range of data keys.
    fn files(&self, start: &[u8], end: &[u8]) -> Vec<File> {
        let mut options = ColumnFamilyMetaDataOptions::new();
        options.set_start_key(start);
        options.set_end_key(end);
        let levels =
            self.database.raw().get_column_family_metadata_cf_with_options(self.database.tier(self.tier), &options);
        let files = levels.iter().filter(|level| level.level() > 0).flat_map(|level| {
            level.sst_files().map(|file| File {
                name: file.relative_filename(),
                level: level.level(),
                bytes: file.size(),
                first: file.smallest_key(),
                last: file.largest_key(),
            })
        });
        files.filter(|file| &file.last[..] >= start && &file.first[..] < end).collect()
    }

    /// RocksDB adds the files that these overlap, down to `level`.
    fn compact(&self, names: impl Iterator<Item = String>, level: i32, file_bytes: u64) -> Result<()> {
        let Self { database, tier, compresses } = *self;
        let names: Vec<String> = names.collect();
        if names.is_empty() {
            return Ok(());
        }
        let mut options = CompactionOptions::default();
        if compresses {
            options.unset_compression();
        } else {
            options.set_compression(DBCompressionType::None);
        }
        options.set_output_file_size_limit(file_bytes);
        options.set_max_subcompactions(database.subcompactions(tier));
        let names = names.iter().map(String::as_str);
        let compacted = database.raw().compact_files_cf(database.tier(tier), &options, names, level);
        // RocksDB tells its listeners nothing of this compaction.
        database.manifest.update();
        if let Some(job) = compacted.attempting("compact files of a tier")?.job_info {
            database.events.compacted(database.tier_name(tier), job.info());
        }
        Ok(())
    }
}

/// The files that begin first, up to about `bytes`, and the files of the last level that those overlap.
fn next_step(mut files: Vec<File>, bytes: u64) -> Vec<File> {
    files.sort_unstable_by(|one, other| one.first.cmp(&other.first));
    let (mut step, mut taken, mut reached) = (Vec::new(), 0, Vec::new());
    for file in files {
        let is_last = file.level == LAST_LEVEL;
        if taken < bytes || (is_last && file.first <= reached) {
            if !is_last && file.last > reached {
                reached.clone_from(&file.last);
            }
            taken += file.bytes;
            step.push(file);
        }
    }
    step
}
