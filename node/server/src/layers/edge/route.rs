//! `Kv.Route` of an edge: one virtual shard, at the address that the client dialled.
//!
//! A routing client then stays with the edge or its load balancer, and retries writes as it does in a replicated cluster.

use thermocline_proto::v1;
use tonic::codegen::http::{self, uri::Authority};
use tonic::{Request, Status};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const PATH: &str = "/thermocline.v1.Kv/Route";
const VIRTUAL_SHARD: u64 = u32::MAX as u64;

/// Keeps the authority of the URI, which tonic does not pass to handlers.
pub(super) fn with_authority<B>(mut request: http::Request<B>) -> http::Request<B> {
    if let Some(authority) = request.uri().authority().cloned() {
        request.extensions_mut().insert(authority);
    }
    request
}

pub(super) fn respond(request: &Request<v1::RouteRequest>) -> Result<v1::RouteResponse, Status> {
    let authority = request.extensions().get::<Authority>();
    let kv = authority.ok_or_else(|| Status::invalid_argument("the request has no :authority header"))?.to_string();
    // Clients remember failures by node id, so each address needs its own.
    let node = (xxh3_64(kv.as_bytes()) >> 32) + 1;
    let replicas = vec![v1::ReplicaRoute { node, kv, replica: node, ..v1::ReplicaRoute::default() }];
    let shard = v1::ShardRoute { shard: VIRTUAL_SHARD, epoch: 1, replicas, leader: node, ..v1::ShardRoute::default() };
    Ok(v1::RouteResponse { shards: vec![shard] })
}
