//! Turns the feed's changes into the events that clients see.

use bytes::Bytes;
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_proto::v1::{self, RecordType, WatchEventKind};
use thermocline_shard::feed::change_bytes;
use tonic::Status;

use super::{PAGE_BYTES, Polled};
use crate::store::Store;

/// `None` for an element of a collection.
pub(super) fn event_of(change: FeedChange) -> Option<v1::WatchEvent> {
    let kind = change.kind();
    let FeedChange { key, value, version, expires_at_ms, record_type, .. } = change;
    let (kind, value, end) = match kind {
        FeedChangeKind::Put if record_type == i32::from(RecordType::Element) => return None,
        FeedChangeKind::Delete if thermocline_structures::head_of(&key).is_some() => return None,
        FeedChangeKind::Put => (WatchEventKind::Put, value, Bytes::new()),
        FeedChangeKind::Delete => (WatchEventKind::Delete, Bytes::new(), Bytes::new()),
        FeedChangeKind::DeleteRange => (WatchEventKind::DeleteRange, Bytes::new(), value),
    };
    let collection = record_type == i32::from(RecordType::Collection);
    Some(v1::WatchEvent { kind: kind.into(), key, value, version, expires_at_ms, collection, end })
}

/// Fetches the archived values of a snapshot page, and ends the page where it becomes too large.
pub(super) async fn fill_snapshot(store: &Store, page: &mut Polled) -> Result<(), Status> {
    let (mut filled, mut bytes) = (0, 0);
    while filled < page.changes.len() {
        // A stub does not have its value's size, so the groups start small.
        let end = (2 * filled + 1).min(page.changes.len());
        fetch(store, &mut page.changes[filled..end]).await?;
        for index in filled..end {
            let FeedChange { key, value, .. } = &page.changes[index];
            bytes += change_bytes(key, value);
            if index > 0 && bytes > 2 * PAGE_BYTES {
                page.cursor = page.cursor.slice(&page.cursor.span().until(&Bytes::copy_from_slice(key)));
                page.changes.truncate(index);
                return Ok(());
            }
        }
        filled = end;
    }
    Ok(())
}

async fn fetch(store: &Store, records: &mut [FeedChange]) -> Result<(), Status> {
    let stubs: Vec<_> =
        records.iter_mut().filter(|record| record.record_type == i32::from(RecordType::Archived)).collect();
    if stubs.is_empty() {
        return Ok(());
    }
    let wanted = stubs
        .iter()
        .map(|stub| v1::Record { key: stub.key.clone(), value: Bytes::new(), version: stub.version })
        .collect();
    let fetched = store.archived().fetch(wanted, false).await?;
    stubs.into_iter().zip(fetched).for_each(|(stub, fetched)| stub.value = fetched.value);
    Ok(())
}
