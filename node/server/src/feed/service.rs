//! `Kv.Watch`: checks and admits a call.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use thermocline_kv::Store;
use thermocline_proto::watch::{self, Watch, WatchServer};
use thermocline_proto::{MAX_KEY_BYTES, v1};
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::plan::Plan;
use super::watcher::{Call, Watcher, resync};
use super::{Feed, token};
use crate::facade::Facade;
use crate::metrics::{Metered, WatchMetrics};
use crate::security::Caller;
use crate::security::keys::authorized;
use crate::service::kv::Counted;
use crate::service::limits;

const INTERVALS_MS: RangeInclusive<u32> = 10..=5000;
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
/// A node admits one watch for this much of its memory limit. A stalled one holds about an eighth of it.
const MEMORY_PER_WATCH: u64 = 8 << 20;

#[derive(Clone)]
pub(crate) struct WatchService {
    pub(super) feed: Feed,
    pub(super) store: Arc<Store>,
    pub(super) metrics: WatchMetrics,
    max_watches: usize,
    permits: Arc<Semaphore>,
    /// As many again for the caches of edges, so that applications cannot starve them.
    edge_permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl WatchService {
    pub(crate) fn new(feed: Feed, store: Arc<Store>, facade: &Facade, stop: CancellationToken) -> Self {
        let max_watches = (facade.load.borrow().memory_limit_bytes / MEMORY_PER_WATCH).clamp(32, 4096) as usize;
        let metrics = facade.metrics.resources.watch.clone();
        metrics.observe(&feed.cluster.journal);
        let permits = || Arc::new(Semaphore::new(max_watches));
        Self { feed, store, metrics, max_watches, permits: permits(), edge_permits: permits(), stop }
    }

    /// Adds the method beside the others of `Kv`. A request has the time `arrival` to arrive.
    pub(crate) fn add_to(self, routes: Routes, facade: &Facade, arrival: Duration) -> Routes {
        let service = Counted::new(WatchServer::new(self), facade.requests.clone(), arrival);
        let service = Routes::new(Metered::new(service, Arc::clone(&facade.metrics))).into_axum_router();
        routes.into_axum_router().route_service(watch::PATH, service.into_service()).into()
    }

    fn cursor(&self, request: &v1::WatchRequest) -> Result<Cursor, Status> {
        // One byte more, for the bound right after a longest key.
        limits::at_most("start", "bytes", request.start.len(), MAX_KEY_BYTES + 1)?;
        limits::at_most("end", "bytes", request.end.len(), MAX_KEY_BYTES + 1)?;
        let span = Span::new(&request.start, &request.end)
            .ok_or_else(|| Status::invalid_argument("the range is empty, or starts at a reserved key"))?;
        if request.resume_token.is_empty() {
            return Ok(Cursor::new(span, UNSYNCED));
        }
        let cursor = token::decode(&self.feed.cluster.id, &request.resume_token, &span)?;
        cursor.unsynced().filter(|_| !request.snapshot).map_or(Ok(cursor), |missing| Err(resync(&missing)))
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = BoxStream<'static, Result<v1::WatchResponse, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let is_edge =
            request.metadata().contains_key(thermocline_edge::FEED_METADATA) && Caller::may_act_as_edge(&request);
        let permits = if is_edge { &self.edge_permits } else { &self.permits };
        let (received, request) = (Instant::now(), authorized(request)?.into_inner());
        let (interval, from_now) = (interval(&request)?, request.resume_token.is_empty() && !request.snapshot);
        let plan = Plan::new(self.cursor(&request)?, from_now, interval, request.keys_only);
        let permit = Arc::clone(permits).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!("the node is serving its limit of {} watches", self.max_watches))
        })?;
        // An edge may have cached a marker or a mapped key.
        let wants_markers = is_edge || thermocline_proto::device_marker::is_marker_range(&request.start, &request.end);
        let call = Call {
            received,
            interval,
            wants_snapshots: request.snapshot,
            wants_markers,
            wants_mapped_keys: is_edge,
            _permit: permit,
        };
        let state = (Watcher::new(self.clone(), call, plan), self.stop.clone());
        let responses = stream::try_unfold(state, |(mut watcher, stop)| async move {
            let next = stop.run_until_cancelled(watcher.next()).await;
            let response =
                next.ok_or_else(|| Status::unavailable("the node is shutting down; resume on another node"))??;
            Ok(Some((response, (watcher, stop))))
        });
        Ok(Response::new(responses.boxed()))
    }
}

fn interval(request: &v1::WatchRequest) -> Result<Duration, Status> {
    match request.progress_interval_ms {
        0 => Ok(DEFAULT_INTERVAL),
        millis if INTERVALS_MS.contains(&millis) => Ok(Duration::from_millis(millis.into())),
        millis => Err(Status::invalid_argument(format!(
            "progress_interval_ms is {millis}; it must be 0, or {} to {}",
            INTERVALS_MS.start(),
            INTERVALS_MS.end()
        ))),
    }
}
