//! Fits a tier's table files to the data that it holds (docs/operations/capacity.md).
//!
//! The stored bytes decide, not the declared size, so a small store on a large volume keeps small files and whole indexes.

use super::database::Database;
use crate::error::Result;
use crate::tier::Profile;

/// Files double in size to keep a tier near this many.
const FILES_PER_TIER: u64 = 512;
/// An eviction rewrites whole files, so only the slowest tier has the largest ones.
const LARGEST_FILE: u64 = 256 << 20;
const LARGEST_EVICTING_FILE: u64 = 64 << 20;
/// No profile has smaller files.
const SMALLEST_FILE: u64 = 512 << 10;
/// A shortened key and a block handle, both delta-encoded.
const INDEX_ENTRY_BYTES: u64 = 12;
/// A tier with less metadata has small files, whose indexes are no larger than a few partitions.
const LEAST_PARTITIONED_BYTES: u64 = 8 << 20;

/// What the amount of data requires of a tier's new files. It only grows while the store is open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Scale {
    /// A lower bound of the target file size.
    pub(crate) file_bytes: u64,
    /// Whether indexes and filters are split into 4 KiB partitions, so that a cache miss does not read all of one.
    pub(crate) is_partitioned: bool,
}

impl Scale {
    /// `metadata_bytes` are those of all tiers that share the cache. Partitioning starts early, because old files stay as they are.
    fn of(stored_bytes: u64, is_slowest: bool, metadata_bytes: u64, cache_bytes: u64) -> Self {
        let largest = if is_slowest { LARGEST_FILE } else { LARGEST_EVICTING_FILE };
        let wanted = (stored_bytes / FILES_PER_TIER).min(largest);
        Self {
            file_bytes: if wanted > SMALLEST_FILE { 1 << wanted.ilog2() } else { 0 },
            is_partitioned: metadata_bytes > (cache_bytes / 2).max(LEAST_PARTITIONED_BYTES),
        }
    }

    pub(super) fn at_least(self, other: Self) -> Self {
        Self {
            file_bytes: self.file_bytes.max(other.file_bytes),
            is_partitioned: self.is_partitioned || other.is_partitioned,
        }
    }
}

fn metadata_bytes(profile: &Profile, records: u64, raw_bytes: u64) -> u64 {
    let blocks = (raw_bytes / profile.block_bytes.max(1)).min(records);
    records.saturating_mul(u64::from(profile.filter_bits)) / 8 + blocks * INDEX_ENTRY_BYTES
}

impl Database {
    /// Retunes the tiers that have outgrown their scale.
    pub(crate) fn fit_files(&self) -> Result<()> {
        let (tiers, caches) = (self.tier_count(), self.caches.capacities());
        let of_tier = |tier: usize| {
            let (records, raw_bytes) = (self.estimated_keys(tier), self.raw_file_bytes(tier));
            metadata_bytes(&self.tuned[tier].lock().0.profile, records, raw_bytes)
        };
        let metadata = [of_tier(0), (1..tiers).map(of_tier).sum()];
        (0..tiers).try_for_each(|tier| {
            let (cache, is_slowest) = (usize::from(tier > 0), tier + 1 == tiers);
            self.grow(tier, Scale::of(self.file_bytes(tier), is_slowest, metadata[cache], caches[cache]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_double_with_the_stored_bytes_up_to_a_limit() {
        let mib = |is_slowest| [0, 4, 7, 64, 2048].map(|gib| Scale::of(gib << 30, is_slowest, 0, 0).file_bytes >> 20);
        assert_eq!([mib(true), mib(false)], [[0, 8, 8, 128, 256], [0, 8, 8, 64, 64]]);
    }

    #[test]
    fn only_large_metadata_that_crowds_its_cache_is_partitioned() {
        let is_partitioned =
            |(metadata, cache): (u64, u64)| Scale::of(0, true, metadata << 20, cache << 20).is_partitioned;
        assert_eq!([(4, 1), (100, 200), (101, 200)].map(is_partitioned), [false, false, true]);
    }
}
