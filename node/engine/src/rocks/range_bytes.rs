//! The estimated bytes of a key range.
//!
//! RocksDB opens the files at both ends of the range and reads their indexes. Shards and heat ranges are sized again and again, so
//! each estimate is cached until the tier's files change.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::SizeApproximationOptions;
use xxhash_rust::xxh3::xxh3_64;

use super::database::Database;
use crate::error::{Result, RocksContext};

/// The cache of a tier starts again when it holds so many ranges.
const CACHED_RANGES: usize = 14_000;
/// The files at the ends count half, unopened, if they are under this share of the range.
const ERROR_MARGIN: f64 = 0.05;

/// Bytes in table files, by the hashes of a range's bounds.
pub(super) type RangeBytes = Arc<Mutex<HashMap<[u64; 2], u64>>>;

impl Database {
    /// The bytes of a range of data keys in a tier's files and memtables.
    pub(crate) fn approximate_bytes(&self, tier: usize, start: &[u8], end: &[u8]) -> Result<u64> {
        // In this order a concurrent flush counts twice, and hides nothing.
        let in_memtables = self.estimate_bytes(tier, start, end, false)?;
        let Ok(cache) = self.memoized(tier, &self.memos[tier].ranges, || Ok::<_, Infallible>(RangeBytes::default()));
        let key = [start, end].map(xxh3_64);
        if let Some(in_files) = cache.lock().get(&key) {
            return Ok(in_memtables + in_files);
        }
        let in_files = self.estimate_bytes(tier, start, end, true)?;
        let mut cache = cache.lock();
        if cache.len() >= CACHED_RANGES {
            cache.clear();
        }
        cache.insert(key, in_files);
        Ok(in_memtables + in_files)
    }

    /// As [`approximate_bytes`](Self::approximate_bytes), for a range that is not sized again.
    pub(crate) fn approximate_bytes_once(&self, tier: usize, start: &[u8], end: &[u8]) -> Result<u64> {
        Ok(self.estimate_bytes(tier, start, end, false)? + self.estimate_bytes(tier, start, end, true)?)
    }

    fn estimate_bytes(&self, tier: usize, start: &[u8], end: &[u8], of_files: bool) -> Result<u64> {
        let mut options = SizeApproximationOptions::default();
        options.set_include_files(of_files);
        options.set_include_memtables(!of_files);
        options.set_files_size_error_margin(ERROR_MARGIN);
        let range = [rocksdb::Range::new(start, end)];
        let sizes = self.raw().get_approximate_sizes_cf_with_options(self.tier(tier), &options, &range);
        Ok(sizes.attempting("estimate the size of a range")?.iter().sum())
    }
}
