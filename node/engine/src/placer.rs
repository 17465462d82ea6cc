//! Connects placement to an open store: feeds it samples of the tiers and the policy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use rocksdb::ReadOptions;

use crate::capacity::Capacity;
use crate::error::Result;
use crate::forecast::Forecaster;
use crate::format::keys;
use crate::heat::Heat;
use crate::placement::{Occupancy, Resident, Rule, Surroundings};
use crate::policy::ValidPolicy;
use crate::range::KeyRange;
use crate::rocks::{FileFacts, last_level};
use crate::row_cache::RowCache;
use crate::storage::{Storage, TierState};

/// A sample of a tier is read at up to so many places, and has about so many records or bytes in all.
const SAMPLE_PLACES: usize = 32;
const SAMPLE_RECORDS: usize = 1024;
const SAMPLE_BYTES: u64 = 2 << 20;
/// The deletes that a sample skips at one place before it gives that place up.
const SKIPPED_DELETES: u64 = 4096;

/// The access statistics and the policy that decide where records belong. It moves nothing.
pub(crate) struct Placer {
    storage: Arc<Storage>,
    capacity: Arc<Capacity>,
    row_cache: Arc<RowCache>,
    pub(crate) policy: Arc<ArcSwap<ValidPolicy>>,
    pub(crate) heat: Heat,
    pub(crate) forecaster: Forecaster,
    /// The live records that reads can reach, as the store's owner has counted them. 0 if unknown.
    pub(crate) live_records: AtomicU64,
}

/// The distinct records of some tiers. RocksDB's estimates count every version in every tier, so the live count caps their sum.
fn distinct_records(estimates: &[u64], live: u64) -> u64 {
    let stored: u64 = estimates.iter().sum();
    if live == 0 { stored } else { stored.min(live) }
}

impl Placer {
    pub(crate) fn new(
        storage: &Arc<Storage>,
        capacity: &Arc<Capacity>,
        row_cache: &Arc<RowCache>,
        policy: Arc<ArcSwap<ValidPolicy>>,
        heat: Heat,
    ) -> Self {
        Self {
            forecaster: Forecaster::new(storage.tiers.len(), storage.environment.clock.monotonic()),
            storage: Arc::clone(storage),
            capacity: Arc::clone(capacity),
            row_cache: Arc::clone(row_cache),
            policy,
            heat,
            live_records: AtomicU64::new(0),
        }
    }

    /// Whether a read that began in `epoch` finds no further live key from `tier` down, because its range is pinned above.
    ///
    /// Ask after the faster tiers were read or their iterators opened: a purge can drop a copy under a snapshot. A corrupt block may
    /// have held copies too.
    pub(crate) fn may_skip(&self, tier: usize, epoch: u64, range: impl FnOnce() -> KeyRange) -> bool {
        self.heat.placement.rules.is_loaded_above(tier, epoch, range) && !self.storage.quarantine.has_grown()
    }

    /// Ages the read counts and sets the promotion threshold of every tier.
    pub(crate) fn tune_placement(&self) {
        let policy = self.policy.load();
        let names: Vec<&str> = self.storage.tiers.iter().map(TierState::name).collect();
        let tiers: Vec<Occupancy> = (0..names.len()).map(|tier| self.capacity.occupancy(tier)).collect();
        let records: Vec<u64> = (0..names.len()).map(|tier| self.storage.database.estimated_keys(tier)).collect();
        let live = self.live_records.load(Ordering::Relaxed);
        let reads = self.row_cache.hits() + self.storage.tiers.iter().map(|tier| tier.stats.reads.sum()).sum::<u64>();
        let now = self.storage.environment.clock.monotonic();
        for (tier, occupancy) in tiers.iter().enumerate().take(names.len() - 1) {
            let around = Surroundings {
                rule: Rule::of(&policy, &names, tier),
                capacity_bytes: occupancy.capacity,
                evicted_share: occupancy.evicted_share(),
                is_full: !occupancy.takes_promotions(),
                everything_fits: tiers[tier..].iter().map(|tier| tier.used).sum::<u64>() <= occupancy.low_mark(),
                records_below: distinct_records(&records[tier + 1..], live),
                records: distinct_records(&records, live),
                reads,
            };
            self.heat.placement.tune(tier, &around, now);
        }
    }

    /// Samples the records of a tier at the first keys of the files in its last level, which spread evenly over its bytes.
    pub(crate) fn sample_residents(&self, tier: usize, files: &[FileFacts]) -> Result<()> {
        let mut places: Vec<&[u8]> = last_level(files).map(|file| &file.first[..]).collect();
        if places.is_empty() {
            places.push(&[]);
        }
        let places: Vec<&[u8]> = places.iter().copied().step_by(places.len().div_ceil(SAMPLE_PLACES)).collect();
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_max_skippable_internal_keys(SKIPPED_DELETES);
        let mut iterator = self.storage.database.raw().raw_iterator_cf_opt(self.storage.database.tier(tier), options);
        let mut sample: Vec<Resident> = Vec::new();
        for place in &places {
            self.storage.check_open()?;
            iterator.seek(keys::encode(place));
            let mut bytes = 0;
            // A place that cannot be read adds nothing. The eviction that reaches it reports the damage.
            for _ in 0..SAMPLE_RECORDS / places.len() {
                let Some((data_key, value)) = iterator.item().filter(|_| bytes < SAMPLE_BYTES / places.len() as u64)
                else {
                    break;
                };
                let size = (data_key.len() + value.len()) as u64;
                sample.push(self.heat.placement.resident(tier, keys::decode(data_key).unwrap_or(data_key), size));
                bytes += size;
                iterator.next();
            }
        }
        self.heat.placement.set_residents(tier, sample);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::distinct_records;

    #[test]
    fn tiers_hold_no_more_distinct_records_than_are_live() {
        assert_eq!([250, 900, 0].map(|live| distinct_records(&[286, 300], live)), [250, 586, 586]);
    }
}
