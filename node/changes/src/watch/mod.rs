//! Checks and admits watches. `plan` decides the polls of one, `watcher` makes them, `response` converts their pages, and `token`
//! encodes the cursor.

mod plan;
mod response;
mod token;
mod watcher;

use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use prometheus::{IntCounter, IntGauge};
use thermocline_kv::{ErrorKind, Result, limits};
use thermocline_proto::{MAX_KEY_BYTES, v1};
use thermocline_shard::feed::{Cursor, Journal, UNSYNCED};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::watcher::{Watcher, resync};
use crate::feed::{Feed, requested_span};

const INTERVALS_MS: RangeInclusive<u32> = 10..=5000;
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
/// A node admits one watch for this much of its memory limit. A stalled one holds about an eighth of it.
const MEMORY_PER_WATCH: u64 = 8 << 20;

type Responses = BoxStream<'static, Result<v1::WatchResponse>>;

#[derive(Debug, Clone)]
pub struct WatchMetrics {
    pub streams: IntGauge,
    pub events: IntCounter,
    pub resyncs: IntCounter,
    /// Its size is read at each scrape.
    pub journal: Arc<OnceLock<Weak<Journal>>>,
}

#[derive(Clone)]
pub struct Watches {
    feed: Feed,
    metrics: WatchMetrics,
    max_watches: usize,
    permits: Arc<Semaphore>,
    /// As many again for the caches of edges, so that applications cannot starve them.
    edge_permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Watches {
    pub fn new(feed: Feed, metrics: WatchMetrics, memory_limit: u64, stop: CancellationToken) -> Self {
        let max_watches = (memory_limit / MEMORY_PER_WATCH).clamp(32, 4096) as usize;
        metrics.journal.get_or_init(|| Arc::downgrade(&feed.cluster.journal));
        let permits = || Arc::new(Semaphore::new(max_watches));
        Self { feed, metrics, max_watches, permits: permits(), edge_permits: permits(), stop }
    }

    fn cursor(&self, request: &v1::WatchRequest) -> Result<Cursor> {
        // One byte more, for the bound right after a longest key.
        limits::at_most("start", "bytes", request.start.len(), MAX_KEY_BYTES + 1)?;
        limits::at_most("end", "bytes", request.end.len(), MAX_KEY_BYTES + 1)?;
        let span = requested_span(&request.start, &request.end)?;
        if request.resume_token.is_empty() {
            return Ok(Cursor::new(span, UNSYNCED));
        }
        let cursor = token::decode(&self.feed.cluster.id, &request.resume_token, &span)?;
        cursor.unsynced().filter(|_| !request.snapshot).map_or(Ok(cursor), |missing| Err(resync(&missing)))
    }

    pub fn start(&self, request: v1::WatchRequest, is_edge: bool) -> Result<Responses> {
        let state = (Watcher::admit(self.clone(), request, is_edge)?, self.stop.clone());
        let responses = stream::try_unfold(state, |(mut watcher, stop)| async move {
            let next = stop.run_until_cancelled(watcher.next()).await;
            let response =
                next.ok_or_else(|| ErrorKind::Unavailable.error("the node is shutting down; resume on another node"))??;
            Ok(Some((response, (watcher, stop))))
        });
        Ok(responses.boxed())
    }
}

fn interval(request: &v1::WatchRequest) -> Result<Duration> {
    match request.progress_interval_ms {
        0 => Ok(DEFAULT_INTERVAL),
        millis if INTERVALS_MS.contains(&millis) => Ok(Duration::from_millis(millis.into())),
        millis => Err(ErrorKind::Invalid.error(format!(
            "progress_interval_ms is {millis}; it must be 0, or {} to {}",
            INTERVALS_MS.start(),
            INTERVALS_MS.end()
        ))),
    }
}
