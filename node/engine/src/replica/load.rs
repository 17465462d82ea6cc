//! Loads records directly into their tiers, for a restore.
//!
//! A record enters a slower tier only under a lease (I4), and only if no tier has its key, not even as a tombstone (I2). Existing
//! keys are skipped, so a load that a crash interrupted can be repeated and needs no journal.

use std::time::Duration;

use super::{Replicas, TieredRecord};
use crate::batch::{RecordChange, check_key, check_value};
use crate::error::{EngineError, Result};
use crate::format::record::{RecordKind, RecordRef};
use crate::lease::{Holder, RangeLease};
use crate::placement::MAX_COUNT;
use crate::range::KeyRange;

/// A replica cannot refuse a committed load. Without a lease after this long, the records go to the fastest tier.
const LEASE_TIMEOUT: Duration = Duration::from_secs(10);

impl Replicas {
    pub(crate) fn load(&self, records: &[TieredRecord], version: u64) -> Result<()> {
        let Some(range) = checked_range(records)? else { return Ok(()) };
        self.storage.database.check()?;
        if records.iter().any(|record| !record.attributes.is_none()) {
            self.storage.allow_attributes()?;
        }
        self.writer.versions.observe(&self.storage.database, version)?;
        let lease =
            match self.locks.leases.acquire(&self.storage.database, &range, Holder::RangeOperation, LEASE_TIMEOUT) {
                Err(EngineError::RangeHeld { .. }) => None,
                lease => Some(lease?),
            };
        self.locks.fences.admit(&range, false)?;
        let by_tier = self.assign_tiers(records, lease.as_ref())?;
        // The lease ends here, because the write to the fastest tier may wait for an eviction.
        if let Some(lease) = lease {
            let _loading = self.locks.loading.raise(&self.locks.stripes, &range, "loaded");
            self.watches.note_range(&range);
            self.placer.heat.placement.rules.recheck(&range);
            self.writer.loads.note_range(&range, version);
            let loaded =
                (1..by_tier.len()).try_for_each(|tier| self.load_slower(&lease, tier, &by_tier[tier], version));
            self.reader.row_cache.renew(&range);
            loaded?;
            self.storage.stats.loaded.add(by_tier[1..].iter().map(|records| records.len() as u64).sum());
        }
        let put = |record: &&TieredRecord| RecordChange {
            key: record.key.clone(),
            value: Some(record.value.clone()),
            version,
            attributes: record.attributes,
        };
        self.apply_changes(&by_tier[0].iter().map(put).collect::<Vec<_>>(), &[])?;
        for record in by_tier[1..].iter().flatten() {
            self.writer.observer.written(&record.key, Some(&record.value), record.attributes);
        }
        // The slowest tier has no sketch.
        for (tier, records) in by_tier.iter().enumerate().take(by_tier.len() - 1) {
            for record in records.iter().filter(|record| record.reads > 0) {
                self.placer.heat.placement.follow(tier, &record.key, record.reads.min(MAX_COUNT));
            }
        }
        Ok(())
    }

    /// The records whose keys are absent, by tier.
    fn assign_tiers<'a>(
        &self,
        records: &'a [TieredRecord],
        lease: Option<&RangeLease>,
    ) -> Result<Vec<Vec<&'a TieredRecord>>> {
        let mut room: Vec<u64> = (0..self.storage.tiers.len()).map(|tier| self.room_for_load(tier)).collect();
        let mut by_tier = vec![Vec::new(); room.len()];
        let is_vacant = lease.is_some_and(|lease| self.storage.is_vacant(lease));
        for record in records {
            let bytes = (record.key.len() + record.value.len()) as u64;
            let found = if is_vacant { None } else { self.reader.find(&record.key)? };
            let tier = match found {
                Some(found) if found.kind != RecordKind::Tombstone => continue,
                None if lease.is_some() => {
                    let bounds = self.placer.heat.placement.rules.bounds(&record.key);
                    nearest_with_room(&room, bounds.nearest(self.storage.tier_for_rank(record.rank)), bytes)
                }
                _ => 0,
            };
            room[tier] = room[tier].saturating_sub(bytes);
            by_tier[tier].push(record);
        }
        Ok(by_tier)
    }

    /// The bytes that a tier takes without evicting.
    fn room_for_load(&self, tier: usize) -> u64 {
        let occupancy = self.capacity.occupancy(tier);
        let limit = if tier + 1 == self.storage.tiers.len() { occupancy.limit() } else { occupancy.high_mark() };
        if self.storage.accepts_moves(tier) { limit.saturating_sub(occupancy.used) } else { 0 }
    }

    /// Even a few records get a file. A flushed memtable would span the ranges that are still to be loaded, and keep their files out
    /// of the last level.
    fn load_slower(&self, lease: &RangeLease, tier: usize, records: &[&TieredRecord], version: u64) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let records = records.iter().map(|record| {
            let (kind, attributes) = (RecordKind::Value, record.attributes);
            (&record.key[..], RecordRef { kind, version, attributes, payload: &record.value[..] })
        });
        self.storage.ingest_records(lease, tier, records)
    }
}

/// The smallest range with all keys; `None` without records.
fn checked_range(records: &[TieredRecord]) -> Result<Option<KeyRange>> {
    records.iter().try_for_each(|record| check_key(&record.key).and_then(|()| check_value(&record.value)))?;
    if !records.is_sorted_by(|left, right| left.key < right.key) {
        return Err(EngineError::Invalid("the keys of a load must ascend".to_owned()));
    }
    let ends = records.first().zip(records.last());
    Ok(ends.map(|(first, last)| KeyRange::single(&first.key).hull(&KeyRange::single(&last.key))))
}

/// The wanted tier, else a slower one, else a faster one. If all are full it is the fastest, which then applies backpressure.
fn nearest_with_room(room: &[u64], wanted: usize, bytes: u64) -> usize {
    (wanted..room.len()).chain((0..wanted).rev()).find(|tier| room[*tier] >= bytes).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_record_overflows_to_a_slower_tier_before_a_faster_one() {
        for (room, wanted, tier) in [([9, 9, 9], 1, 1), ([9, 1, 9], 1, 2), ([9, 9, 1], 2, 1), ([1, 1, 1], 2, 0)] {
            assert_eq!(nearest_with_room(&room, wanted, 5), tier, "{room:?}");
        }
    }
}
