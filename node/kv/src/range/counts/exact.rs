//! One step of an exact key count, on a shard's leader.

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RecordType, ScanOptions};
use thermocline_proto::device_marker::is_marker;
use thermocline_shard::operation::is_expired;
use thermocline_structures::keys::{self, Listed};
use thermocline_structures::{elements_end, head_of};

/// Each step seeks in every sorted run, so it is much longer than a page.
const STEP_BYTES: usize = 8 << 20;
/// The cost of a record beyond its key and value.
const RECORD_OVERHEAD: usize = 16;
/// After this many elements in a row, a seek past the collection is likely to cost less than reading it.
const SKIP_AFTER_ELEMENTS: usize = 1000;

/// The result of a step.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) keys: u64,
    /// The part of the range that was not read.
    pub(crate) rest: Option<KeyRange>,
    /// The latest expiry among the keys that were left out.
    pub(crate) hidden_until_ms: u64,
}

/// Whether a record that is no element stands for a client's key.
pub(crate) fn is_client_key(key: &Bytes) -> bool {
    keys::listed(key) != Listed::Internal && !is_marker(key)
}

/// Counts the live keys at the start of a range.
pub(crate) fn count_step(engine: &Engine, range: &KeyRange, now_ms: u64) -> Result<Counted, EngineError> {
    let snapshot = engine.snapshot()?;
    let (mut counted, mut bytes, mut elements) = (Counted::default(), 0, 0);
    for found in snapshot.peek_scan(range, ScanOptions::default()) {
        let (key, record) = found?;
        let attributes = record.value.attributes();
        let is_element = attributes.record_type == RecordType::Element;
        if !is_element && is_client_key(&key) {
            if is_expired(attributes.expires_at_ms, now_ms) {
                counted.hidden_until_ms = counted.hidden_until_ms.max(attributes.expires_at_ms);
            } else {
                counted.keys += 1;
            }
        }
        elements = if is_element { elements + 1 } else { 0 };
        bytes += key.len() + record.value.len() + RECORD_OVERHEAD;
        if bytes >= STEP_BYTES || elements >= SKIP_AFTER_ELEMENTS {
            let next = head_of(&key).map_or_else(|| Bytes::from([&key[..], &[0]].concat()), elements_end);
            counted.rest = range.contains(&next).then(|| range.from_key(&next));
            break;
        }
    }
    Ok(counted)
}
