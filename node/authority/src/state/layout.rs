//! The rows that represent a shipment in the engine. Pure.
//!
//! | row key | value |
//! |---|---|
//! | `v`, key, version | The put or delete, as a `Change`. |
//! | `l`, key, version | A large value. With its `Change` it could exceed the engine's limit. |
//! | `r`, bucket, version, hash | A range delete, as a `Change`. The bucket is the common prefix of its bounds. |
//! | `k`, key, version | Empty. It exempts the key from the range delete of a replacing shipment. After a restore, one byte. |
//! | `m`, height | The positions at a mark of retention. |
//!
//! Versions are inverted, so that the newest comes first.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use thermocline_authority_client::signing::sha256;
use thermocline_authority_client::validation::{Invalid, require};
use thermocline_authority_client::{Change, ChangeKind, Shipment};
use thermocline_engine::KeyRange;
use thermocline_proto::v1::RecordType;
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

/// A longer key is cut and hashed, so that its row keys stay within the engine's limit.
const MAX_INLINE_KEY_BYTES: usize = 1024;
const MAX_INLINE_VALUE_BYTES: usize = 1 << 20;
const MAX_BUCKET_BYTES: usize = 32;
const VERSION_BYTES: usize = 8;

#[derive(Debug, Clone, Copy)]
#[repr(u8)]
pub(super) enum Table {
    Versions = b'v',
    LargeValues = b'l',
    RangeDeletes = b'r',
    Kept = b'k',
    Marks = b'm',
}

impl Table {
    pub(super) fn row(self, key: &[u8], version: u64) -> Vec<u8> {
        let mut row = self.prefix(key);
        row.extend_from_slice(&(!version).to_be_bytes());
        row
    }

    /// The rows of a key up to a version.
    pub(super) fn up_to(self, key: &[u8], version: u64) -> KeyRange {
        KeyRange::prefix(&self.prefix(key)).from_key(&self.row(key, version))
    }

    /// The rows of all keys that start with `key`.
    pub(super) fn under(self, key: &[u8]) -> KeyRange {
        KeyRange::prefix(&self.stem(key))
    }

    /// The rows of a key range from a cursor on. They can include long keys beside the range. An empty `end` is no bound.
    pub(super) fn between(self, start: &[u8], end: &[u8], cursor: &[u8]) -> Option<KeyRange> {
        let end = match end.len() {
            0 => vec![self as u8 + 1],
            1..=MAX_INLINE_KEY_BYTES => self.stem(end),
            _ => [self.stem(end), vec![0, 2]].concat(),
        };
        let start = self.stem(start).max(cursor.to_vec());
        if start < end { KeyRange::new(start, end) } else { None }
    }

    /// A cursor between the rows of a key and those of the next.
    pub(super) fn after(self, key: &[u8]) -> Vec<u8> {
        [self.row(key, 0), vec![0]].concat()
    }

    pub(super) fn holds(self, row: &[u8]) -> bool {
        row.first() == Some(&(self as u8))
    }

    /// Zero bytes are escaped, so that no key's prefix starts with another's and neighboring keys stay together.
    fn stem(self, key: &[u8]) -> Vec<u8> {
        let inline = &key[..key.len().min(MAX_INLINE_KEY_BYTES)];
        let mut prefix = Vec::with_capacity(inline.len() + 11);
        prefix.push(self as u8);
        for &byte in inline {
            prefix.push(byte);
            if byte == 0 {
                prefix.push(0xff);
            }
        }
        prefix
    }

    fn prefix(self, key: &[u8]) -> Vec<u8> {
        let (mut prefix, is_cut) = (self.stem(key), key.len() > MAX_INLINE_KEY_BYTES);
        prefix.extend_from_slice(&[0, u8::from(is_cut)]);
        if is_cut {
            prefix.extend_from_slice(&sha256(key));
        }
        prefix
    }
}

