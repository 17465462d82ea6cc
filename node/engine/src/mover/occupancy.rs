//! Measuring the tiers for placement: how full each is, where its records can go, and how often they are read.

use rocksdb::ReadOptions;

use crate::engine::Inner;
use crate::error::Result;
use crate::format::keys;
use crate::placement::{self, Occupancy, Resident, Rule, Surroundings};
use crate::rocks::{FileFacts, last_level};
use crate::tier::TierState;

/// A sample of a tier is read at up to so many places, and has about so many records or bytes in all.
const SAMPLE_PLACES: usize = 32;
const SAMPLE_RECORDS: usize = 1024;
const SAMPLE_BYTES: u64 = 2 << 20;
/// The deletes that a sample skips at one place before it gives that place up.
const SKIPPED_DELETES: u64 = 4096;
/// A tier takes evicted records while it has room for this part of its capacity.
const LEAST_ROOM_SHARE: u64 = 64;

impl Inner {
    pub(crate) fn occupancy(&self, tier: usize) -> Occupancy {
        let settings = self.tiers[tier].settings();
        let used = self.database.tier_bytes(tier);
        Occupancy {
            capacity: self.space.usable(tier, settings.size_bytes, used),
            used,
            transient: if tier == 0 { self.database.transient_bytes(self.backpressure.leaving()) } else { 0 },
            high_watermark: settings.high_watermark,
            low_watermark: settings.low_watermark,
        }
    }

    /// Whether the policy may move records into a tier, however full it is.
    pub(crate) fn accepts_moves(&self, tier: usize) -> bool {
        !self.space.under_reserve(tier) && !self.is_blocked_by_damage(tier) && !self.tiers[tier].is_leaving()
    }

    /// The next slower tier that has room, and how many bytes it takes.
    pub(crate) fn eviction_target(&self, from: usize) -> Option<(usize, u64)> {
        (from + 1..self.tiers.len()).filter(|to| self.accepts_moves(*to)).find_map(|to| {
            let occupancy = self.occupancy(to);
            (occupancy.room() > occupancy.capacity / LEAST_ROOM_SHARE).then(|| (to, occupancy.room()))
        })
    }

    /// Ages the read counts and sets the promotion threshold of every tier.
    pub(crate) fn tune_placement(&self) {
        let policy = self.policy.load();
        let names: Vec<&str> = self.tiers.iter().map(TierState::name).collect();
        let tiers: Vec<Occupancy> = (0..names.len()).map(|tier| self.occupancy(tier)).collect();
        let records: Vec<u64> =
            (0..names.len()).map(|tier| self.database.property(tier, "rocksdb.estimate-num-keys")).collect();
        let reads = self.row_cache.hits() + self.tiers.iter().map(|tier| tier.stats.reads.sum()).sum::<u64>();
        let now = self.environment.clock.monotonic();
        for (tier, occupancy) in tiers.iter().enumerate().take(names.len() - 1) {
            let around = Surroundings {
                rule: Rule::of(&policy, &names, tier),
                capacity_bytes: occupancy.capacity,
                evicted_share: occupancy.evicted_share(),
                everything_fits: tiers[tier..].iter().map(|tier| tier.used).sum::<u64>() <= occupancy.low_mark(),
                records_below: records[tier + 1..].iter().sum(),
                records: records.iter().sum(),
                reads,
            };
            self.placement.tune(tier, &around, now);
        }
    }

    /// Samples the records of a tier at the first keys of the files in its last level, which spread evenly over its bytes.
    pub(super) fn sample_residents(&self, tier: usize, files: &[FileFacts]) -> Result<()> {
        let mut places: Vec<&[u8]> = last_level(files).map(|file| &file.first[..]).collect();
        if places.is_empty() {
            places.push(&[]);
        }
        let places: Vec<&[u8]> = places.iter().copied().step_by(places.len().div_ceil(SAMPLE_PLACES)).collect();
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_max_skippable_internal_keys(SKIPPED_DELETES);
        let mut iterator = self.database.raw().raw_iterator_cf_opt(self.database.tier(tier), options);
        let mut sample: Vec<Resident> = Vec::new();
        for place in &places {
            self.check_open()?;
            iterator.seek(keys::encode(place));
            let mut bytes = 0;
            // A place that cannot be read adds nothing. The eviction that reaches it reports the damage.
            for _ in 0..SAMPLE_RECORDS / places.len() {
                let Some((data_key, value)) = iterator.item().filter(|_| bytes < SAMPLE_BYTES / places.len() as u64)
                else {
                    break;
                };
                let size = (data_key.len() + value.len()) as u64;
                sample.push((placement::hash(keys::decode(data_key).unwrap_or(data_key)), size));
                bytes += size;
                iterator.next();
            }
        }
        self.placement.set_residents(tier, sample);
        Ok(())
    }
}
