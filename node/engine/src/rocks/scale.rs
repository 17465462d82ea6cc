//! Fits a tier's table files to the data that it holds (docs/operations/capacity.md).
//!
//! The stored bytes decide, not the declared size, so a small store on a large volume keeps small files and whole indexes.

use std::sync::atomic::Ordering;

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
/// Less metadata belongs to few files, which are read often enough to stay cached.
const LEAST_PINNED_BYTES: u64 = 1 << 20;

/// What the amount of data requires of a tier's new files. Only pinning is ever taken back while the store is open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Scale {
    /// A lower bound of the target file size.
    pub(crate) file_bytes: u64,
    /// Whether indexes and filters are split into 4 KiB partitions, so that a cache miss does not read all of one.
    pub(crate) is_partitioned: bool,
    /// Whether files that are opened from now on pin their index, filter and dictionary. Otherwise the data blocks of uniform
    /// reads evict them, even from a cache that could hold them all.
    pub(crate) is_pinned: bool,
}

impl Scale {
    /// `metadata_bytes` are those of all tiers that share the cache, and `room_bytes` is what whole indexes and filters may take of it.
    fn of(stored_bytes: u64, is_slowest: bool, metadata_bytes: u64, room_bytes: u64) -> Self {
        let largest = if is_slowest { LARGEST_FILE } else { LARGEST_EVICTING_FILE };
        let wanted = (stored_bytes / FILES_PER_TIER).min(largest);
        Self {
            file_bytes: if wanted > SMALLEST_FILE { 1 << wanted.ilog2() } else { 0 },
            is_partitioned: metadata_bytes > room_bytes.max(LEAST_PARTITIONED_BYTES),
            is_pinned: (LEAST_PINNED_BYTES..=room_bytes).contains(&metadata_bytes),
        }
    }

    pub(super) fn at_least(self, other: Self) -> Self {
        Self {
            file_bytes: self.file_bytes.max(other.file_bytes),
            is_partitioned: self.is_partitioned || other.is_partitioned,
            is_pinned: other.is_pinned,
        }
    }
}

fn metadata_bytes(profile: &Profile, records: u64, raw_bytes: u64) -> u64 {
    let blocks = (raw_bytes / profile.block_bytes.max(1)).min(records);
    let bloom = records.saturating_mul(u64::from(profile.filter_bits)) / 8;
    let filters = if profile.ribbon { bloom / 4 * 3 } else { bloom };
    filters + blocks * INDEX_ENTRY_BYTES
}

/// The size of both caches together that holds this metadata. The slower tiers get at most three quarters, and data blocks an eighth.
fn needed_cache_bytes([fastest, slower]: [u64; 2]) -> u64 {
    (slower + fastest.max(slower / 3)) / 7 * 8
}

impl Database {
    /// Retunes the tiers that have outgrown their scale. `cache_bytes` is the most that both caches may take together.
    pub(crate) fn fit_files(&self, cache_bytes: u64) -> Result<()> {
        let tiers = self.tier_count();
        let of_tier = |tier: usize| {
            let (records, raw_bytes) = (self.estimated_keys(tier), self.raw_file_bytes(tier));
            metadata_bytes(&self.tuned[tier].lock().0.profile, records, raw_bytes)
        };
        let metadata: [u64; 2] = [of_tier(0), (1..tiers).map(of_tier).sum()];
        let slower_cache = cache_bytes / 4 * 3;
        // The estimate knows neither long keys nor dictionaries. Without pinning, only running jobs hold blocks.
        let overflow = if metadata[1] < LEAST_PINNED_BYTES { None } else { self.caches.pinned_beyond(slower_cache) };
        let needed = needed_cache_bytes([metadata[0], metadata[1].max(overflow.unwrap_or(0))]);
        self.needed_cache_bytes.store(if needed > cache_bytes { needed } else { 0 }, Ordering::Relaxed);
        // The fastest tier pins nothing, so it starts to partition early.
        let room = [self.caches.capacities()[0] / 2, slower_cache / 8 * 7];
        (0..tiers).try_for_each(|tier| {
            let (cache, is_slowest) = (usize::from(tier > 0), tier + 1 == tiers);
            let scale = Scale::of(self.file_bytes(tier), is_slowest, metadata[cache], room[cache]);
            self.grow(tier, Scale { is_pinned: scale.is_pinned && tier > 0 && overflow.is_none(), ..scale })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Engine, EngineOptions, Environment, Medium, TierSpec, TieredRecord};

    #[test]
    fn files_double_with_the_stored_bytes_up_to_a_limit() {
        let mib = |is_slowest| [0, 4, 7, 64, 2048].map(|gib| Scale::of(gib << 30, is_slowest, 0, 0).file_bytes >> 20);
        assert_eq!([mib(true), mib(false)], [[0, 8, 8, 128, 256], [0, 8, 8, 64, 64]]);
    }

    #[test]
    fn only_large_metadata_that_crowds_its_cache_is_partitioned() {
        let is_partitioned =
            |(metadata, room): (u64, u64)| Scale::of(0, true, metadata << 20, room << 20).is_partitioned;
        assert_eq!([(4, 1), (100, 100), (101, 100)].map(is_partitioned), [false, false, true]);
    }

    #[test]
    fn the_caches_of_a_512_mib_node_hold_the_filters_of_100_million_cold_records_but_not_of_200() {
        let fits = [100_000_000, 200_000_000].map(|records| {
            let metadata = metadata_bytes(&Profile::for_medium(Medium::Hdd), records, records * 142);
            needed_cache_bytes([0, metadata]) <= (224 << 20) / 3
        });
        assert_eq!(fits, [true, false]);
    }

    /// A store whose slow tier has enough filters to pin.
    fn with_filters(directory: &std::path::Path, cache_bytes: u64) -> Engine {
        let tiers = [("hot", 0), ("cold", 20)].map(|(name, rank)| {
            let mut tier = TierSpec::new(name, rank, Medium::Ssd, directory.join(name), 1 << 30);
            (tier.profile.filter_bits, tier.profile.cache_bytes) = (64, cache_bytes / 2);
            tier.settings.reserve_bytes = 1 << 20;
            tier
        });
        let options = EngineOptions { background_moves: false, ..EngineOptions::new(tiers.into(), 64 << 20) };
        let engine = Engine::open(options, Environment::system(7)).unwrap();
        load(&engine, 0..150_000);
        engine.storage().database.fit_files(cache_bytes).unwrap();
        engine
    }

    fn load(engine: &Engine, numbers: std::ops::Range<u32>) {
        let record = |number: u32| TieredRecord::new(number.to_be_bytes().to_vec().into(), "v".into(), 20, 0);
        engine.load(&numbers.map(record).collect::<Vec<_>>(), 1).unwrap();
    }

    #[test]
    fn filters_are_pinned_while_they_fit_and_reported_when_they_do_not() {
        for (cache_bytes, fits) in [(16 << 20, true), (1 << 20, false)] {
            let directory = tempfile::tempdir().unwrap();
            let engine = with_filters(directory.path(), cache_bytes);
            load(&engine, 150_000..170_000);
            assert_eq!(engine.storage().database.caches.pinned_beyond(100_000).is_some(), fits);
            assert_eq!(engine.memory_needed().map(|bytes| bytes > 3 * cache_bytes), (!fits).then_some(true));
        }
    }
}
