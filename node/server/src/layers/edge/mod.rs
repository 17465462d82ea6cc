//! An edge as a [`Layer`]: the gRPC services over [`thermocline_edge::Edge`].
//!
//! The edge calls the Active layer with access to all keys. Every handler therefore checks its caller's permissions first, and passes
//! on neither metadata nor the privileged fields of a request header.

mod admin;
mod forward;
mod kv;
mod records;
mod redis;
mod route;
mod transfer;

use std::sync::Arc;

use prometheus::proto::MetricFamily;
use thermocline_edge::{Edge, Upstream};
use thermocline_engine::{Clock, SystemClock};
use thermocline_node_config::MemoryBudget;
use thermocline_proto::v1;
use thermocline_proto::v1::edge_server::EdgeServer;
use thermocline_proto::v1::kv_server::KvServer;
use thermocline_proto::v1::records_server::RecordsServer;
use thermocline_proto::v1::transfer_server::TransferServer;
use thermocline_proto::watch::{self, WatchServer};
use thermocline_redis::Proxy;
use thermocline_security::MemberRole;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tower::ServiceExt;
use xxhash_rust::xxh3::xxh3_64;

use super::{Context, Layer, LayerError};
use crate::admission::{AdmissionPool, Limits};
use crate::config::{ByteSize, EdgeSettings};
use crate::health::NodeHealth;
use crate::metrics::snapshot::Families;
use crate::metrics::{Metered, NodeMetrics, edge as table};
use crate::service::kv::Counted;
use crate::service::limits::ARRIVAL;
use crate::service::limits::MAX_MESSAGE_BYTES;

/// All services of an edge. Cheap to clone.
#[derive(Clone)]
struct EdgeService {
    edge: Arc<Edge>,
    region: Arc<str>,
    batch_get_limit: Option<ByteSize>,
    redis_staleness_ms: u64,
    /// The limit on large Redis replies from the cache.
    redis_reply_bytes: usize,
    metrics: Arc<NodeMetrics>,
    requests: AdmissionPool,
    /// Counts the memory of relayed scans, watches and Redis connections.
    streams: AdmissionPool,
    draining: CancellationToken,
}

pub(super) fn open(context: &Context, settings: &EdgeSettings) -> Result<Arc<dyn Layer>, LayerError> {
    let first = xxh3_64(context.configuration.settings.node.as_bytes()) as usize;
    let upstream = Upstream::new(&settings.upstream, first, context.dialer.expecting(&[MemberRole::Active]))?;
    let (cache_bytes, stream_bytes) = divide(&context.budget, settings.cache_size);
    let clock = SystemClock::default();
    Ok(Arc::new(EdgeService {
        edge: Arc::new(Edge::new(upstream, cache_bytes.try_into()?, Box::new(move || clock.monotonic()))),
        region: settings.region.as_str().into(),
        batch_get_limit: context.configuration.protocols.batch_get_limit,
        redis_staleness_ms: u64::try_from(settings.redis_max_staleness.as_millis()).unwrap_or(u64::MAX),
        redis_reply_bytes: (context.budget.responses / 2).try_into()?,
        metrics: Arc::clone(&context.metrics),
        requests: context.requests.clone(),
        streams: AdmissionPool::new(Limits { running: 0, waiting: 0, bytes: stream_bytes.try_into()? }),
        draining: context.draining.clone(),
    }))
}

/// The bytes of the cache and of streams. They share what an Active node gives to its engine and scans.
fn divide(budget: &MemoryBudget, cache_size: Option<ByteSize>) -> (u64, u64) {
    let available = budget.engine / 4 * 3;
    let requested = cache_size.map_or(available, ByteSize::bytes);
    if requested > available {
        tracing::warn!(
            requested,
            available,
            "edge.cacheSize does not fit into the memory limit; using a smaller cache"
        );
    }
    (requested.min(available), budget.engine / 4 + budget.scans)
}

impl EdgeService {
    fn counted<S>(&self, service: S) -> Metered<Counted<S>> {
        Metered::new(Counted::new(service, self.requests.clone(), ARRIVAL), Arc::clone(&self.metrics))
    }
}

#[tonic::async_trait]
impl Layer for EdgeService {
    fn client_routes(&self, routes: Routes) -> Routes {
        let kv = self.counted(KvServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES));
        let records = self.counted(RecordsServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES));
        let transfer = self.counted(TransferServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES));
        let router = routes.add_service(kv.clone()).add_service(records).add_service(transfer).into_axum_router();
        router
            .route_service(watch::PATH, self.counted(WatchServer::new(self.clone())).map_request(into_tonic))
            .route_service(route::PATH, kv.map_request(|request| route::with_authority(into_tonic(request))))
            .into()
    }

    fn admin_routes(&self, routes: Routes) -> Routes {
        routes.add_service(EdgeServer::new(self.clone()).max_decoding_message_size(admin::MAX_REQUEST_BYTES))
    }

    fn redis(&self) -> Option<Proxy> {
        Some(Proxy::new(Arc::new(self.clone()), Arc::new(self.clone()), self.redis_reply_bytes))
    }

    /// An edge stays ready when it is cut off, because it still serves the reads whose bound allows it.
    fn health(&self) -> NodeHealth {
        match self.edge.statistics().staleness_ms {
            Some(_) => NodeHealth::Serving,
            None => NodeHealth::NotServing { reason: "waiting for the change feed of the Active layer".to_owned() },
        }
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let (mut out, now) = (Families::default(), self.edge.statistics());
        for (result, keys) in
            [("hit", now.hits), ("miss", now.misses), ("bypass", now.bypassed), ("refused", now.refused)]
        {
            out.set(&table::READS, &[result], keys as f64);
        }
        for (definition, value) in [
            (table::CACHE_BYTES, now.bytes),
            (table::CACHE_CAPACITY, now.capacity),
            (table::CACHE_KEYS, now.keys),
            (table::EVICTIONS, now.evictions),
            (table::FEED_CHANGES, now.changes),
            (table::RESYNCS, now.resyncs),
            (table::PRELOADED, now.preloaded),
        ] {
            out.set(&definition, &[], value as f64);
        }
        if let Some(millis) = now.staleness_ms {
            out.set(&table::STALENESS, &[], millis as f64 / 1000.0);
        }
        out.families
    }

    fn describe(&self, status: &mut v1::NodeStatus) {
        let now = self.edge.statistics();
        status.row_cache = Some(v1::CacheStatus {
            hits: now.hits,
            misses: now.misses,
            used_bytes: now.bytes,
            capacity_bytes: now.capacity,
        });
    }

    async fn run(&self, stop: CancellationToken) -> Result<(), LayerError> {
        stop.run_until_cancelled(self.edge.follow()).await;
        Ok(())
    }
}

fn into_tonic(request: axum::extract::Request) -> axum::extract::Request<tonic::body::Body> {
    request.map(tonic::body::Body::new)
}
