//! The logical hash of a range: over the merged view, whatever tier a record is in.

use xxhash_rust::xxh3::Xxh3;

use super::effort::{Breaks, Effort};
use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{RecordKind, RecordRef};
use crate::range::KeyRange;
use crate::read::Reader;
use crate::read::held::RangeSnapshot;
use crate::read::scan::{Reach, Snapshot};

/// Small records are hashed in runs of this size, because XXH3 is slow on short inputs.
const RUN_BYTES: usize = 8 << 10;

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
    pending: Vec<u8>,
    records: u64,
    bytes: u64,
}

impl RangeHasher {
    /// Takes in the next record.
    pub(super) fn add(&mut self, key: &[u8], version: u64, attributes: Attributes, value: &[u8]) {
        self.pending.extend_from_slice(&(key.len() as u64).to_be_bytes());
        self.pending.extend_from_slice(key);
        self.pending.extend_from_slice(&version.to_be_bytes());
        // The tag takes the length's highest byte, so a record without attributes hashes as in format version 1.
        self.pending.extend_from_slice(&((u64::from(attributes.tag()) << 56) | value.len() as u64).to_be_bytes());
        attributes.fields().for_each(|field| self.pending.extend_from_slice(&field));
        if self.pending.len() + value.len() < RUN_BYTES {
            self.pending.extend_from_slice(value);
        } else {
            self.hasher.update(&self.pending);
            self.hasher.update(value);
            self.pending.clear();
        }
        self.records += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// Takes in a stored record, unless it is a tombstone. Returns its size.
    fn add_stored(&mut self, data_key: &[u8], record: RecordRef<'_>) -> usize {
        if record.kind != RecordKind::Tombstone {
            self.add(keys::decode(data_key).unwrap_or(data_key), record.version, record.attributes, record.payload);
        }
        data_key.len() + record.payload.len()
    }

    /// The hash of what was added.
    pub(super) fn finish(&self) -> LogicalHash {
        let mut hasher = self.hasher.clone();
        hasher.update(&self.pending);
        LogicalHash { hash: hasher.digest128(), records: self.records, bytes: self.bytes }
    }
}

impl Reader {
    /// The hash of the records that `feed` adds, one a call. It returns their sizes, and `None` at the end.
    fn hash_records(
        &self,
        effort: Effort,
        mut feed: impl FnMut(&mut RangeHasher) -> Result<Option<usize>>,
    ) -> Result<LogicalHash> {
        let (mut hasher, mut breaks) = (RangeHasher::default(), Breaks::new(&self.storage, effort));
        while let Some(bytes) = feed(&mut hasher)? {
            breaks.after(bytes)?;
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
        reader.hash_records(Effort::Full, |hasher| {
            let added = merge.next_with(|data_key, record, _| hasher.add_stored(data_key, record));
            added.map_err(|error| reader.storage.merge_error(error))
        })
    }
}

impl RangeSnapshot {
    /// The hash of what the range held, as [`Engine::logical_hash`](crate::Engine::logical_hash).
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn logical_hash(&self, effort: Effort) -> Result<LogicalHash> {
        let mut cursor = self.cursor(self.range().clone());
        self.reader().hash_records(effort, |hasher| cursor.next_with(|key, record, _| hasher.add_stored(key, record)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_that_of_the_concatenated_records_wherever_a_run_ends() {
        let (mut hasher, mut whole) = (RangeHasher::default(), Vec::<u8>::new());
        for length in [0, 100, RUN_BYTES - 200, 100, 3 * RUN_BYTES, 1] {
            let value = vec![7_u8; length];
            hasher.add(b"key", 9, Attributes::NONE, &value);
            whole.extend(3_u64.to_be_bytes());
            whole.extend(b"key");
            whole.extend(9_u64.to_be_bytes());
            whole.extend((length as u64).to_be_bytes());
            whole.extend(value);
            assert_eq!(hasher.finish().hash, xxhash_rust::xxh3::xxh3_128(&whole));
        }
    }
}
