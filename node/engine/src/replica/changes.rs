//! Unconditional changes with given versions and attributes, in one atomic batch.

use bytes::Bytes;
use rocksdb::WriteBatch;

use super::Replicas;
use super::apply::CallerRecord;
use crate::batch::RecordChange;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::range::KeyRange;
use crate::stats::Timer;
use crate::stripes::{Stripes, StripesGuard};

/// A batch reserves this much for the headers of a change or of a caller's record, so that it rarely has to grow.
const CHANGE_OVERHEAD: usize = 40;

impl Replicas {
    pub(crate) fn apply_changes(&self, changes: &[RecordChange], records: &[CallerRecord]) -> Result<()> {
        self.apply_with_bulk(changes, &[], records)
    }

    pub(crate) fn apply_with_bulk(
        &self,
        changes: &[RecordChange],
        bulk: &[usize],
        records: &[CallerRecord],
    ) -> Result<()> {
        changes.iter().try_for_each(RecordChange::check)?;
        self.storage.database.check()?;
        self.storage.admit_undamaged()?;
        if changes.iter().any(|change| !change.stored_attributes().is_none()) {
            self.storage.allow_attributes()?;
        }
        let timer = self.storage.stats.write_timer(&self.storage.environment);
        if self.ingest_sorted(changes, bulk)? {
            let batch = self.stage_changes(&[], |_| 0, records)?;
            self.storage.database.write(&batch, &self.storage.database.wal, "apply replicated changes")?;
        } else if let Some(lease) = self.mover.lease_bypass(changes, bulk)
            && let Ok(effect) = lease.effect("bypassing the faster tiers")
        {
            let stripes = self.lock_changes(changes)?;
            let tiers = self.mover.place_bulk(changes, bulk);
            self.write_changes(&stripes, changes, &self.stage_changes(changes, |position| tiers[position], records)?)?;
            drop((stripes, effect));
            let in_fastest = changes.iter().zip(tiers).filter(|(_, tier)| *tier == 0);
            self.capacity.note_put(in_fastest.map(|(change, _)| change.put_bytes()).sum());
        } else {
            self.capacity.wait_to_apply(changes.iter().map(RecordChange::put_bytes).sum())?;
            let batch = self.stage_changes(changes, |_| 0, records)?;
            self.write_changes(&self.lock_changes(changes)?, changes, &batch)?;
        }
        let deletes = changes.iter().filter(|change| change.value.is_none());
        self.storage.quarantine.note_deleted(&self.storage.database, deletes.map(|change| &change.key[..]));
        self.report_changes(changes, timer);
        Ok(())
    }

    /// Takes the keys' stripes, and flushes their buffered writes.
    fn lock_changes(&self, changes: &[RecordChange]) -> Result<StripesGuard<'_>> {
        let mut indexes = changes.iter().map(|change| Stripes::of(&change.key)).collect();
        let stripes = self.locks.stripes.write_many(&mut indexes);
        self.storage.buffered.flush_before(&self.storage.database, changes.iter().map(|change| &change.key[..]))?;
        Ok(stripes)
    }

    pub(super) fn write_changes(
        &self,
        _stripes: &StripesGuard<'_>,
        changes: &[RecordChange],
        batch: &WriteBatch,
    ) -> Result<()> {
        let mut cached = Vec::new();
        // In reverse, so that the last change of a key is the one that finds its row.
        for change in changes.iter().rev() {
            self.locks.fences.check(&change.key)?;
            cached.extend(self.reader.row_cache.remove(&change.key).map(|vacated| (vacated, change)));
            self.watches.note(&change.key);
            self.writer.loads.note(&change.key, change.version);
        }
        self.writer
            .versions
            .observe(&self.storage.database, changes.iter().map(|change| change.version).max().unwrap_or(0))?;
        self.storage.database.write(batch, &self.storage.database.wal, "apply replicated changes")?;
        for (vacated, change) in &cached {
            if let Some(value) = &change.value {
                self.reader.row_cache.refill(vacated, change.version, change.attributes, value);
            }
        }
        Ok(())
    }

    pub(super) fn stage_changes(
        &self,
        changes: &[RecordChange],
        tier_at: impl Fn(usize) -> usize,
        records: &[CallerRecord],
    ) -> Result<WriteBatch> {
        let bytes = changes.iter().map(|change| change.key.len() + change.added_bytes().unwrap_or(0) + CHANGE_OVERHEAD);
        let record_bytes =
            records.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len) + CHANGE_OVERHEAD);
        let mut batch = WriteBatch::with_capacity_bytes(bytes.chain(record_bytes).sum());
        let (mut data_key, mut buffer) = (Vec::new(), Vec::new());
        for (position, RecordChange { key, value, version, attributes }) in changes.iter().enumerate() {
            keys::encode_into(key, &mut data_key);
            if let Some(value) = value {
                record::encode_with(RecordKind::Value, *version, *attributes, value, &mut buffer);
                batch.put_cf(self.storage.database.tier(tier_at(position)), &data_key, &buffer);
            } else {
                self.storage.database.stage(&mut batch, &data_key, *version, None, &mut buffer);
            }
        }
        let stubs = changes.iter().filter(|change| change.is_stub()).map(|change| &change.key);
        if let Some((first, last)) = stubs.clone().min().zip(stubs.max()) {
            self.mover.stage_dead_range(&mut batch, &KeyRange::single(first).hull(&KeyRange::single(last)))?;
        }
        self.stage_records(&mut batch, records);
        Ok(batch)
    }

    fn report_changes(&self, changes: &[RecordChange], timer: Timer) {
        for change in changes {
            if let Some(bytes) = change.added_bytes() {
                self.placer.heat.record_write(&change.key, bytes);
            }
            self.writer.observer.written(&change.key, change.value.as_deref(), change.stored_attributes());
        }
        if !changes.is_empty() {
            let puts = changes.iter().filter(|change| change.value.is_some()).count() as u64;
            self.storage.stats.wrote_counted(timer, puts, changes.len() as u64 - puts, &self.storage.environment);
        }
    }
}