/// The change in a row of [`Table::Versions`], with its key but without a large value.
pub(super) fn decode_version(row: &[u8], value: Bytes) -> Result<Change, prost::DecodeError> {
    let mut change = Change::decode(value)?;
    if change.key.is_empty() {
        let (mut key, mut bytes) = (Vec::new(), row.iter().copied().skip(1));
        while let Some(byte) = bytes.next()
            && (byte != 0 || bytes.next() == Some(0xff))
        {
            key.push(byte);
        }
        change.key = key.into();
    }
    Ok(change)
}

/// For a row of [`Table::Kept`], the versions of its key up to its own.
pub(super) fn versions_of_kept(row: &[u8]) -> KeyRange {
    let row: Vec<u8> = [Table::Versions as u8].into_iter().chain(row.iter().copied().skip(1)).collect();
    KeyRange::prefix(&row[..row.len().saturating_sub(VERSION_BYTES)]).from_key(&row)
}

/// Checks that a row from a backup can be stored and read.
pub(super) fn check_row(row: &[u8], value: &Bytes) -> Result<(), Invalid> {
    let is_readable = if Table::Versions.holds(row) {
        decode_version(row, value.clone()).is_ok_and(|change| Table::Versions.row(&change.key, change.version) == row)
    } else if Table::RangeDeletes.holds(row) {
        Change::decode(value.clone()).is_ok_and(|change| range_delete(&change).0 == row)
    } else {
        Table::LargeValues.holds(row) || Table::Kept.holds(row)
    };
    let fits = (VERSION_BYTES + 1..=MAX_KEY_BYTES).contains(&row.len()) && value.len() <= MAX_VALUE_BYTES;
    require(is_readable && fits, "the page has a damaged row, or comes from a newer version of Thermocline")
}

/// The buckets of all range deletes that can contain a key.
pub(super) fn buckets(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..=key.len().min(MAX_BUCKET_BYTES)).map(|length| &key[..length])
}

/// A row's value, and the row of a large value that belongs to it.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) value: Bytes,
    pub(super) large: Option<(Vec<u8>, Bytes)>,
}

/// The rows of a shipment. Of two changes with one key and version, the later counts.
pub(super) fn rows(shipment: Shipment) -> BTreeMap<Vec<u8>, Content> {
    let Shipment { start, end, after, through, replace, changes } = shipment;
    let mut rows = Vec::with_capacity(changes.len());
    // A range at position 0 is empty.
    let deletes_others = replace && after > 0;
    if deletes_others {
        let kind = ChangeKind::DeleteRange.into();
        rows.push(range_delete(&Change { kind, key: start, end, version: through, ..Change::default() }));
    }
    for change in changes {
        if deletes_others && change.kind() == ChangeKind::Put {
            rows.push((Table::Kept.row(&change.key, through), Content::default()));
        }
        match change.kind() {
            ChangeKind::DeleteRange => rows.push(range_delete(&change)),
            ChangeKind::Put if change.r#type() == RecordType::Archived => {}
            ChangeKind::Put | ChangeKind::Delete => rows.push(version(change)),
        }
    }
    rows.into_iter().collect()
}

fn version(mut change: Change) -> (Vec<u8>, Content) {
    let row = Table::Versions.row(&change.key, change.version);
    let large = (change.value.len() > MAX_INLINE_VALUE_BYTES)
        .then(|| (Table::LargeValues.row(&change.key, change.version), std::mem::take(&mut change.value)));
    if change.key.len() <= MAX_INLINE_KEY_BYTES {
        change.key.clear();
    }
    (row, Content { value: change.encode_to_vec().into(), large })
}

fn range_delete(change: &Change) -> (Vec<u8>, Content) {
    let common = change.key.iter().zip(&change.end).take(MAX_BUCKET_BYTES).take_while(|(a, b)| a == b).count();
    let (mut row, value) = (Table::RangeDeletes.row(&change.key[..common], change.version), change.encode_to_vec());
    row.extend_from_slice(&sha256(&value));
    (row, Content { value: value.into(), large: None })
}
