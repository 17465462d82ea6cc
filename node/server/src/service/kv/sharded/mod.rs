//! The data plane of a node in a replicated cluster.
//!
//! A *routed* request names its shard, or comes from another node. It gets one attempt: on the local replica, or forwarded over one
//! hop. Its sender handles refusals. An *unrouted* request comes from a client that knows nothing of shards, so this node routes it:
//! [`attempts`] follows leader changes and moves, and [`batch_get`] and [`scan`] split it at shard boundaries.

mod attempts;
mod attributes;
mod batch_get;
mod calls;
mod export;
mod forward;
mod get_many;
mod misrouted;
mod peers;
mod read;
mod scan;
mod sickness;
mod streams;
mod unreadable;
mod write;
mod write_many;

use std::sync::Arc;

use calls::Exchanges;
pub(crate) use calls::{ShardCallsService, status_of};
pub use get_many::ReadsService;
pub use misrouted::with_routes;
use peers::Peers;
use streams::ScanConnections;
use thermocline_engine::{Engine, KeyRange};
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::Resident;
use thermocline_shard::session::{ClientId, RequestId};
use thermocline_shard::{Epoch, ShardId};
use tonic::Status;
pub use write_many::Outcomes;

use super::visibility::Archive;
use super::{DataPlane, message_size};
use crate::cluster::Cluster;
use crate::owned_range::printable;
use crate::service::{Rejection, limits};
use crate::telemetry::chain;

/// What the calls share.
pub struct ShardPlane {
    pub(super) cluster: Arc<Cluster>,
    /// The engine and its admission; the node owns no range of its own.
    pub(super) local: Arc<DataPlane>,
    pub(crate) archive: Archive,
    peers: Peers,
    exchanges: Exchanges,
    scan_connections: ScanConnections,
    /// The memory at which the system kills the process.
    enforced_memory: u64,
}

/// What a request says of itself.
#[derive(Debug, Clone, Default)]
pub(super) struct Routed {
    header: v1::RequestHeader,
    /// The shard it was routed to, where it says so.
    shard: Option<(ShardId, Epoch)>,
    request: Option<RequestId>,
}

/// Where a request belongs.
pub(super) enum Place {
    /// To a replica here, which may lead.
    Here(Arc<Resident<Engine>>, Epoch),
    /// To another node; which one has to be found out.
    Elsewhere,
}

impl Routed {
    pub(super) fn parse(header: Option<v1::RequestHeader>) -> Result<Self, Rejection> {
        let header = header.unwrap_or_default();
        let request = match &header.request_id {
            None => None,
            Some(id) => {
                let client: [u8; 16] =
                    id.client.as_ref().try_into().map_err(|_| Rejection::RequestId { actual: id.client.len() })?;
                Some(RequestId { client: ClientId(client), sequence: id.sequence, retry: header.retry })
            }
        };
        // Shard 0 is the meta group, which nobody names: its keys are found like any others.
        let shard = (header.shard != 0).then_some((ShardId(header.shard), Epoch(header.epoch)));
        Ok(Self { header, shard, request })
    }

    /// Whether the client leaves routing to this node.
    pub(super) const fn is_unrouted(&self) -> bool {
        self.shard.is_none() && !self.header.forwarded && !self.header.own_keys
    }

    /// The header for the node that the request is forwarded to.
    pub(super) fn forwarded_header(&self) -> v1::RequestHeader {
        v1::RequestHeader { forwarded: true, ..self.header.clone() }
    }

    /// A key that this request may name.
    pub(super) fn key(&self, field: &str, key: &[u8]) -> Result<(), Rejection> {
        limits::key(field, key)?;
        if key >= FIRST_OWN_KEY && !self.header.own_keys {
            return Err(Rejection::OwnKey { field: field.to_owned() });
        }
        Ok(())
    }
}

/// The id by which a shard deduplicates a request.
pub(crate) fn request_id(header: Option<v1::RequestHeader>) -> Result<Option<RequestId>, Rejection> {
    Ok(Routed::parse(header)?.request)
}

impl ShardPlane {
    /// The data plane over a node's replicas.
    pub fn new(cluster: Arc<Cluster>, local: Arc<DataPlane>) -> Self {
        Self {
            cluster,
            local,
            archive: Archive::default(),
            peers: Peers::default(),
            exchanges: Exchanges::default(),
            scan_connections: ScanConnections::default(),
            enforced_memory: crate::memory::enforced_limit(),
        }
    }

    /// Where a request for these keys belongs.
    pub(super) fn place(&self, routed: &Routed, keys: &KeyRange) -> Result<Place, Status> {
        let host = &self.cluster.host;
        // By the key first: by the number of the shard all replicas of the node are looked at.
        let owner = host.owner(keys.start());
        let found = match (routed.shard, owner) {
            (Some((shard, epoch)), Some(owner)) if owner.shard() != shard => {
                let found = host.of_shard(shard);
                if found.is_none() && owner.descriptor().is_some_and(|descriptor| descriptor.epoch > epoch) {
                    // It is a part of this one now.
                    return Err(self.changed(keys.start()));
                }
                found
            }
            (Some((shard, _)), None) => host.of_shard(shard),
            (_, owner) => owner,
        };
        let Some(resident) = found else { return Ok(Place::Elsewhere) };
        let view = resident.view();
        let Some(descriptor) = &view.descriptor else { return Ok(Place::Elsewhere) };
        if let Some((_, epoch)) = routed.shard {
            if epoch > descriptor.epoch {
                // This replica has not heard of it yet; the leader has.
                return Ok(Place::Elsewhere);
            }
            if epoch < descriptor.epoch {
                return Err(self.changed(keys.start()));
            }
        }
        if descriptor.range.covers(keys) {
            return Ok(Place::Here(resident, descriptor.epoch));
        }
        if !descriptor.range.contains(keys.start()) {
            return Err(self.changed(keys.start()));
        }
        let split = descriptor.range.end().unwrap_or_default().to_vec();
        Err(self.misrouted(Rejection::SpansShards { split }.into(), keys.start()))
    }

    /// The shard of a key is another one than the request was routed by.
    pub(super) fn changed(&self, key: &[u8]) -> Status {
        let message = format!("the shard of key {} has changed; refresh its route", printable(key));
        self.misrouted(Status::failed_precondition(message), key)
    }

    /// The shard of a key is about to become a part of its neighbour, or a transaction holds the key.
    pub(super) fn frozen(&self, key: &[u8]) -> Status {
        let message = format!(
            "the shard of key {} is being merged into its neighbour, or a transaction has locked the key; try again",
            printable(key)
        );
        self.misrouted(Status::unavailable(message), key)
    }

    /// With what this node knows of the shard of a key; says too that nothing was done.
    pub(super) fn misrouted(&self, status: Status, key: &[u8]) -> Status {
        with_routes(status, self.cluster.router.here(key).into_iter().collect())
    }

    /// Which shards own the keys from one on.
    pub(super) async fn route(&self, request: v1::RouteRequest) -> Result<v1::RouteResponse, Status> {
        let limit = match request.limit {
            0 => 64,
            limit => limit.min(1000) as usize,
        };
        limits::at_most("key", "bytes", request.key.len(), thermocline_proto::MAX_KEY_BYTES)?;
        let found = self.cluster.router.from(&request.key, limit).await;
        let mut shards = found.map_err(|error| Status::unavailable(chain(&error)))?;
        shards.truncate(message_size::fitting(&shards));
        Ok(v1::RouteResponse { shards })
    }
}
