//! Point lookups in the tiers, and the errors of reads.

use bytes::Bytes;
use rocksdb::ReadOptions;

use super::Storage;
use super::probe::{ALL_TIERS, Probe, is_out_of_reach};
use crate::error::{EngineError, Result, printable_key};
use crate::format::keys;
use crate::format::record::{self, RecordError, RecordKind, RecordRef};
use crate::quarantine::{LostRange, QuarantineView};
use crate::value::Found;

/// Why the merge could not go on.
#[derive(Debug)]
pub(crate) enum MergeError {
    /// `near`: the data key before the place, empty at the beginning.
    Rocks {
        tier: usize,
        near: Vec<u8>,
        source: rocksdb::Error,
    },
    Record {
        tier: usize,
        data_key: Vec<u8>,
        source: RecordError,
    },
    Lost(Box<LostRange>),
}

impl Storage {
    /// Probes the tiers from the fastest down, until one has the key or needs its device.
    pub(crate) fn descend(
        &self,
        key: &[u8],
        quarantine: &QuarantineView<'_>,
        mut probe_tier: impl FnMut(usize) -> Result<Probe<Option<Found>>>,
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
    pub(crate) fn probe_tier(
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

    pub(crate) fn merge_error(&self, error: MergeError) -> EngineError {
        match error {
            MergeError::Rocks { tier, near, source } => {
                self.read_error(tier, keys::decode(&near).unwrap_or(&near), source)
            }
            MergeError::Record { tier, data_key, source } => {
                let key = keys::decode(&data_key).unwrap_or(&data_key);
                self.corrupt(tier, key, source.to_string())
            }
            MergeError::Lost(lost) => lost.error_at(lost.range.start()),
        }
    }

    pub(crate) fn corrupt(&self, tier: usize, key: &[u8], detail: String) -> EngineError {
        self.scrub.suspect(&detail);
        EngineError::Corrupt { tier: self.tiers[tier].name().to_owned(), key: printable_key(key), detail }
    }
}
