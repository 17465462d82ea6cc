//! Maps the key names of the sixteen databases to stored keys. See `docs/internals/redis-format.md`.
//!
//! An ordinary name in database 0 is its own stored key, so the gRPC API shares it. All others are stored under [`PREFIX`].

use bytes::Bytes;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::layout::{head_of, validate_key};
use crate::limits::MAX_KEY_BYTES;

/// The start of every mapped key. It sorts below `FF FF`, where the keys of the meta shard begin.
pub const PREFIX: &[u8] = b"\xff\xfe\xff\xff\x9c\x54\x43\x52\xe1\x07\xb6\x5d\x83\x2a\xd9\x01";
/// The number of databases.
pub const DATABASES: u8 = 16;
/// The longest key name.
pub const MAX_NAME_BYTES: usize = 64 << 10;

/// Longer names are hashed, which leaves room for the keys of their elements.
const MAX_LITERAL_BYTES: usize = 2900;
const USER_KEYS_END: &[u8] = b"\xff\xff";
const LITERAL: u8 = b'k';
const HASHED: u8 = b'h';
const NAME_RECORD: u8 = b'n';
const SYSTEM: u8 = 0x80;

/// What a stored key is to a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listed {
    /// A key of this database, with its name.
    Name(u8, Bytes),
    /// A key of this database whose name is the value of its [`name_record`].
    Hashed(u8),
    /// An element, a name record or a [`system`] record.
    Internal,
}

/// The stored key of a name.
pub fn stored(database: u8, name: &Bytes) -> Bytes {
    mapped(database, name).unwrap_or_else(|| name.clone())
}

/// The stored key of a name, unless that is the name itself.
pub(crate) fn mapped(database: u8, name: &[u8]) -> Option<Bytes> {
    if database == 0 && !name.starts_with(PREFIX) && validate_key(name).is_ok() {
        None
    } else if name.len() <= MAX_LITERAL_BYTES && head_of(name).is_none() {
        Some(prefixed(database, LITERAL, name))
    } else {
        Some(prefixed(database, HASHED, digest(&SHA256, name).as_ref()))
    }
}

fn prefixed(database: u8, form: u8, rest: &[u8]) -> Bytes {
    [PREFIX, &[database, form], rest].concat().into()
}

/// The key of the record that holds the name of a hashed key; `None` for other keys.
pub fn name_record(stored: &[u8]) -> Option<Bytes> {
    let [..DATABASES, HASHED, hash @ ..] = stored.strip_prefix(PREFIX)? else { return None };
    (hash.len() == SHA256_OUTPUT_LEN).then(|| [stored, &[NAME_RECORD]].concat().into())
}

/// Whether a stored key lies in a database's range of hashed keys, which also has their elements and name records.
pub fn is_hashed(stored: &[u8]) -> bool {
    matches!(stored.strip_prefix(PREFIX), Some([..DATABASES, HASHED, ..]))
}

/// The inverse of [`stored`].
pub fn listed(stored: &Bytes) -> Listed {
    match stored.strip_prefix(PREFIX) {
        _ if head_of(stored).is_some() => Listed::Internal,
        None => Listed::Name(0, stored.clone()),
        Some([database @ ..DATABASES, LITERAL, name @ ..]) => Listed::Name(*database, stored.slice_ref(name)),
        Some([database @ ..DATABASES, HASHED, hash @ ..]) if hash.len() == SHA256_OUTPUT_LEN => {
            Listed::Hashed(*database)
        }
        Some(_) => Listed::Internal,
    }
}

/// Where the name starts in a stored key. `None` if the key does not contain one.
pub(crate) fn name_offset(stored: &[u8]) -> Option<usize> {
    match stored.strip_prefix(PREFIX) {
        None => Some(0),
        Some([..DATABASES, LITERAL, name @ ..]) => Some(stored.len() - name.len()),
        Some(_) => None,
    }
}

/// Ascending half-open ranges that hold the database's names with this prefix, and all of its hashed keys.
pub fn ranges(database: u8, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
    let mut ranges = vec![span(&prefixed(database, HASHED, &[]))];
    // In database 0, the only literal names are the empty one and some that start with FF.
    if prefix.len() <= MAX_LITERAL_BYTES && (database != 0 || matches!(prefix, [] | [0xff, ..])) {
        ranges.push(span(&prefixed(database, LITERAL, prefix)));
    }
    if database == 0 && prefix.len() <= MAX_KEY_BYTES {
        let ((start, end), (mapped_start, mapped_end)) = (span(prefix), span(PREFIX));
        ranges.insert(0, (start.clone(), end.clone().min(mapped_start)));
        ranges.push((start.max(mapped_end), end));
    }
    ranges.retain(|(start, end)| start < end);
    ranges
}

/// The [`ranges`] of a prefix, database by database.
#[doc(hidden)]
pub fn ranges_in_all_databases(prefix: &[u8]) -> impl Iterator<Item = (Bytes, Bytes)> {
    (0..DATABASES).flat_map(move |database| ranges(database, prefix))
}

/// The parts of a half-open range below, under and above [`PREFIX`]. An empty `end` is the end of the user keys.
pub fn partition(start: &[u8], end: &[u8]) -> [Option<(Bytes, Bytes)>; 3] {
    let (mapped_start, mapped_end) = span(PREFIX);
    let part = |from: &[u8], to: &[u8]| {
        let (start, end) = (start.max(from), if end.is_empty() { to } else { end.min(to) });
        (start < end).then(|| (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end)))
    };
    [part(b"", &mapped_start), part(&mapped_start, &mapped_end), part(&mapped_end, USER_KEYS_END)]
}

/// Ascending half-open ranges that cover all user keys, each with the only database whose keys it can hold.
pub fn sections() -> impl Iterator<Item = (u8, Bytes, Bytes)> {
    let start = |section: u8| match section {
        0 => Bytes::new(),
        1..=DATABASES => [PREFIX, &[section]].concat().into(),
        _ => Bytes::from_static(USER_KEYS_END),
    };
    // Database 0 has names on both sides of the mapped keys.
    (0..=DATABASES).map(move |section| (section % DATABASES, start(section), start(section + 1)))
}

/// The user keys that start with `prefix`.
fn span(prefix: &[u8]) -> (Bytes, Bytes) {
    let (mut stem, mut end) = (prefix, Bytes::from_static(USER_KEYS_END));
    while let [rest @ .., 0xff] = stem {
        stem = rest;
    }
    if let [rest @ .., last] = stem {
        end = end.min([rest, &[last + 1]].concat().into());
    }
    (Bytes::copy_from_slice(prefix), end)
}

/// The key of a record that belongs to no database, such as a script.
pub fn system(suffix: &[u8]) -> Bytes {
    [PREFIX, &[SYSTEM], suffix].concat().into()
}
