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

use crate::{
    import::{pipeline::Entry, records::Content},
    parse::{FileRecord, LineError, Mark, RecordReader},
    spool::{self, PART_BYTES, Spool, record_weight},
};

/// The next key, or `None` at the end.
pub(super) fn read<R: Read>(reader: &mut RecordReader<R>, prefix: &Bytes) -> Result<Option<Entry<Content>>, LineError> {
    let Some((first, line, mut end)) = read_line(reader, prefix)? else { return Ok(None) };
    if first.elements.is_empty() || (!first.more && record_weight(&first) <= PART_BYTES) {
        return Ok(Some(Entry { line, end, ..Content::Small(first).into_entry() }));
    }
    let unspooled = |source| LineError::Read { line, source };
    let (mut more, mut spool) = (first.more, Spool::new(first).map_err(unspooled)?);
    // The reader fails unless the collection's next line follows.
    while more && let Some((part, _, part_end)) = read_line(reader, prefix)? {
        spool.append(&part.elements).map_err(unspooled)?;
        (more, end) = (part.more, part_end);
    }
    Ok(Some(Entry { line, end, ..Content::Large(Box::new(spool)).into_entry() }))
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
