//! The totals of a tier that status polling asks for.
//!
//! RocksDB computes them by visiting every file under its mutex, so they are memoized until the tier's files change.

use std::convert::Infallible;

use rocksdb::ReadTier;

use super::database::Database;
use super::file_compaction::LAST_LEVEL;
use super::files::CountedFile;

/// RocksDB rounds the size of a level to MiB. A level that rounds to zero gets this weight.
const SMALLEST_LEVEL_MIB: f64 = 0.1;
/// A tier with more files below level 0 counts as occupied without a seek, unless it is being drained.
const SEARCHED_FILES: u64 = 32;
/// The keys of a large tier are counted again when its size has changed by this part.
const RECOUNT_SHARE: u64 = 64;
const LARGE_TIER: u64 = 1 << 30;

impl Database {
    /// The bytes of a tier's current files.
    pub(crate) fn file_bytes(&self, tier: usize) -> u64 {
        let sum = || Ok::<_, Infallible>(self.property(tier, "rocksdb.live-sst-files-size"));
        let Ok(bytes) = self.memoized(tier, &self.memos[tier].file_bytes, sum);
        bytes
    }

    /// The bytes of keys and values in a tier's files before compression, extrapolated from the files whose statistics are in
    /// memory. `rocksdb.aggregated-table-properties` is exact, but opens every other file while it holds the mutex.
    pub(crate) fn raw_file_bytes(&self, tier: usize) -> u64 {
        let sum = || Ok::<_, Infallible>(self.sum_raw_bytes(tier));
        let Ok(bytes) = self.memoized(tier, &self.memos[tier].raw_bytes, sum);
        bytes
    }

    fn sum_raw_bytes(&self, tier: usize) -> u64 {
        let text = |name: &str| self.raw().property_value_cf(self.tier(tier), name).ok().flatten();
        let (mut raw, mut stored) = (0.0, 0.0);
        for (level, size) in text("rocksdb.levelstats").unwrap_or_default().lines().filter_map(level_size) {
            let ratio = text(&format!("rocksdb.compression-ratio-at-level{level}"));
            if let Some(ratio) = ratio.and_then(|ratio| ratio.parse::<f64>().ok()).filter(|ratio| *ratio > 0.0) {
                raw += size * ratio;
                stored += size;
            }
        }
        let ratio = if stored > 0.0 { raw / stored } else { 1.0 };
        (self.file_bytes(tier) as f64 * ratio).round() as u64
    }

    /// A tier's records minus its deletes. `rocksdb.estimate-num-keys` extrapolates from sampled files by their number, not
    /// their size, and can be off by a factor of two after a load.
    pub(crate) fn estimated_keys(&self, tier: usize) -> u64 {
        // Each flush changes the fastest tier, and a count lists the files of all tiers.
        if tier == 0 {
            return self.property(tier, "rocksdb.estimate-num-keys");
        }
        let buffered = |what: &str| -> u64 {
            let count = |tables: &str| self.property(tier, &format!("rocksdb.num-{what}-{tables}"));
            count("active-mem-table") + count("imm-mem-tables")
        };
        (self.file_keys(tier) + buffered("entries")).saturating_sub(2 * buffered("deletes"))
    }

    fn file_keys(&self, tier: usize) -> u64 {
        let bytes = self.file_bytes(tier);
        let (counted_bytes, keys) = &mut *self.memos[tier].file_keys.lock();
        if (bytes < LARGE_TIER || bytes.abs_diff(*counted_bytes) > bytes / RECOUNT_SHARE)
            && let Ok(files) = self.counted_files(tier)
        {
            (*counted_bytes, *keys) = (bytes, keys_in(&files));
        }
        (*keys as f64 * bytes as f64 / (*counted_bytes).max(1) as f64).round() as u64
    }

    /// The estimated number of records in a tier, with tombstones. It is 0 only if the tier is empty, and may be removed.
    ///
    /// A tier with many files or a long run of deletes counts as occupied until it is compacted.
    pub(crate) fn records(&self, tier: usize, is_draining: bool) -> u64 {
        let files = |level| self.property(tier, &format!("rocksdb.num-files-at-level{level}"));
        let is_large = !is_draining && (1..=LAST_LEVEL).map(files).sum::<u64>() > SEARCHED_FILES;
        if is_large || self.is_occupied(tier) { self.estimated_keys(tier).max(1) } else { 0 }
    }

    /// Reads the device only if the tier has changed and its memtables hold no record. Looking up the same key again takes
    /// at most one I/O, where a seek takes one for each file in level 0.
    fn is_occupied(&self, tier: usize) -> bool {
        let is_flushed = self.property(tier, "rocksdb.num-entries-active-mem-table") == 0;
        let current = || self.property(tier, "rocksdb.current-super-version-number");
        let version = current();
        let (then, known) = self.memos[tier].occupant.lock().clone().unzip();
        let known = known.flatten();
        if is_flushed && then == Some(version) {
            return known.is_some();
        }
        let exists = |key: &Vec<u8>| matches!(self.raw().get_pinned_cf(self.tier(tier), key), Ok(Some(_)));
        let key = self.first_key(tier, None, ReadTier::Memtable).or_else(|| {
            // Deletes in a memtable uncover no record, so a seek that found none in the same files is not repeated.
            if known.as_ref().is_none_or(Vec::is_empty) && then == Some(current()) {
                return known;
            }
            known.filter(exists).or_else(|| self.first_key(tier, None, ReadTier::All))
        });
        let is_occupied = key.is_some();
        *self.memos[tier].occupant.lock() = Some((version, key));
        is_occupied
    }
}

/// Files whose statistics RocksDB has not loaded report no entries. They are taken to be as dense as the others.
fn keys_in(files: &[CountedFile]) -> u64 {
    let sum = |of: fn(&CountedFile) -> u64| files.iter().map(of).sum::<u64>() as f64;
    let known_bytes = sum(|file| if file.entries > 0 { file.facts.bytes } else { 0 });
    let records = sum(|file| file.entries.saturating_sub(file.deletes));
    (records * sum(|file| file.facts.bytes) / known_bytes.max(1.0) - sum(|file| file.deletes)).round() as u64
}

/// The number and the size in MiB of a level that has files, from a line of `rocksdb.levelstats`.
fn level_size(line: &str) -> Option<(u64, f64)> {
    let mut fields = line.split_whitespace().map(|field| field.parse::<u64>().ok());
    let (level, files, size) = (fields.next()??, fields.next()??, fields.next()??);
    (files > 0).then_some((level, (size as f64).max(SMALLEST_LEVEL_MIB)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::FileFacts;

    #[test]
    fn files_without_statistics_count_by_their_size() {
        let files = [(64_000, 640, 0), (1000, 15, 5), (2000, 0, 0), (3000, 0, 0)].map(|(bytes, entries, deletes)| {
            CountedFile { facts: FileFacts { level: 6, first: Vec::new(), last: Vec::new(), bytes }, entries, deletes }
        });
        assert_eq!([keys_in(&files), keys_in(&[])], [695, 0]);
    }
}
