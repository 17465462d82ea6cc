//! The change feed of all keys, for client-side caching.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_changes::Watches;
use thermocline_kv::KvError;
use thermocline_proto::v1::{WatchEvent, WatchEventKind, WatchRequest, WatchResponse};
use thermocline_proto::{FIRST_OWN_KEY, device_marker};
use thermocline_redis::{Change, ChangeBatch, Changes, Failure};

const PROGRESS_INTERVAL_MS: u32 = 250;

/// Like the watch of an edge, it has the keys of all databases, and applications' watches cannot take its place.
pub(super) fn open(watches: &Watches) -> Changes {
    let request = WatchRequest { keys_only: true, progress_interval_ms: PROGRESS_INTERVAL_MS, ..Default::default() };
    let responses = stream::iter([watches.start(request, true)]).try_flatten();
    let failure = |error: KvError| {
        tracing::debug!(%error, "the change feed is interrupted; flushing the clients' caches");
        Failure::Unavailable(error.to_string())
    };
    responses.map_ok(batch_of).map_err(failure).boxed()
}

fn batch_of(response: WatchResponse) -> ChangeBatch {
    let changes = response.events.into_iter().filter_map(change_of).collect();
    ChangeBatch { changes, complete_through: response.complete_through_ms.map(Duration::from_millis) }
}

fn change_of(event: WatchEvent) -> Option<Change> {
    let (kind, WatchEvent { key, end, version, .. }) = (event.kind(), event);
    let all_keys_end = Bytes::from_static(FIRST_OWN_KEY);
    match kind {
        WatchEventKind::Put | WatchEventKind::Delete if device_marker::is_marker(&key) => None,
        WatchEventKind::Put => Some(Change::Put { key, version }),
        WatchEventKind::Delete => Some(Change::Delete { key, version }),
        WatchEventKind::DeleteRange => {
            Some(Change::DeleteRange { start: key, end: if end.is_empty() { all_keys_end } else { end }, version })
        }
        WatchEventKind::Unspecified => {
            Some(Change::DeleteRange { start: Bytes::new(), end: all_keys_end, version: u64::MAX })
        }
    }
}
