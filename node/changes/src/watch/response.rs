//! Turns the feed's changes into the events that clients see.

use bytes::Bytes;
use thermocline_kv::visibility::Stub;
use thermocline_kv::{Result, Store};
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_proto::v1::{self, RecordType, WatchEventKind};
use thermocline_shard::feed::change_bytes;

use crate::feed::{PAGE_BYTES, Polled};

/// `None` for the put of a collection's element. A delete has no record type, and a client's key may look like an element's.
pub(super) fn event_of(change: FeedChange) -> Option<v1::WatchEvent> {
    let kind = change.kind();
    let FeedChange { key, value, version, expires_at_ms, record_type, .. } = change;
    let (kind, value, end) = match kind {
        FeedChangeKind::Put if record_type == i32::from(RecordType::Element) => return None,
        FeedChangeKind::Put => (WatchEventKind::Put, value, Bytes::new()),
        FeedChangeKind::Delete => (WatchEventKind::Delete, Bytes::new(), Bytes::new()),
        FeedChangeKind::DeleteRange => (WatchEventKind::DeleteRange, Bytes::new(), value),
    };
    let collection = record_type == i32::from(RecordType::Collection);
    Some(v1::WatchEvent { kind: kind.into(), key, value, version, expires_at_ms, collection, end })
}

/// Fetches the archived values of a snapshot page, and ends the page where it becomes too large.
pub(super) async fn fill_snapshot(store: &Store, page: &mut Polled) -> Result<()> {
    let mut bytes = 0;
    for index in 0..page.changes.len() {
        if page.changes[index].is_stub() {
            store.archived().fill_some(page.changes[index..].iter_mut().collect(), false).await?;
        }
        let FeedChange { key, value, .. } = &page.changes[index];
        bytes += change_bytes(key, value);
        if index > 0 && bytes > 2 * PAGE_BYTES {
            page.cursor = page.cursor.slice(&page.cursor.span().until(&Bytes::copy_from_slice(key)));
            page.changes.truncate(index);
            break;
        }
    }
    Ok(())
}
