//! The logical hash of a range: over the merged view, whatever tier a record is in.

use xxhash_rust::xxh3::Xxh3;

use super::effort::{Breaks, Effort};
use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::range::KeyRange;
use crate::read::Reader;
use crate::read::held::RangeSnapshot;
use crate::read::merge::Merged;
use crate::read::scan::{Reach, Snapshot};

/// What a range holds, in 128 bits: equal for replicas that applied the same entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LogicalHash {
    /// XXH3 over length, key, version, length, value of every record in key order.
    pub hash: u128,
    /// Records hashed.
    pub records: u64,
    /// Bytes of keys and values hashed.
    pub bytes: u64,
}

impl LogicalHash {
    /// The hash of records given in key order: key, version, value.
    pub fn of<'a>(records: impl Iterator<Item = (&'a [u8], u64, &'a [u8])>) -> Self {
        let mut hasher = RangeHasher::default();
        records.for_each(|(key, version, value)| hasher.add(key, version, Attributes::NONE, value));
        hasher.finish()
    }
}

/// Hashes records in key order.
#[derive(Default)]
pub(super) struct RangeHasher {
    hasher: Xxh3,
    records: u64,
    bytes: u64,
}

impl RangeHasher {
    /// Takes in the next record.
    pub(super) fn add(&mut self, key: &[u8], version: u64, attributes: Attributes, value: &[u8]) {
        self.hasher.update(&(key.len() as u64).to_be_bytes());
        self.hasher.update(key);
        self.hasher.update(&version.to_be_bytes());
        // The tag takes the length's highest byte, so a record without attributes hashes as in format version 1.
        self.hasher.update(&((u64::from(attributes.tag()) << 56) | value.len() as u64).to_be_bytes());
        attributes.fields().for_each(|field| self.hasher.update(&field));
        self.hasher.update(value);
        self.records += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// The hash of what was added.
    pub(super) fn finish(&self) -> LogicalHash {
        LogicalHash { hash: self.hasher.digest128(), records: self.records, bytes: self.bytes }
    }
}

impl Reader {
    /// The hash of merged records in key order.
    fn hash_records(&self, mut next: impl FnMut() -> Result<Option<Merged>>, effort: Effort) -> Result<LogicalHash> {
        let (mut hasher, mut breaks) = (RangeHasher::default(), Breaks::new(&self.storage, effort));
        while let Some(merged) = next()? {
            if merged.kind != RecordKind::Tombstone {
                let key = keys::decode(&merged.data_key).unwrap_or(&merged.data_key);
                hasher.add(key, merged.version, merged.attributes, &merged.payload);
            }
            breaks.after(merged.data_key.len() + merged.payload.len())?;
        }
        Ok(hasher.finish())
    }
}

impl Snapshot<'_> {
    /// The hash of what the range held, as [`Engine::logical_hash`](crate::Engine::logical_hash).
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn logical_hash(&self, range: &KeyRange) -> Result<LogicalHash> {
        let (reader, mut merge) = (self.reader, self.merge(range, false, Reach::Whole));
        reader.hash_records(|| merge.next(true).map_err(|error| reader.storage.merge_error(error)), Effort::Full)
    }
}

impl RangeSnapshot {
    /// The hash of what the range held, as [`Engine::logical_hash`](crate::Engine::logical_hash).
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn logical_hash(&self, effort: Effort) -> Result<LogicalHash> {
        let mut cursor = self.cursor(self.range().clone());
        self.reader().hash_records(|| cursor.next_record(), effort)
    }
}
