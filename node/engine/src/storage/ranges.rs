//! Size estimates, deletes and compactions of key ranges.

use rocksdb::BottommostLevelCompaction;

use super::Storage;
use crate::error::Result;
use crate::format::keys;
use crate::lease::RangeLease;
use crate::range::KeyRange;

impl Storage {
    /// Bytes of a range in each tier, as RocksDB estimates them.
    pub(crate) fn tier_bytes(&self, range: &KeyRange) -> Result<Vec<u64>> {
        let (start, end) = keys::bounds(range);
        (0..self.database.tier_count()).map(|tier| self.database.approximate_bytes(tier, &start, &end)).collect()
    }

    /// Records a byte in each tier, estimated from the whole tier; of bytes as they are estimated of ranges, which leave out what a
    /// write buffer has reserved: in a small store that is nearly all of it.
    pub(crate) fn densities(&self) -> Vec<f64> {
        let (start, end) = keys::bounds(&KeyRange::all());
        let density = |tier| {
            let records = self.database.estimated_keys(tier) as f64;
            // Where it cannot be estimated, no range can.
            let bytes = self.database.approximate_bytes(tier, &start, &end).unwrap_or(0);
            if bytes == 0 { 0.0 } else { records / bytes as f64 }
        };
        (0..self.database.tier_count()).map(density).collect()
    }

    /// Whether a leased range has no record, tombstone or lost key for certain. Takes one seek in each tier.
    pub(crate) fn is_vacant(&self, lease: &RangeLease) -> bool {
        let (start, end) = keys::bounds(lease.range());
        let quarantine = self.quarantine.view();
        self.buffered.pending() == 0
            && !(0..self.tiers.len()).any(|tier| self.database.may_have_records(tier, Some((&start[..], &end[..]))))
            && quarantine.first_in(lease.range(), false).is_none()
    }

    /// Deletes a range of one tier.
    pub(crate) fn drop_range(&self, tier: usize, range: &KeyRange) -> Result<()> {
        let (start, end) = keys::bounds(range);
        let dropped = self.database.raw().delete_range_cf_opt(self.database.tier(tier), start, end, &self.database.wal);
        self.database.judge(dropped, "drop a range of a tier")
    }

    /// Rewrites a range of a tier so that its deletes are gone.
    pub(crate) fn compact(&self, tier: usize, range: &KeyRange) -> Result<()> {
        self.database.compact_range(tier, range, BottommostLevelCompaction::Skip)
    }
}
