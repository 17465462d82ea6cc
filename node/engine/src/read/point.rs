//! Point reads: row cache, buffered queue, then the tiers from the fastest down; the first record found is the answer.
//!
//! No snapshot is needed: downward moves copy before they delete and readers probe downwards; upward moves copy.

use bytes::Bytes;
use rocksdb::ReadOptions;

use super::probe::{ALL_TIERS, Probe, is_out_of_reach};
use super::row::Row;
use super::row_cache::BeforeRead;
use super::value::Value;
use crate::engine::Inner;
use crate::error::{EngineError, Result, printable_key};
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{self, RecordKind, RecordRef};
use crate::placement::{Admitted, TierRead};
use crate::quarantine::QuarantineView;
use crate::write::batch::check_key;

/// A record as a reader gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The value.
    pub value: Value,
    /// Its version: higher than that of every earlier write of the key.
    pub version: u64,
}

impl Record {
    pub(crate) const fn of_stored(value: Bytes, version: u64, attributes: Attributes) -> Self {
        Self { version: attributes.version_or(version), value: Value::with_attributes(value, attributes) }
    }

    pub(crate) fn of_row(row: Row) -> Self {
        Self { version: row.version(), value: Value::of_row(row) }
    }
}

/// A record found in a tier, tombstones included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) tier: usize,
    pub(crate) kind: RecordKind,
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) value: Bytes,
}

impl Found {
    /// `None` for a tombstone.
    pub(super) fn into_live(self) -> Option<Record> {
        (self.kind != RecordKind::Tombstone).then(|| self.into_record())
    }

    pub(crate) fn into_record(self) -> Record {
        Record::of_stored(self.value, self.version, self.attributes)
    }
}

