//! `thermocline.v1.Recovery`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use thermocline_cluster::{Cluster, Fence, NodeEntry};
use thermocline_engine::{KeyRange, MAX_VERSION, chain};
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::{self, recovery_server::Recovery};
use thermocline_shard::{Epoch, NodeId, ReplicaId, ShardDescriptor, ShardId};
use tonic::{Request, Response, Status};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

type Answer<T = v1::RecoveryResponse> = Result<Response<T>, Status>;

pub struct RecoveryService(pub Arc<Cluster>);

impl RecoveryService {
    async fn probe(&self, entry: NodeEntry) -> v1::SurvivorPeer {
        let mut reachable = false;
        if let Ok(mut peer) = self.0.lines.peer(NodeId(entry.node)) {
            let greeting = peer.greet(wire::GreetRequest { from: None });
            reachable = matches!(tokio::time::timeout(PROBE_TIMEOUT, greeting).await, Ok(Ok(_)));
        }
        v1::SurvivorPeer { node: entry.node, name: entry.name, reachable }
    }

    fn fence(&self) -> Result<Fence, Status> {
        self.0.book.fence().ok_or_else(|| Status::failed_precondition("the lost nodes must be fenced first"))
    }
}

/// Runs a change to its end, even if the caller disconnects.
async fn complete<E>(change: impl Future<Output = Result<(), E>> + Send + 'static) -> Answer
where
    E: std::error::Error + Send + 'static,
{
    let outcome = tokio::spawn(change).await.map_err(|error| Status::internal(error.to_string()))?;
    outcome.map_err(|error| Status::failed_precondition(chain(&error)))?;
    Ok(Response::new(v1::RecoveryResponse {}))
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    async fn describe_survivor(&self, _: Request<v1::DescribeSurvivorRequest>) -> Answer<v1::Survivor> {
        let Cluster { id, book, host, .. } = &*self.0;
        let mut others = book.nodes();
        others.retain(|entry| entry.node != book.me().0);
        let peers = join_all(others.into_iter().map(|entry| self.probe(entry))).await;
        let replicas = host.surviving_replicas().await.map_err(|error| Status::internal(chain(&error)))?;
        Ok(Response::new(v1::Survivor {
            node: book.me().0,
            name: book.node(book.me()).map(|entry| entry.name).unwrap_or_default(),
            cluster_id: id.clone(),
            peers,
            replicas,
            fence: book.fence().as_ref().map(Fence::message),
        }))
    }

    async fn fence_nodes(&self, request: Request<v1::RecoveryFence>) -> Answer {
        let (fence, book) = (request.into_inner(), &self.0.book);
        if fence.nodes.is_empty() || fence.nodes.contains(&book.me().0) {
            return Err(Status::invalid_argument("a fence must name nodes, and not the one that receives it"));
        }
        if !(1..=u64::from(u32::MAX)).contains(&fence.id_floor) || fence.version_floor > MAX_VERSION / 4 * 3 {
            return Err(Status::invalid_argument("the fence's id floor or version floor is out of range"));
        }
        let lost: Vec<NodeEntry> = fence.nodes.iter().filter_map(|node| book.node(NodeId(*node))).collect();
        let lost = join_all(lost.into_iter().map(|entry| self.probe(entry))).await;
        if let Some(peer) = lost.iter().find(|peer| peer.reachable) {
            return Err(Status::failed_precondition(format!("{} is running, so it is not lost", peer.name)));
        }
        book.extend_fence(&fence);
        book.keep().map_err(|error| Status::internal(chain(&error)))?;
        Ok(Response::new(v1::RecoveryResponse {}))
    }

    async fn force_quorum(&self, request: Request<v1::ForceQuorumRequest>) -> Answer {
        let v1::ForceQuorumRequest { replica, limit } = request.into_inner();
        let (Fence { id_floor, version_floor, .. }, host) = (self.fence()?, Arc::clone(&self.0.host));
        let resident = host.resident(ReplicaId(replica));
        if resident.and_then(|resident| resident.descriptor()).is_some_and(|known| known.epoch.0 >= id_floor) {
            return Ok(Response::new(v1::RecoveryResponse {}));
        }
        tracing::warn!(replica, "forcing a quorum of one replica");
        let recovery = wire::ShardRecovery { epoch: id_floor, version_floor, limit, at_millis: host.now_millis() };
        complete(Box::pin(async move { host.force_quorum(ReplicaId(replica), recovery).await })).await
    }

    async fn discard_replica(&self, request: Request<v1::DiscardReplicaRequest>) -> Answer {
        let replica = ReplicaId(request.into_inner().replica);
        let (fence, host) = (self.fence()?, Arc::clone(&self.0.host));
        let descriptor = host.resident(replica).and_then(|resident| resident.descriptor());
        if descriptor.is_some_and(|known| known.epoch.0 >= fence.id_floor) {
            return Err(Status::failed_precondition(format!("{replica} belongs to a recovered shard")));
        }
        complete(Box::pin(async move { host.remove(replica).await })).await
    }

    async fn recreate_shard(&self, request: Request<v1::RecreateShardRequest>) -> Answer {
        let v1::RecreateShardRequest { id, start, end } = request.into_inner();
        let (fence, host) = (self.fence()?, Arc::clone(&self.0.host));
        if !fence.reserved_ids().contains(&id) {
            return Err(Status::invalid_argument(format!("id {id} is not reserved by the latest fence")));
        }
        let is_meta = start == FIRST_OWN_KEY && end.is_empty();
        let is_valid = is_meta || (!end.is_empty() && &end[..] <= FIRST_OWN_KEY);
        let Some(range) = KeyRange::new(start, end).filter(|_| is_valid) else {
            return Err(Status::invalid_argument("the range must be that of the meta shard, or one of user keys"));
        };
        let shard = if is_meta { ShardId::META } else { ShardId(id) };
        tracing::warn!(shard = shard.0, "recreating a shard for keys without a surviving replica");
        let descriptor =
            ShardDescriptor { shard, range, epoch: Epoch(fence.id_floor), version_base: fence.version_floor };
        complete(Box::pin(async move { host.begin(ReplicaId(id), descriptor).await })).await
    }
}
