//! What RocksDB knows of a tier's table files without reading them.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::{ColumnFamilyMetaDataOptions, ReadOptions};

use super::damage::file_number_in;
use super::database::Database;
use super::file_compaction::LAST_LEVEL;
use super::range_bytes::RangeBytes;
use crate::error::{Result, RocksContext};
use crate::format::keys;

/// A live table file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileFacts {
    pub(crate) level: i32,
    /// Its first and last user key.
    pub(crate) first: Vec<u8>,
    pub(crate) last: Vec<u8>,
    pub(crate) bytes: u64,
}

/// A live table file with its counts.
#[derive(Debug)]
pub(crate) struct CountedFile {
    pub(crate) facts: FileFacts,
    /// Records and deletes, and the deletes among them.
    pub(crate) entries: u64,
    pub(crate) deletes: u64,
}

/// The files of the last level. They hold no version twice, and most of a large tier.
pub(crate) fn last_level(files: &[FileFacts]) -> impl Iterator<Item = &FileFacts> {
    let last = files.iter().map(|file| file.level).max().unwrap_or(0);
    files.iter().filter(move |file| file.level == last && last > 0)
}

/// A value, and the number of the superversion that it was computed for.
pub(super) type Memo<T> = Option<(u64, T)>;

/// The memoized values of one tier.
#[derive(Default)]
pub(super) struct Memos {
    files: Mutex<Memo<Arc<[FileFacts]>>>,
    counted_files: Mutex<Memo<Arc<[CountedFile]>>>,
    pub(super) file_bytes: Mutex<Memo<u64>>,
    /// The bytes of the files when their keys were last counted, and that count.
    pub(super) file_keys: Mutex<(u64, u64)>,
    pub(super) raw_bytes: Mutex<Memo<u64>>,
    pub(super) ranges: Mutex<Memo<RangeBytes>>,
    /// The data key that was last found in the tier, if any.
    pub(super) occupant: Mutex<Memo<Option<Vec<u8>>>>,
}

fn user_key(data_key: &[u8]) -> Vec<u8> {
    keys::decode(data_key).unwrap_or_default().to_vec()
}

impl Database {
    /// Computes a value again only if a tier's files may have changed. Listing files copies their metadata under RocksDB's mutex.
    pub(super) fn memoized<T: Clone, E>(
        &self,
        tier: usize,
        memo: &Mutex<Memo<T>>,
        compute: impl FnOnce() -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        let mut memo = memo.lock();
        let version = self.property(tier, "rocksdb.current-super-version-number");
        match &*memo {
            Some((known, value)) if *known == version => Ok(value.clone()),
            _ => Ok(memo.insert((version, compute()?)).1.clone()),
        }
    }

    /// The files of a tier, in the order of their first keys.
    pub(crate) fn files(&self, tier: usize) -> Result<Arc<[FileFacts]>> {
        self.memoized(tier, &self.memos[tier].files, || {
            let all = ColumnFamilyMetaDataOptions::new();
            let mut files = Vec::new();
            for level in self.raw().get_column_family_metadata_cf_with_options(self.tier(tier), &all) {
                files.extend(level.sst_files().map(|file| FileFacts {
                    level: level.level(),
                    first: user_key(&file.smallest_key()),
                    last: user_key(&file.largest_key()),
                    bytes: file.size(),
                }));
            }
            files.sort_unstable_by(|one, other| one.first.cmp(&other.first));
            Ok(files.into())
        })
    }

    /// As [`files`](Self::files). RocksDB has the counts only in a listing of all tiers, which is too slow for each eviction.
    pub(crate) fn counted_files(&self, tier: usize) -> Result<Arc<[CountedFile]>> {
        self.memoized(tier, &self.memos[tier].counted_files, || {
            let mut live = self.raw().live_files().attempting("list the table files")?;
            live.retain(|file| file.column_family_name == self.tier_name(tier));
            live.sort_unstable_by(|one, other| one.start_key.cmp(&other.start_key));
            let counted = live.into_iter().map(|file| {
                let [first, last] = [file.start_key, file.end_key].map(|key| user_key(&key.unwrap_or_default()));
                let facts = FileFacts { level: file.level, first, last, bytes: file.size as u64 };
                CountedFile { facts, entries: file.num_entries, deletes: file.num_deletions }
            });
            Ok(counted.collect())
        })
    }

    /// Options for an iterator that skips the files now in the last level. Those shadow nothing, so it finds no outdated record.
    pub(crate) fn without_last_level(&self, tier: usize) -> ReadOptions {
        let mut options = ColumnFamilyMetaDataOptions::new();
        options.set_level(LAST_LEVEL);
        let levels = self.raw().get_column_family_metadata_cf_with_options(self.tier(tier), &options);
        let files = levels.iter().flat_map(|level| level.sst_files());
        let numbers: BTreeSet<u64> = files.filter_map(|file| file_number_in(&file.relative_filename())).collect();
        let (mut read, family) = (ReadOptions::default(), self.tier_name(tier).to_owned());
        // An ingested file names no column family, and its original number is not its number here.
        read.set_table_filter(move |table| {
            table.column_family_name() != family.as_bytes() || !numbers.contains(&table.orig_file_number())
        });
        read
    }

    /// The level into which a tier's level 0 is compacted.
    pub(crate) fn base_level(&self, tier: usize) -> i32 {
        self.property(tier, "rocksdb.base-level") as i32
    }

    /// The bytes of one level of a tier.
    pub(crate) fn level_bytes(&self, tier: usize, level: u64) -> u64 {
        let mut options = ColumnFamilyMetaDataOptions::new();
        options.set_level(i32::try_from(level).unwrap_or(0));
        let levels = self.raw().get_column_family_metadata_cf_with_options(self.tier(tier), &options);
        levels.iter().map(|level| level.size()).sum()
    }

    /// The bytes of keys and values for each byte of a tier's files; at least 1.
    pub(crate) fn compression_ratio(&self, tier: usize) -> f64 {
        match self.file_bytes(tier) {
            0 => 1.0,
            stored => (self.raw_file_bytes(tier) as f64 / stored as f64).max(1.0),
        }
    }

    /// Whether a snapshot is open that was taken at or before this sequence number.
    pub(crate) fn has_snapshot_from(&self, sequence: u64) -> bool {
        self.property(0, "rocksdb.num-snapshots") > 0
            && self.property(0, "rocksdb.oldest-snapshot-sequence") <= sequence
    }
}
