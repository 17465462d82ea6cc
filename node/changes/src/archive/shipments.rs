//! Turns a page of the feed into shipments. Pure.

use bytes::Bytes;
use thermocline_authority_client::{Change, ChangeKind, Shipment};
use thermocline_proto::MAX_KEY_BYTES;
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_proto::v1::RecordType;
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};

/// One shipment for each range that moves from one `confirmed` position to one `reached` position.
pub(super) fn shipments(confirmed: &Cursor, reached: &Cursor, changes: &[FeedChange], replace: bool) -> Vec<Shipment> {
    let mut shipments = Vec::new();
    for (span, through) in reached.parts().filter(|(_, position)| *position != UNSYNCED) {
        for (span, after) in confirmed.slice(&span).parts().filter(|(_, after)| *after != through) {
            let gap = (replace && after != UNSYNCED).then(|| gap_record(&span, after, through));
            let mut changes: Vec<_> = changes.iter().filter_map(|change| within(change, &span)).chain(gap).collect();
            if replace {
                let lost: Vec<_> = changes.iter().filter_map(|change| loss_record(change, after)).collect();
                changes.extend(lost);
            }
            shipments.push(Shipment { start: span.start, end: span.end, after, through, replace, changes });
        }
    }
    shipments
}

/// Records that a resync skips the changes after a position. It repeats the range delete that a replacing shipment implies, so
/// validators of every release store the same rows for it, and their state hashes agree during an upgrade.
fn gap_record(span: &Span, after: u64, through: u64) -> Change {
    let (kind, Span { start, end }) = (ChangeKind::DeleteRange.into(), span.clone());
    Change { kind, key: start, end, version: through, expires_at_ms: after, ..Change::default() }
}

/// A stub above the cell's position was archived in a cell that is lost. Without this record, the key's previous version would pass
/// for the current one. A cell that does have the version ignores it.
fn loss_record(change: &Change, after: u64) -> Option<Change> {
    (change.r#type() == RecordType::Archived && change.version > after).then(|| Change {
        kind: ChangeKind::Delete.into(),
        value: Bytes::new(),
        ..change.clone()
    })
}

fn within(change: &FeedChange, span: &Span) -> Option<Change> {
    let FeedChange { key, value, version, expires_at_ms, record_type, .. } = change.clone();
    let (kind, key, value, end) = match change.kind() {
        FeedChangeKind::DeleteRange => {
            let Span { start, end } = Span { start: shortened(key), end: shortened(value) }.intersection(span)?;
            (ChangeKind::DeleteRange, start, Bytes::new(), end)
        }
        _ if !span.contains(&key) => return None,
        FeedChangeKind::Put => (ChangeKind::Put, key, value, Bytes::new()),
        FeedChangeKind::Delete => (ChangeKind::Delete, key, value, Bytes::new()),
    };
    Some(Change { kind: kind.into(), key, version, value, expires_at_ms, r#type: record_type, end })
}

/// A bound that the archive accepts, with the same keys on each side. The bounds around a collection's elements can be longer.
fn shortened(bound: Bytes) -> Bytes {
    if bound.len() > MAX_KEY_BYTES { [&bound[..MAX_KEY_BYTES], &[0]].concat().into() } else { bound }
}

#[cfg(test)]
mod tests {
    use thermocline_authority_client::validation::check_shipment;
    use thermocline_structures::{elements_end, elements_start};

    use super::*;

    #[test]
    fn range_deletes_around_the_elements_of_a_long_key_are_valid_shipments() {
        let head = vec![b'k'; 4082];
        let delete = |key: Bytes, value: Bytes| FeedChange {
            kind: FeedChangeKind::DeleteRange.into(),
            key,
            value,
            ..FeedChange::default()
        };
        let (first, longest) = (Bytes::from([&head[..], &[0]].concat()), elements_start(&head).slice(..MAX_KEY_BYTES));
        let changes = [
            delete(first.clone(), elements_start(&head)),
            delete(elements_start(&head), elements_end(&head)),
            delete(elements_end(&head), "z".into()),
        ];

        let shipped = shipments(&Cursor::new(Span::ALL, 1), &Cursor::new(Span::ALL, 2), &changes, false);
        assert_eq!(check_shipment(&shipped[0]), Ok(()));
        let after_longest = Bytes::from([&longest[..], &[0]].concat());
        let ranges: Vec<_> = shipped[0].changes.iter().map(|one| one.key.clone()..one.end.clone()).collect();
        assert_eq!(ranges, [first..after_longest.clone(), after_longest.."z".into()]);
    }

    #[test]
    fn a_page_after_a_merge_is_shipped_from_each_former_position() {
        let span = |start: &[u8], end: &[u8]| Span::new(start, end).unwrap();
        let mut confirmed = Cursor::new(span(b"a", b"z"), 3);
        confirmed.set(&span(b"g", b"p"), 5);
        confirmed.set(&span(b"p", b"z"), 9);
        let change = |kind: FeedChangeKind, key: &'static str| FeedChange {
            kind: kind.into(),
            key: key.into(),
            value: "k".into(),
            ..FeedChange::default()
        };
        let changes = [change(FeedChangeKind::Put, "h"), change(FeedChangeKind::DeleteRange, "c")];

        let shipped = shipments(&confirmed, &Cursor::new(span(b"a", b"z"), 9), &changes, false);
        let [left, right] = &shipped[..] else { panic!("{shipped:?}") };
        let keys = |shipment: &Shipment| {
            shipment.changes.iter().map(|one| [&one.key[..], &one.end].concat()).collect::<Vec<_>>()
        };
        assert_eq!((left.after, left.through, keys(left)), (3, 9, vec![b"cg".to_vec()]));
        assert_eq!((right.after, right.through, keys(right)), (5, 9, vec![b"h".to_vec(), b"gk".to_vec()]));
    }
}
