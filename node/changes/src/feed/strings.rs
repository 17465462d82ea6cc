//! Shows consumers the values of sparse Redis strings, whose records are heads. Pure.

use bytes::Bytes;
use thermocline_kv::Result;
use thermocline_kv::visibility::string_value;
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind, FeedStep};
use thermocline_proto::v1::RecordType;
use thermocline_shard::feed::Cursor;
use thermocline_shard::operation::is_string_head;
use thermocline_structures::{keys, string};

use super::{PAGE_BYTES, Poll, Polled};

/// What a consumer gets for a string over 8 MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LargeStrings {
    /// Its head and its chunks.
    AsStored,
    /// The changes before it, and then an error.
    Refused,
}

/// Replaces heads with their values. The page ends before the string that would make it too large, or that is refused.
pub(crate) fn expand(poll: &Poll, page: &mut Polled, large: LargeStrings) -> Result<()> {
    // Only the Redis port names the mapped keys, and it reads heads.
    let is_shown = |change: &FeedChange| is_head(change) && !change.key.starts_with(keys::PREFIX);
    let mut heads: Vec<usize> = (0..page.changes.len()).filter(|at| is_shown(&page.changes[*at])).collect();
    heads.sort_by_key(|at| order(&page.changes[*at]));
    let mut bytes = 0;
    for at in heads {
        let change = &page.changes[at];
        let head = string::Head::decode(&change.value).filter(|head| !head.is_large());
        if head.is_none() && large == LargeStrings::AsStored {
            continue;
        }
        let fits = head.is_some_and(|head| bytes == 0 || bytes + head.length() <= PAGE_BYTES);
        let first_left = order(change);
        if !fits && page.changes.iter().any(|other| order(other) < first_left) {
            end_before(poll, page, first_left);
            break;
        }
        let change = &mut page.changes[at];
        (change.value, change.record_type) = (string_value(&change.key, &change.value)?, RecordType::Plain.into());
        bytes += change.value.len();
    }
    Ok(())
}

/// Turns the puts of heads into deletes, which make an edge drop its copy. A hot bitmap would otherwise send it megabytes for each bit.
pub(crate) fn invalidate(page: &mut Polled) {
    for change in page.changes.iter_mut().filter(|change| is_head(change)) {
        (change.kind, change.record_type) = (FeedChangeKind::Delete.into(), RecordType::Plain.into());
    }
}

fn is_head(change: &FeedChange) -> bool {
    RecordType::try_from(change.record_type).is_ok_and(|of| is_string_head(of, &change.value))
}

/// A cursor can end a page anywhere in this order.
fn order(change: &FeedChange) -> (u64, Bytes) {
    (change.position, change.key.clone())
}

/// Drops the changes from this one on, and moves the cursor back so that the next poll gets them.
fn end_before(poll: &Poll, page: &mut Polled, (position, key): (u64, Bytes)) {
    page.changes.retain(|change| (change.position, &change.key) < (position, &key));
    page.complete_at = None;
    page.cursor = match poll.step {
        FeedStep::Snapshot => page.cursor.slice(&page.cursor.span().until(&key)),
        _ => rewound(&poll.cursor, &page.cursor, position, &key),
    };
}

/// The cursor between two others that has the changes at `position` only for the keys before `key`.
fn rewound(before: &Cursor, after: &Cursor, position: u64, key: &Bytes) -> Cursor {
    let mut cursor = after.clone();
    for (span, reached) in after.parts() {
        for (span, known) in before.slice(&span).parts() {
            cursor.set(&span, reached.min(known.max(position.saturating_sub(1))));
            if span.start < *key {
                cursor.set(&span.until(key), reached.min(known.max(position)));
            }
        }
    }
    cursor
}

#[cfg(test)]
mod tests {
    use thermocline_shard::NodeId;
    use thermocline_shard::feed::{Span, UNSYNCED};
    use tokio::time::Instant;

    use super::*;

    /// 1 MiB of zeros.
    const SPARSE: &[u8] = b"\x01\x06\0\x80\x80\x40";
    /// 16 MiB of zeros.
    const LARGE: &[u8] = b"\x01\x06\x01\x80\x80\x80\x08\0\0\0\0\0\0\0\x01\0\0";

    type Put = (u64, &'static str, &'static [u8]);

    /// Polls like a consumer. Returns the position, key and length of each change, page by page, and the final error.
    fn consume(step: FeedStep, puts: &[Put], large: LargeStrings) -> (Vec<String>, Option<String>) {
        let last = puts.last().unwrap().0;
        let first = if step == FeedStep::Snapshot { UNSYNCED } else { 1 };
        let (mut cursor, mut pages) = (Cursor::new(Span::ALL, first), Vec::new());
        while cursor != Cursor::new(Span::ALL, last) {
            let unseen = puts.iter().filter(|(position, key, _)| *position > cursor.position(key.as_bytes()));
            let changes = unseen.map(|&(position, key, value)| FeedChange {
                kind: FeedChangeKind::Put.into(),
                key: key.into(),
                value: value.into(),
                position,
                record_type: if value.is_empty() { RecordType::Plain } else { RecordType::Collection }.into(),
                ..FeedChange::default()
            });
            let mut page = Polled {
                cursor: Cursor::new(Span::ALL, last),
                changes: changes.collect(),
                shard_end: Bytes::new(),
                complete_at: Some(Instant::now()),
                missing: None,
                server: NodeId(1),
            };
            if let Err(error) = expand(&Poll::bulk(cursor.clone(), step), &mut page, large) {
                return (pages, Some(error.to_string()));
            }
            cursor.update(&page.cursor);
            assert_eq!(page.complete_at.is_some(), cursor == Cursor::new(Span::ALL, last));
            let describe = |one: &FeedChange| format!("{}{}:{}", one.position, one.key.escape_ascii(), one.value.len());
            pages.push(page.changes.iter().map(describe).collect::<Vec<_>>().join(" "));
        }
        (pages, None)
    }

    #[test]
    fn each_version_of_a_sparse_string_arrives_once_in_a_page_of_bounded_size() {
        let puts: [Put; 5] = [(2, "b", SPARSE), (3, "a", b""), (3, "b", SPARSE), (3, "c", SPARSE), (4, "a", b"")];
        let (pages, error) = consume(FeedStep::Changes, &puts, LargeStrings::Refused);
        assert_eq!(pages, ["2b:1048576 3a:0", "3b:1048576", "3c:1048576 4a:0"]);
        assert_eq!(error, None);
        let (pages, _) = consume(FeedStep::Snapshot, &puts[1..4], LargeStrings::Refused);
        assert_eq!(pages, ["3a:0 3b:1048576", "3c:1048576"]);
    }

    #[test]
    fn a_large_string_is_refused_after_the_earlier_changes_or_passes_as_stored() {
        let puts: [Put; 3] = [(2, "z", b""), (3, "b", LARGE), (4, "a", b"")];
        let (pages, error) = consume(FeedStep::Changes, &puts, LargeStrings::Refused);
        assert_eq!(pages, ["2z:0"]);
        assert!(error.unwrap().contains("string of 16777216 bytes"));
        assert_eq!(consume(FeedStep::Changes, &puts, LargeStrings::AsStored).0, ["2z:0 3b:17 4a:0"]);
    }
}
