//! The totals of a tier that status polling asks for. None of them does I/O under RocksDB's mutex.

use super::database::Database;

/// RocksDB rounds the size of a level to MiB. A level that rounds to zero gets this weight.
const SMALLEST_LEVEL_MIB: f64 = 0.1;

impl Database {
    /// The bytes of keys and values in a tier's files before compression, extrapolated from the files whose statistics are in
    /// memory. `rocksdb.aggregated-table-properties` is exact, but opens every other file while it holds the mutex.
    pub(crate) fn raw_file_bytes(&self, tier: usize) -> u64 {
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
        (self.property(tier, "rocksdb.live-sst-files-size") as f64 * ratio).round() as u64
    }

    /// The estimated number of records in a tier, with tombstones. It is 0 exactly if the tier is empty, and may be removed.
    ///
    /// A tier that holds only a long run of deletes counts as one record until it is compacted.
    pub(crate) fn records(&self, tier: usize) -> u64 {
        if self.is_occupied(tier) { self.property(tier, "rocksdb.estimate-num-keys").max(1) } else { 0 }
    }

    /// Reads the device only if the tier has changed since it was last found occupied. Looking up the same key again takes
    /// at most one I/O, where a seek takes one for each file in level 0.
    fn is_occupied(&self, tier: usize) -> bool {
        let is_flushed = self.property(tier, "rocksdb.num-entries-active-mem-table") == 0;
        let version = self.property(tier, "rocksdb.current-super-version-number");
        let known = self.occupants[tier].lock().clone();
        let exists = |key: &[u8]| matches!(self.raw().get_pinned_cf(self.tier(tier), key), Ok(Some(_)));
        let known = known.filter(|(then, key)| (is_flushed && *then == version) || exists(key));
        let key = known.map(|(_, key)| key).or_else(|| self.first_key(tier, None));
        let is_occupied = key.is_some();
        *self.occupants[tier].lock() = key.map(|key| (version, key));
        is_occupied
    }
}

/// The number and the size in MiB of a level that has files, from a line of `rocksdb.levelstats`.
fn level_size(line: &str) -> Option<(u64, f64)> {
    let mut fields = line.split_whitespace().map(|field| field.parse::<u64>().ok());
    let (level, files, size) = (fields.next()??, fields.next()??, fields.next()??);
    (files > 0).then_some((level, (size as f64).max(SMALLEST_LEVEL_MIB)))
}
