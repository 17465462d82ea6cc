//! The records of an import, each with all of its lines, its prefix, and its limits checked.

use std::io::Read;

use bytes::Bytes;
use thermocline_proto::{
    MAX_KEY_BYTES, MAX_VALUE_BYTES,
    v1::{TypedRecord, ValueType},
};
use thermocline_structures::{
    Reply, check_key,
    keys::{self, Listed},
};

use super::{
    parse::{FileRecord, LineError, Mark},
    record_reader::RecordReader,
    spool::{self, PART_BYTES, Spool},
};

/// One key of a file.
#[derive(Debug)]
pub(super) struct WholeRecord {
    pub(super) key: Bytes,
    pub(super) content: Content,
    /// Its first line.
    pub(super) line: u64,
    pub(super) end: Mark,
}

#[derive(Debug)]
pub(super) enum Content {
    /// A string, or a collection that fits into one request.
    Small(TypedRecord),
    Large(Box<Spool>),
}

/// What an element takes on a node besides its bytes: up to two records, each with the collection's key.
pub(super) const fn element_overhead(key_bytes: usize) -> usize {
    2 * (key_bytes + 128)
}

/// The bytes that a record counts towards its batch.
pub fn weight(record: &TypedRecord) -> usize {
    let overhead = element_overhead(record.key.len());
    let elements: usize = record.elements.iter().map(|element| spool::weight(element, overhead)).sum();
    record.key.len() + record.value.len() + elements
}

/// The next key, or `None` at the end.
pub(super) fn read<R: Read>(reader: &mut RecordReader<R>, prefix: &Bytes) -> Result<Option<WholeRecord>, LineError> {
    let Some((first, line, mut end)) = read_line(reader, prefix)? else { return Ok(None) };
    let key = first.key.clone();
    if first.elements.is_empty() || (!first.more && weight(&first) <= PART_BYTES) {
        return Ok(Some(WholeRecord { key, content: Content::Small(first), line, end }));
    }
    let unspooled = |source| LineError::Read { line, source };
    let (mut more, mut spool) = (first.more, Spool::new(first).map_err(unspooled)?);
    // The reader fails unless the collection's next line follows.
    while more && let Some((part, _, part_end)) = read_line(reader, prefix)? {
        spool.append(&part.elements).map_err(unspooled)?;
        (more, end) = (part.more, part_end);
    }
    Ok(Some(WholeRecord { key, content: Content::Large(Box::new(spool)), line, end }))
}

/// Prefixes the key and checks the limits here, where the line is known.
fn read_line<R: Read>(
    reader: &mut RecordReader<R>,
    prefix: &Bytes,
) -> Result<Option<(TypedRecord, u64, Mark)>, LineError> {
    let Some(FileRecord { key, value, typed, line, end, .. }) = reader.next_record()? else { return Ok(None) };
    let key = prefixed(prefix, key).ok_or_else(|| LineError::Bad {
        line,
        detail: "this Redis key is stored under the hash of its name, so it cannot get a prefix".to_owned(),
    })?;
    let typed = typed.unwrap_or_else(|| TypedRecord { r#type: ValueType::String.into(), ..TypedRecord::default() });
    let record = TypedRecord { key, value, ..typed };
    match problem(&record) {
        Some(detail) => Err(LineError::Bad { line, detail }),
        None => Ok(Some((record, line, end))),
    }
}

/// A mapped key gets the prefix before its name, and stays in its database. `None` if its name is hashed, or would be.
fn prefixed(prefix: &[u8], key: Bytes) -> Option<Bytes> {
    if prefix.is_empty() {
        return Some(key);
    }
    if !key.starts_with(keys::PREFIX) {
        return Some([prefix, &key].concat().into());
    }
    match keys::listed(&key) {
        Listed::Name(database, name) => Some(keys::stored(database, &[prefix, &name].concat().into()))
            .filter(|key| keys::name_record(key).is_none()),
        Listed::Hashed(_) => None,
        Listed::Internal => Some(key),
    }
}

fn problem(record: &TypedRecord) -> Option<String> {
    let (key, value) = (record.key.len(), record.value.len());
    if key == 0 || key > MAX_KEY_BYTES {
        return Some(format!(
            "a key of {key} bytes is not allowed; keys have 1 to {MAX_KEY_BYTES} bytes, the prefix included"
        ));
    }
    if value > MAX_VALUE_BYTES {
        return Some(format!("a value of {value} bytes is not allowed; values have up to {MAX_VALUE_BYTES} bytes"));
    }
    let largest = record.elements.iter().map(|element| spool::weight(element, 0)).max()?;
    if largest > MAX_VALUE_BYTES {
        return Some(format!(
            "an element of {largest} bytes is not allowed; elements have up to {MAX_VALUE_BYTES} bytes"
        ));
    }
    match check_key(&record.key) {
        Err(Reply::Error(reason)) => Some(reason.trim_start_matches("ERR ").to_owned()),
        _ => None,
    }
}
