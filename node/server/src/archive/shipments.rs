//! Turns a page of the feed into shipments. Pure.

use bytes::Bytes;
use thermocline_authority_client::{Change, ChangeKind, Shipment};
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};

/// One shipment for each range that moves from one `confirmed` position to one `reached` position.
pub(super) fn shipments(confirmed: &Cursor, reached: &Cursor, changes: &[FeedChange], replace: bool) -> Vec<Shipment> {
    let mut shipments = Vec::new();
    for (span, through) in reached.parts().filter(|(_, position)| *position != UNSYNCED) {
        for (span, after) in confirmed.slice(&span).parts().filter(|(_, after)| *after != through) {
            let changes = changes.iter().filter_map(|change| within(change, &span)).collect();
            shipments.push(Shipment { start: span.start, end: span.end, after, through, replace, changes });
        }
    }
    shipments
}

fn within(change: &FeedChange, span: &Span) -> Option<Change> {
    let FeedChange { key, value, version, expires_at_ms, record_type, .. } = change.clone();
    let (kind, key, value, end) = match change.kind() {
        FeedChangeKind::DeleteRange => {
            let Span { start, end } = Span { start: key, end: value }.intersection(span)?;
            (ChangeKind::DeleteRange, start, Bytes::new(), end)
        }
        _ if !span.contains(&key) => return None,
        FeedChangeKind::Put => (ChangeKind::Put, key, value, Bytes::new()),
        FeedChangeKind::Delete => (ChangeKind::Delete, key, value, Bytes::new()),
    };
    Some(Change { kind: kind.into(), key, version, value, expires_at_ms, r#type: record_type, end })
}

#[cfg(test)]
mod tests {
    use super::*;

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
