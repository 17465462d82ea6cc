//! Plans an eviction: its segment, its cutoff and its target tier.

use super::{Evictor, FRUITLESS_SHARE, LARGEST_SEGMENT, RESAMPLE_SHARE};
use crate::error::Result;
use crate::mover::Mover;
use crate::mover::hand::segments;
use crate::mover::segment::Scope;
use crate::placement::{Eviction, MAX_COUNT, Occupancy, Pressure};
use crate::range::KeyRange;
use crate::rocks::last_level;

/// An empty write buffer of a small tier takes less than this.
const EMPTY_BUFFER: u64 = 256 << 10;
/// A flood skips the last level while its cold records are under this part of it, and of the eviction.
const SPARED_COLD_SHARE: u64 = 4;

/// An eviction and where it happens.
pub(super) struct Plan {
    pub(super) eviction: Eviction,
    pub(super) segment: KeyRange,
    /// The segment, divided among threads.
    pub(super) parts: Vec<KeyRange>,
    pub(super) scope: Scope,
    /// `None`: every slower tier is full.
    pub(super) to: Option<usize>,
    /// Bytes of keys and values after which the eviction ends.
    pub(super) enough: u64,
    /// Whether the tier holds more in its last level than it is to keep, and whether it holds much above that level.
    pub(super) has_surplus: bool,
    pub(super) has_unsorted: bool,
    /// Whether the tier is full of overwritten records and has too few cold ones to look for.
    pub(super) only_compacts: bool,
}

impl Evictor {
    /// Samples the tier's records, unless the last sample is still true to it.
    pub(super) fn sample(&mut self, mover: &Mover, occupancy: &Occupancy) -> Result<()> {
        let is_fresh = |then: u64| then.abs_diff(occupancy.used) <= occupancy.capacity / RESAMPLE_SHARE;
        if !self.sampled_at.is_some_and(is_fresh) {
            mover.placer.sample_residents(self.tier, &mover.storage.database.files(self.tier)?)?;
            self.sampled_at = Some(occupancy.used);
        }
        Ok(())
    }

    pub(super) fn plan(&self, mover: &Mover, occupancy: Occupancy, is_flooded: bool) -> Result<Option<Plan>> {
        let files = mover.storage.database.files(self.tier)?;
        let sorted_bytes = last_level(&files).map(|file| file.bytes).sum();
        let residents = mover.placer.heat.placement.residents(self.tier);
        let is_bursty = self.is_bursty;
        let pressure = Pressure { occupancy, sorted_bytes, residents, is_over: self.is_over, is_flooded, is_bursty };
        let Some(mut eviction) = pressure.eviction() else { return Ok(None) };
        eviction.cutoff = eviction.cutoff.max(self.least_cutoff);
        let target = mover.capacity.eviction_target(self.tier);
        if target.is_none() && occupancy.room() == 0 {
            // In a full store, promoted copies give way to writes.
            eviction.cutoff = MAX_COUNT + 1;
        } else if let Some((_, before)) = self.pinned.filter(|_| !mover.capacity.backpressure.is_at_limit()) {
            // Evicting hotter records frees nothing while a snapshot holds them.
            eviction.cutoff = eviction.cutoff.min(before);
        }
        let ratio = mover.storage.database.compression_ratio(self.tier);
        let (enough, passed) = if eviction.takes_all {
            (u64::MAX, u64::MAX)
        } else {
            let bytes = eviction.bytes as f64;
            ((bytes * ratio) as u64, (bytes / residents.share_below(eviction.cutoff)) as u64)
        };
        // Threads pass their parts to the end, so all records in them must be free to leave.
        let movable = target.map_or(0, |(_, room)| eviction.bytes.min((room as f64 / ratio) as u64 / 2));
        let threads = (movable / LARGEST_SEGMENT).clamp(1, mover.storage.database.parallelism.into());
        let parts: Vec<_> = segments(&files, &self.hand, passed.min(LARGEST_SEGMENT)).take(threads as usize).collect();
        let Some(segment) = parts.iter().cloned().reduce(|all, part| all.hull(&part)) else { return Ok(None) };
        let segment = mover.locks.leases.free_part(&segment).unwrap_or(segment);
        let has_surplus = sorted_bytes > occupancy.kept_bytes();
        let has_unsorted =
            occupancy.used.saturating_sub(sorted_bytes) > (occupancy.capacity / FRUITLESS_SHARE).max(EMPTY_BUFFER);
        let cold_bytes = (sorted_bytes as f64 * residents.share_below(eviction.cutoff)) as u64;
        let has_few_cold = self.found_little && !is_bursty && cold_bytes < occupancy.capacity / RESAMPLE_SHARE;
        let scope = if !eviction.takes_all {
            Scope::Excess
        } else if has_surplus || self.found_little || cold_bytes > eviction.bytes.min(sorted_bytes) / SPARED_COLD_SHARE
        {
            Scope::All
        } else {
            Scope::NewRecords
        };
        Ok(Some(Plan {
            eviction,
            scope,
            parts: parts.iter().filter_map(|part| part.intersection(&segment)).collect(),
            segment,
            to: target.map(|(to, _)| to),
            enough: target.map_or(enough, |(_, room)| enough.min(room)),
            has_surplus,
            has_unsorted,
            only_compacts: has_few_cold
                && has_unsorted
                && !has_surplus
                && target.is_some()
                && mover.storage.database.damage(self.tier).is_none(),
        }))
    }
}
