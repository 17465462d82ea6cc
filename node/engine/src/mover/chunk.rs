//! A chunk: so many records of a tier, in key order, that move together.

use rocksdb::{DBRawIterator, ReadOptions};

use super::Mover;
use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::range::KeyRange;

/// An iterator has one buffer of this size for each sorted run, and the fastest tier has a dozen runs under heavy writes.
const FASTEST_READAHEAD_BYTES: usize = 128 << 10;
const SLOWER_READAHEAD_BYTES: usize = 1 << 20;

/// The records that a chunk passes at most.
const MAX_RECORDS: usize = 32 << 10;
/// The records that are looked up in one call. Their blocks are in memory together.
const LOOKED_UP: usize = 32;

/// The most bytes of records that a move holds in memory, in a store with so much memory. Several moves run at once.
pub(crate) fn chunk_bytes(memory_bytes: u64) -> u64 {
    (memory_bytes / 16).clamp(2 << 20, 8 << 20)
}

/// Says of a key and the kind of its record whether it stays in its tier.
pub(crate) type Keep<'a> = &'a dyn Fn(&[u8], RecordKind) -> bool;

/// A record that may move.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) data_key: Vec<u8>,
    pub(crate) kind: RecordKind,
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) payload: Vec<u8>,
}

/// Records of one tier from the start of a range.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) records: Vec<Candidate>,
    /// The part of the range it covers wholly.
    pub(crate) covered: KeyRange,
    /// What of the range comes after it.
    pub(crate) rest: Option<KeyRange>,
    pub(crate) bytes: u64,
    /// Whether records of `covered` were left out.
    pub(crate) keeps_some: bool,
}

impl Candidate {
    /// Identifies a record that is to be dropped. It lacks the content for a copy.
    pub(super) fn header(data_key: &[u8], kind: RecordKind, version: u64) -> Self {
        Self { data_key: data_key.to_vec(), kind, version, attributes: Attributes::NONE, payload: Vec::new() }
    }

    /// Encodes a copy of the given kind into `buffer`.
    pub(super) fn encode_as(&self, kind: RecordKind, buffer: &mut Vec<u8>) {
        record::encode_with(kind, self.version, self.attributes, &self.payload, buffer);
    }

    pub(crate) fn user_key(&self) -> &[u8] {
        keys::decode(&self.data_key).unwrap_or(&self.data_key)
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.data_key.len() + self.payload.len()) as u64
    }
}

impl Mover {
    /// Stands on the first record of a range in a tier, to pass through it once. Reads past the block cache: what the
    /// mover passes is not what should be cached.
    pub(super) fn passing(&self, tier: usize, range: &KeyRange) -> DBRawIterator<'_> {
        self.passing_with(tier, range, ReadOptions::default())
    }

    pub(super) fn passing_with(&self, tier: usize, range: &KeyRange, mut read: ReadOptions) -> DBRawIterator<'_> {
        let (start, end) = keys::bounds(range);
        read.set_iterate_lower_bound(start);
        read.set_iterate_upper_bound(end);
        read.fill_cache(false);
        let wanted = if tier == 0 { FASTEST_READAHEAD_BYTES } else { SLOWER_READAHEAD_BYTES };
        read.set_readahead_size(self.storage.database.readahead(tier, wanted));
        let mut iterator = self.storage.database.raw().raw_iterator_cf_opt(self.storage.database.tier(tier), read);
        iterator.seek_to_first();
        iterator
    }

    /// The next chunk of a tier, with all its records.
    pub(crate) fn chunk(&self, tier: usize, range: &KeyRange) -> Result<Chunk> {
        self.chunk_of(tier, range, &|_, _| false, self.chunk_bytes)
    }

    /// The next chunk of a tier: the records that do not stay, until they have `bytes`.
    pub(super) fn chunk_of(&self, tier: usize, range: &KeyRange, keep: Keep<'_>, bytes: u64) -> Result<Chunk> {
        let mut iterator = self.passing(tier, range);
        let mut chunk = Chunk { records: Vec::new(), covered: range.clone(), rest: None, bytes: 0, keeps_some: false };
        let mut seen = 0;
        while let (Some(data_key), Some(value)) = (iterator.key(), iterator.value()) {
            let user_key = keys::decode(data_key).unwrap_or(data_key);
            if chunk.bytes >= bytes || seen >= MAX_RECORDS {
                chunk.covered = range.until_key(user_key);
                chunk.rest = Some(range.from_key(user_key));
                break;
            }
            seen += 1;
            let decoded = record::decode(value).map_err(|e| self.storage.corrupt(tier, user_key, e.to_string()))?;
            if keep(user_key, decoded.kind) {
                chunk.keeps_some = true;
            } else {
                let candidate = Candidate {
                    data_key: data_key.to_vec(),
                    kind: decoded.kind,
                    version: decoded.version,
                    attributes: decoded.attributes,
                    payload: decoded.payload.to_vec(),
                };
                chunk.bytes += candidate.bytes();
                chunk.records.push(candidate);
            }
            iterator.next();
        }
        let near = chunk.records.last().map_or_else(|| range.start(), Candidate::user_key);
        iterator.status().map_err(|error| self.storage.read_error(tier, near, error))?;
        Ok(chunk)
    }

    /// Those of the records, which are in key order, that a tier still has with the same kind and version.
    pub(super) fn unchanged<'a>(&self, tier: usize, records: &'a [Candidate]) -> Result<Vec<&'a Candidate>> {
        let mut unchanged = Vec::with_capacity(records.len());
        for group in records.chunks(LOOKED_UP) {
            let data_keys: Vec<&[u8]> = group.iter().map(|record| record.data_key.as_slice()).collect();
            let now = group.iter().zip(self.storage.headers_in_tier(tier, &data_keys)?);
            unchanged.extend(now.filter(|(was, is)| *is == Some((was.kind, was.version))).map(|(record, _)| record));
        }
        Ok(unchanged)
    }
}
