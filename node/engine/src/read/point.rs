//! Point reads: row cache, buffered queue, then the tiers from the fastest down; the first record found is the answer.
//!
//! No snapshot is needed: downward moves copy before they delete and readers probe downwards; upward moves copy.

use bytes::Bytes;

use super::Reader;
use super::in_flight::Turn;
use crate::batch::check_key;
use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::placement::{Admitted, TierRead};
use crate::range::KeyRange;
use crate::row_cache::BeforeRead;
use crate::storage::probe::{ALL_TIERS, Probe};
use crate::value::{Found, Record};

impl Reader {
    /// Reads one key.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Record>> {
        self.probe(key, ALL_TIERS)?.complete()
    }

    pub(crate) fn probe(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        check_key(key)?;
        if let Some(record) = self.serve_cached(key) {
            return Ok(Probe::Ready(Some(record)));
        }
        let turn = self.in_flight.join(key, reach);
        if let Turn::Duplicate(duplicate) = &turn {
            // Only a read of a slower device is worth the wait.
            if let ready @ Probe::Ready(_) = self.read_through(key, 1, &turn)? {
                return Ok(ready);
            }
            duplicate.wait();
            if let Some(record) = self.serve_cached(key) {
                return Ok(Probe::Ready(Some(record)));
            }
        }
        self.read_through(key, reach, &turn)
    }

    /// Reads a key that the row cache lacks, and offers the record to it.
    pub(super) fn read_through(&self, key: &[u8], reach: usize, turn: &Turn<'_>) -> Result<Probe<Option<Record>>> {
        let before = self.row_cache.before_read(&self.locks.stripes, key);
        let probed = self.find_counted(key, |tier| tier < reach)?;
        Ok(probed.map(|found| Some(self.served(key, before, found?, turn))))
    }

    /// Reads a key past the row cache. `admit` decides on each slower tier's device when the read gets there.
    pub(crate) fn probe_gated(
        &self,
        key: &[u8],
        heats: bool,
        admit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Probe<Option<Record>>> {
        check_key(key)?;
        if !heats {
            return Ok(self.find_gated(key, false, |tier| tier == 0 || admit(tier))?.map(|found| found?.into_live()));
        }
        let (before, mut turn) = (self.row_cache.before_read(&self.locks.stripes, key), Turn::Untracked);
        let probed = self.find_counted(key, |tier| {
            if tier > 0 && !admit(tier) {
                return false;
            }
            // A duplicate reports the tier that it needs, and waits in the caller's next probe.
            turn = self.in_flight.join(key, tier + 1);
            !matches!(turn, Turn::Duplicate(_))
        })?;
        Ok(probed.map(|found| Some(self.served(key, before, found?, &turn))))
    }

    /// Finds a live record, and counts the read if it is complete.
    fn find_counted(&self, key: &[u8], admit: impl FnMut(usize) -> bool) -> Result<Probe<Option<Found>>> {
        let timer = self.storage.stats.read_timer(&self.storage.environment);
        Ok(self.find_gated(key, true, admit)?.map(|found| {
            self.row_cache.count_miss();
            self.storage.stats.read(timer, &self.storage.environment);
            let found = found.filter(|found| found.kind != RecordKind::Tombstone)?;
            if found.tier > 0 {
                self.prefetch.read_below(key, self.storage.environment.clock.monotonic());
            }
            Some(found)
        }))
    }

    /// Leaves it to the read that follows to count a miss.
    pub(crate) fn probe_row_cache(&self, key: &[u8], heats: bool) -> Option<Record> {
        if heats { self.serve_cached(key) } else { self.row_cache.get(key).map(Record::of_row) }
    }

    pub(crate) fn probe_unheated(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        check_key(key)?;
        match self.row_cache.get(key) {
            Some(row) => Ok(Probe::Ready(Some(Record::of_row(row)))),
            None => Ok(self.find_within(key, false, reach)?.map(|found| found?.into_live())),
        }
    }

    /// Reads one key if the row cache has it.
    pub(crate) fn get_cached(&self, key: &[u8]) -> Option<Record> {
        let record = self.serve_cached(key);
        if record.is_none() {
            self.row_cache.count_miss();
        }
        record
    }

    fn serve_cached(&self, key: &[u8]) -> Option<Record> {
        let row = self.row_cache.get(key)?;
        self.row_cache.count_hit();
        self.placer.heat.placement.read_counts.record(key, row.attributes.record_type);
        if self.placer.heat.record_cached_read(key, row.value.len(), row.slower_source().is_some()) {
            self.offer_cached(key);
        }
        let is_prefetched = self.row_cache.take_prefetched(key, &row);
        self.prefetch.read_cached(key, is_prefetched, || self.storage.environment.clock.monotonic());
        let mut record = Record::of_row(row);
        record.value.is_cold = is_prefetched;
        Some(record)
    }

    /// Queues a cached record for promotion, with its value if that spares the promoter a read of a slow device.
    #[cold]
    fn offer_cached(&self, key: &[u8]) {
        // A writer removes the row first, so a row that is found after this point is as current as a read of the tiers.
        let before = self.row_cache.before_read(&self.locks.stripes, key).sequence();
        let read = self.row_cache.get(key).and_then(|row| {
            let (tier, attributes) = (row.slower_source()?, row.attributes);
            self.row_cache.clear_source(key);
            // A copy needs the stored version, and a row keeps only the visible one.
            let version = (attributes.visible_version == 0).then_some(row.version)?;
            Some(TierRead { tier, version, attributes, value: row.value, before })
        });
        self.placer.heat.placement.queue.offer(Admitted { key: Bytes::copy_from_slice(key), to: 0, read });
    }

    /// Reports a value that a tier served to the heat tracker and the row cache.
    pub(super) fn served(&self, key: &[u8], before: BeforeRead, found: Found, turn: &Turn<'_>) -> Record {
        let Found { version, attributes, value, tier, kind: _ } = found;
        let read = TierRead { tier, version, attributes, value: &value, before: before.sequence() };
        self.placer.heat.record_tier_read(key, read);
        self.placer.forecaster.read(key, value.len(), tier);
        let mut record = Record::of_stored(value, version, attributes);
        record.value.is_cold = tier > 0;
        if tier > 0 && (self.placer.heat.placement.is_bursty(0) || turn.is_shared()) {
            // The next read of a burst often comes before a promotion could finish, so the row skips the doorkeeper.
            self.row_cache.insert_unchanged(&self.locks.stripes, before, key, &record, tier, false);
        } else {
            self.row_cache.insert(&self.locks.stripes, before, key, &record, tier);
        }
        record
    }

    /// Reads one key past the row cache; what a writer under its stripes sees.
    pub(crate) fn read_tiers(&self, key: &[u8]) -> Result<Option<Record>> {
        Ok(self.find(key)?.and_then(Found::into_live))
    }

    /// The newest record of a key, tombstones included.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<Found>> {
        self.find_within(key, false, ALL_TIERS)?.complete()
    }

    pub(crate) fn find_within(&self, key: &[u8], count: bool, reach: usize) -> Result<Probe<Option<Found>>> {
        self.find_gated(key, count, |tier| tier < reach)
    }

    /// Uses a tier's device if `admit` allows it, and otherwise only its memory.
    fn find_gated(
        &self,
        key: &[u8],
        count: bool,
        mut admit: impl FnMut(usize) -> bool,
    ) -> Result<Probe<Option<Found>>> {
        let _reading = self.locks.readers.enter();
        if let Some(queued) = self.storage.buffered.get(key) {
            let kind = if queued.value.is_some() { RecordKind::Value } else { RecordKind::Tombstone };
            let (version, value) = (queued.version, queued.value.unwrap_or_default());
            return Ok(Probe::Ready(Some(Found { tier: 0, kind, version, attributes: Attributes::NONE, value })));
        }
        let data_key = keys::encode(key);
        let epoch = self.placer.heat.placement.rules.epoch();
        self.storage.descend(key, &self.storage.quarantine.view(), |tier| {
            // Uncounted reads serve writes and repairs, which need tombstones too.
            if count && self.placer.may_skip(tier, epoch, || KeyRange::single(key)) {
                return Ok(Probe::Ready(None));
            }
            let reach = if admit(tier) { ALL_TIERS } else { 0 };
            let timer = count.then(|| self.storage.stats.tier_timer(&self.storage.environment));
            let options =
                if tier < reach { &self.storage.database.point_read } else { &self.storage.database.memory_read };
            let probe = self.storage.probe_tier(tier, &data_key, options, reach)?;
            if let (Some(timer), Probe::Ready(Some(_))) = (timer, &probe) {
                self.storage.tiers[tier].stats.answered(1, timer, &self.storage.environment);
            }
            Ok(probe)
        })
    }
}