impl Inner {
    /// Reads one key.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Record>> {
        self.probe(key, ALL_TIERS)?.complete()
    }

    pub(crate) fn probe(&self, key: &[u8], reach: usize) -> Result<Probe<Option<Record>>> {
        check_key(key)?;
        if let Some(record) = self.serve_cached(key) {
            return Ok(Probe::Ready(Some(record)));
        }
        let before = self.row_cache.before_read(&self.stripes, key);
        let timer = self.stats.read_timer(&self.environment);
        Ok(self.find_within(key, true, reach)?.map(|found| {
            self.row_cache.count_miss();
            self.stats.read(timer, &self.environment);
            let found = found.filter(|found| found.kind != RecordKind::Tombstone)?;
            if found.tier > 0 {
                self.prefetch.read_below(key, self.environment.clock.monotonic());
            }
            Some(self.served(key, before, found))
        }))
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
        self.heat.record_cached_read(key, row.value().len());
        if self.placement.read_cached(key, row.slower_source().is_some()) {
            self.offer_cached(key);
        }
        self.prefetch.read_cached(key, || self.environment.clock.monotonic());
        Some(Record::of_row(row))
    }

    /// Queues a cached record for promotion, with its value if that spares the promoter a read of a slow device.
    #[cold]
    fn offer_cached(&self, key: &[u8]) {
        // A writer removes the row first, so a row that is found after this point is as current as a read of the tiers.
        let before = self.row_cache.before_read(&self.stripes, key).sequence();
        let read = self.row_cache.get(key).and_then(|row| {
            let (tier, attributes) = (row.slower_source()?, row.attributes());
            row.set_source(0);
            // A copy needs the stored version, and a row keeps only the visible one.
            let version = (attributes.visible_version == 0).then(|| row.version())?;
            Some(TierRead { tier, version, attributes, value: Bytes::copy_from_slice(row.value()), before })
        });
        self.placement.queue.offer(Admitted { key: Bytes::copy_from_slice(key), to: 0, read });
    }

    /// Reports a value that a tier served to heat, placement and the row cache.
    pub(super) fn served(&self, key: &[u8], before: BeforeRead, found: Found) -> Record {
        let Found { version, attributes, value, tier, kind: _ } = found;
        self.heat.record_tier_read(key, value.len(), tier);
        self.placement.read(key, TierRead { tier, version, attributes, value: &value, before: before.sequence() });
        let record = Record::of_stored(value, version, attributes);
        self.row_cache.insert(&self.stripes, before, key, &record, tier);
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

    fn find_within(&self, key: &[u8], count: bool, reach: usize) -> Result<Probe<Option<Found>>> {
        let _reading = self.readers.enter();
        if let Some(queued) = self.buffered.get(key) {
            let kind = if queued.value.is_some() { RecordKind::Value } else { RecordKind::Tombstone };
            let (version, value) = (queued.version, queued.value.unwrap_or_default());
            return Ok(Probe::Ready(Some(Found { tier: 0, kind, version, attributes: Attributes::NONE, value })));
        }
        let data_key = keys::encode(key);
        self.descend(key, &self.quarantine.view(), |tier| {
            let timer = count.then(|| self.stats.tier_timer(&self.environment));
            let options = if tier < reach { &self.database.point_read } else { &self.database.memory_read };
            let probe = self.probe_tier(tier, &data_key, options, reach)?;
            if let (Some(timer), Probe::Ready(Some(_))) = (timer, &probe) {
                self.tiers[tier].stats.answered(1, timer, &self.environment);
            }
            Ok(probe)
        })
    }

    /// Probes the tiers from the fastest down, until one has the key or needs its device.
    pub(super) fn descend(
        &self,
        key: &[u8],
        quarantine: &QuarantineView<'_>,
        probe_tier: impl Fn(usize) -> Result<Probe<Option<Found>>>,
    ) -> Result<Probe<Option<Found>>> {
        for tier in 0..self.database.tier_count() {
            match probe_tier(tier)? {
                Probe::Ready(None) => {}
                Probe::Ready(Some(found)) => {
                    return quarantine.check(key, Some(found.version)).map(|()| Probe::Ready(Some(found)));
                }
                needs @ Probe::Needs(_) => return Ok(needs),
            }
        }
        quarantine.check(key, None).map(|()| Probe::Ready(None))
    }

    /// The record of a key in one tier.
    pub(crate) fn find_in_tier(&self, tier: usize, data_key: &[u8]) -> Result<Option<Found>> {
        self.probe_tier(tier, data_key, &self.database.point_read, ALL_TIERS)?.complete()
    }

    /// `options` must forbid I/O if the tier is beyond the reach.
    pub(super) fn probe_tier(
        &self,
        tier: usize,
        data_key: &[u8],
        options: &ReadOptions,
        reach: usize,
    ) -> Result<Probe<Option<Found>>> {
        let key = keys::decode(data_key).unwrap_or(data_key);
        let read = || self.database.raw().get_pinned_cf_opt(self.database.tier(tier), data_key, options);
        let pinned = if tier < reach { self.tiers[tier].medium_read(&*self.environment.clock, read) } else { read() };
        let bytes = match pinned {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Probe::Ready(None)),
            Err(error) if is_out_of_reach(&error, tier, reach) => return Ok(Probe::Needs(tier)),
            Err(error) => return Err(self.read_error(tier, key, error)),
        };
        let RecordRef { kind, version, attributes, payload } =
            record::decode(&bytes).map_err(|error| self.corrupt(tier, key, error.to_string()))?;
        Ok(Probe::Ready(Some(Found { tier, kind, version, attributes, value: Bytes::copy_from_slice(payload) })))
    }

    /// The kind and version of a key's record in one tier; its payload is not copied.
    pub(crate) fn header_in_tier(&self, tier: usize, data_key: &[u8]) -> Result<Option<(RecordKind, u64)>> {
        let user_key = keys::decode(data_key).unwrap_or(data_key);
        let pinned = self
            .database
            .raw()
            .get_pinned_cf_opt(self.database.tier(tier), data_key, &self.database.point_read)
            .map_err(|error| self.read_error(tier, user_key, error))?;
        match pinned {
            None => Ok(None),
            Some(bytes) => record::decode(&bytes)
                .map(|r| Some((r.kind, r.version)))
                .map_err(|error| self.corrupt(tier, user_key, error.to_string())),
        }
    }

    /// As [`header_in_tier`](Self::header_in_tier) for data keys in ascending order, past the block cache.
    pub(crate) fn headers_in_tier(&self, tier: usize, data_keys: &[&[u8]]) -> Result<Vec<Option<(RecordKind, u64)>>> {
        let (family, options) = (self.database.tier(tier), &self.database.passing_read);
        let found = self.database.raw().batched_multi_get_cf_opt(family, data_keys.iter().copied(), true, options);
        let header = |(data_key, found): (&&[u8], std::result::Result<Option<rocksdb::DBPinnableSlice<'_>>, _>)| {
            let user_key = keys::decode(data_key).unwrap_or(data_key);
            let Some(bytes) = found.map_err(|error| self.read_error(tier, user_key, error))? else { return Ok(None) };
            let record = record::decode(&bytes).map_err(|error| self.corrupt(tier, user_key, error.to_string()))?;
            Ok(Some((record.kind, record.version)))
        };
        data_keys.iter().zip(found).map(header).collect()
    }

    /// Says which tier and key an unreadable block belongs to.
    pub(crate) fn read_error(&self, tier: usize, key: &[u8], error: rocksdb::Error) -> EngineError {
        match error.kind() {
            rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::IOError => self.corrupt(tier, key, error.to_string()),
            _ => EngineError::Rocks { attempt: "read a record", source: error },
        }
    }

    pub(crate) fn corrupt(&self, tier: usize, key: &[u8], detail: String) -> EngineError {
        self.scrub.suspect(&detail);
        EngineError::Corrupt { tier: self.tiers[tier].name().to_owned(), key: printable_key(key), detail }
    }
}
