//! The `Kv` service of a node in a replicated cluster: it checks requests, passes them to the request core, and encodes the results.

mod backend;
mod export;
mod get_many;
mod scan;
mod streams;
mod write;
mod write_many;

use std::sync::Arc;

pub use get_many::ReadsService;
use streams::ScanConnections;
use thermocline_cluster::{Cluster, LocalNode, PeerLinks};
use thermocline_kv::{Context, Replicas, Router, Store};
use thermocline_proto::{FIRST_OWN_KEY, ZONE_METADATA, v1};
use thermocline_shard::session::{ClientId, RequestId};
use tokio::time::Instant;
use tonic::metadata::BinaryMetadataValue;
use tonic::{Response, Status};
pub(crate) use write::update_of;
pub use write_many::Outcomes;

use super::{DataPlane, message_size};
use crate::prefetch::Chains;
use crate::service::{Rejection, limits};
use crate::telemetry::chain;

/// What the calls share.
pub struct ShardPlane {
    pub(super) cluster: Arc<Cluster>,
    /// The engine and its admission; the node owns no range of its own.
    pub(super) local: Arc<DataPlane>,
    pub(crate) store: Arc<Store>,
    pub(crate) chains: Chains,
    scan_connections: ScanConnections,
}

/// The id by which a shard deduplicates a request.
pub(crate) fn request_id(header: Option<&v1::RequestHeader>) -> Result<Option<RequestId>, Rejection> {
    let Some(v1::RequestHeader { request_id: Some(id), retry, .. }) = header else { return Ok(None) };
    let client = id.client.as_ref().try_into().map_err(|_| Rejection::RequestId { actual: id.client.len() })?;
    Ok(Some(RequestId { client: ClientId(client), sequence: id.sequence, retry: *retry }))
}

fn context_of(header: Option<v1::RequestHeader>, deadline: Option<Instant>) -> Result<Context, Rejection> {
    request_id(header.as_ref())?;
    Ok(Context::of_header(header.unwrap_or_default(), deadline))
}

/// Checks that a request may name a key.
fn check_key(context: &Context, field: &str, key: &[u8]) -> Result<(), Rejection> {
    limits::key(field, key)?;
    if key >= FIRST_OWN_KEY && !context.own_keys {
        return Err(Rejection::OwnKey { field: field.to_owned() });
    }
    Ok(())
}

impl ShardPlane {
    /// The data plane over a node's replicas.
    pub fn new(cluster: Arc<Cluster>, local: Arc<DataPlane>) -> Self {
        Self::with_chains(cluster, local, Chains::new(thermocline_system::enforced_limit(), 0))
    }

    pub(crate) fn with_chains(cluster: Arc<Cluster>, local: Arc<DataPlane>, chains: Chains) -> Self {
        let node = Arc::new(LocalNode::new(Arc::clone(&cluster), thermocline_system::enforced_limit()));
        let peers = Arc::new(PeerLinks::new(Arc::clone(&cluster)));
        let store = Arc::new(Store::new(node, Arc::<Cluster>::clone(&cluster), peers, local.reader()));
        Self { cluster, local, store, chains, scan_connections: ScanConnections::default() }
    }

    fn router(&self) -> &Router {
        self.store.dispatcher().router()
    }

    fn replicas(&self) -> &Replicas {
        self.store.dispatcher().replicas()
    }

    /// Which shards own the keys from one on.
    pub(super) async fn route(&self, request: v1::RouteRequest) -> Result<Response<v1::RouteResponse>, Status> {
        let limit = match request.limit {
            0 => 64,
            limit => limit.min(1000) as usize,
        };
        limits::at_most("key", "bytes", request.key.len(), thermocline_proto::MAX_KEY_BYTES)?;
        let found = self.cluster.router.from(&request.key, limit).await;
        let mut shards = found.map_err(|error| Status::unavailable(chain(&error)))?;
        shards.truncate(message_size::fitting(&shards));
        let mut response = Response::new(v1::RouteResponse { shards });
        response.metadata_mut().insert_bin(ZONE_METADATA, BinaryMetadataValue::from_bytes(&self.cluster.zone_bytes));
        Ok(response)
    }
}
