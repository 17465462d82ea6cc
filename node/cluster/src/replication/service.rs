//! `thermocline.replica.v1.Replicas`: what other nodes say to the replicas here.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Effort, Engine, EngineError, Health, KeyRange, chain};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::replicas_server::Replicas;
use thermocline_proto::{CLUSTER_METADATA, NODE_METADATA, UNDER_RESERVE};
use thermocline_shard::command::Freeze;
use thermocline_shard::host::{HostError, MergingError, Resident};
use thermocline_shard::machine::ExportedData;
use thermocline_shard::raft::message;
use thermocline_shard::{NodeId, ReplicaId, Role, ShardId};
use tokio::sync::OwnedMutexGuard;
use tonic::{Code, Request, Response, Status, Streaming};

use super::following::Following;
use super::{NodeHost, appending};
use crate::clock::TrustedClock;
use crate::membership::{Book, Feature, SENDER_METADATA, entry};
use crate::snapshots::arriving;

/// How long a hash is waited for before whoever asked asks again.
const HASH: Duration = Duration::from_secs(100);

/// The replicas of one node, as others reach them.
pub struct ReplicasService {
    host: Arc<NodeHost>,
    engine: Engine,
    book: Arc<Book>,
    clock: Option<Arc<TrustedClock>>,
    arriving: arriving::Directories,
    installed: arriving::Installed,
    following: Following,
}

type Answer<T> = Result<Response<T>, Status>;

impl ReplicasService {
    /// The service over a node's replicas.
    pub fn new(host: Arc<NodeHost>, engine: Engine, book: Arc<Book>) -> Self {
        let arriving = arriving::Directories { slowest: engine.arriving_directory(), fallback: host.arriving() };
        Self {
            following: Following::new(engine.clone(), host.node()),
            host,
            engine,
            book,
            clock: None,
            arriving,
            installed: arriving::Installed::default(),
        }
    }

    /// Reports the node's clock in greetings.
    #[doc(hidden)]
    pub fn with_clock(self, clock: Arc<TrustedClock>) -> Self {
        Self { clock: Some(clock), ..self }
    }

    /// A replica that is sent a snapshot, and what it was given last. Waits while something is being installed for it; nothing else is
    /// before the second one is dropped.
    async fn receiver(
        &self,
        replica: u64,
    ) -> Result<(Arc<Resident<Engine>>, OwnedMutexGuard<arriving::Given>), Status> {
        resident(&self.host, replica)?;
        let given = self.installed.of(replica, |other| self.host.resident(ReplicaId(other)).is_some());
        let given = given.lock_owned().await;
        // It may have gone, or have been started again, meanwhile.
        Ok((resident(&self.host, replica)?, given))
    }

    /// Refuses a snapshot that the disks would refuse: a replica's consensus stops where its storage does, until the node is started
    /// again. The sender asks again later.
    fn has_room(&self) -> Result<(), Status> {
        match self.engine.health() {
            Health::ReadOnly { device } => Err(Status::resource_exhausted(format!(
                "{device} {UNDER_RESERVE}; snapshots are refused until space is freed"
            ))),
            Health::Serving | Health::Damaged { .. } | Health::Failed { .. } => Ok(()),
        }
    }

    /// Does file work where it may wait for a device.
    async fn file_work<T: Send + 'static>(
        work: impl FnOnce() -> Result<T, arriving::ArrivalError> + Send + 'static,
    ) -> Result<T, Status> {
        let done = tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?;
        done.map_err(|error| not_arrived(&error))
    }
}

/// Refuses calls of another cluster, and those for another node: one that lost its disks comes back as a new node at the old
/// address, and a replica that went with the disks must never come back there, since what it promised is forgotten.
pub fn only_for(cluster: String, me: NodeId) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |request| {
        let said = |key| request.metadata().get(key).and_then(|value| value.to_str().ok());
        let theirs = said(CLUSTER_METADATA);
        if theirs != Some(cluster.as_str()) {
            let theirs = theirs.map_or_else(|| "no cluster".to_owned(), |theirs| format!("cluster {theirs}"));
            let why = format!("this node belongs to cluster {cluster}, but the caller belongs to {theirs}");
            return Err(Status::failed_precondition(why));
        }
        match said(NODE_METADATA) {
            Some(meant) if meant != me.0.to_string() => Err(Status::unavailable(format!(
                "the request is for node {meant}, but this address now belongs to {me}"
            ))),
            _ => Ok(request),
        }
    }
}

/// As [`only_for`], and also refuses the calls of fenced nodes.
pub fn only_members(
    cluster: String,
    book: Arc<Book>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    let mut only_ours = only_for(cluster, book.me());
    move |request| {
        let sender = request.metadata().get(SENDER_METADATA).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if sender.is_some_and(|sender| book.is_fenced(NodeId(sender))) {
            return Err(Status::unavailable("the cluster was recovered without the calling node"));
        }
        only_ours(request)
    }
}

/// Brings what has arrived to the tiers and checks it, before consensus has it: for the reason of [`ReplicasService::has_room`], and
/// because a replica cannot stop while it installs.
fn staged(engine: &Engine, folder: &Path, effort: Effort) -> Result<ExportedData, Status> {
    let staged = engine.stage(folder, effort).map_err(|error| match error {
        EngineError::OutOfSpace { .. } => Status::resource_exhausted(chain(&error)),
        EngineError::Invalid(_) | EngineError::VersionTooHigh { .. } => Status::failed_precondition(chain(&error)),
        // Not the snapshot's fault, as where the node stops.
        _ => Status::unavailable(chain(&error)),
    })?;
    Ok(ExportedData::Staged(Box::new(staged)))
}

pub(crate) fn resident(host: &NodeHost, replica: u64) -> Result<Arc<Resident<Engine>>, Status> {
    let found = host.resident(ReplicaId(replica));
    found.ok_or_else(|| Status::not_found(format!("replica {replica} is not on this node")))
}

fn not_arrived(error: &arriving::ArrivalError) -> Status {
    Status::failed_precondition(chain(error))
}

fn unreadable(error: std::io::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn refused(error: &HostError) -> Status {
    match error {
        HostError::Overlap { .. } | HostError::Removed { .. } | HostError::Failed { .. } => {
            Status::failed_precondition(chain(error))
        }
        // Not as if the node were away: what it was asked for is not done, and it is asked again.
        _ => Status::internal(chain(error)),
    }
}

fn not_merged(error: &MergingError) -> Status {
    match error {
        MergingError::Refused { .. } => Status::failed_precondition(chain(error)),
        _ => Status::internal(chain(error)),
    }
}

#[tonic::async_trait]
impl Replicas for ReplicasService {
    type AppendStream = appending::Answers;

    async fn append(&self, request: Request<Streaming<wire::Appends>>) -> Answer<Self::AppendStream> {
        Ok(Response::new(appending::answers(Arc::clone(&self.host), request.into_inner())))
    }

    async fn vote(&self, request: Request<wire::VoteRequest>) -> Answer<wire::VoteResponse> {
        let request = request.into_inner();
        let resident = resident(&self.host, request.to)?;
        let (request, pre) = message::known_vote_request(&request).map_err(unreadable)?;
        let answer = resident.replica().on_vote(request, pre).await.map_err(stopped)?;
        Ok(Response::new(wire::VoteResponse { restores: self.book.restores(), ..message::vote_response(&answer) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Answer<wire::TransferLeaderResponse> {
        let request = request.into_inner();
        let resident = resident(&self.host, request.to)?;
        let request = message::known_transfer_request(&request).map_err(unreadable)?;
        let answer = resident.replica().on_transfer_leader(request).await.map_err(stopped)?;
        Ok(Response::new(message::transfer_response(&answer)))
    }

    async fn read_index(&self, request: Request<wire::ReadIndexRequest>) -> Answer<wire::ReadIndexResponse> {
        let resident = resident(&self.host, request.into_inner().to)?;
        let index = resident.replica().on_read_index().await.map_err(stopped)?;
        Ok(Response::new(wire::ReadIndexResponse { index }))
    }

    async fn offer_snapshot(
        &self,
        request: Request<wire::OfferSnapshotRequest>,
    ) -> Answer<wire::OfferSnapshotResponse> {
        let offer = request.into_inner().offer.unwrap_or_default();
        let (_, given) = self.receiver(offer.to).await?;
        let have = if given.as_ref().is_some_and(|(id, _)| *id == offer.id) {
            offer.files.iter().map(|file| file.bytes).collect()
        } else {
            // First: what is left of an earlier snapshot may be what takes the room.
            let (arriving, slowest_has_room) = (self.arriving.clone(), self.engine.slowest_device_has_room());
            let have = Self::file_work(move || arriving.offered(&offer, slowest_has_room)).await;
            self.has_room()?;
            have?.ok_or_else(|| Status::resource_exhausted(format!("the slowest tier {UNDER_RESERVE}")))?
        };
        Ok(Response::new(wire::OfferSnapshotResponse { have }))
    }

    async fn send_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Answer<wire::SendSnapshotResponse> {
        let mut parts = request.into_inner();
        while let Some(part) = parts.message().await? {
            let arriving = self.arriving.clone();
            Self::file_work(move || arriving::part(arriving.of(part.to, &part.id), &part)).await?;
        }
        Ok(Response::new(wire::SendSnapshotResponse {}))
    }

    async fn install_snapshot(
        &self,
        request: Request<wire::InstallSnapshotRequest>,
    ) -> Answer<wire::InstallSnapshotResponse> {
        let request = request.into_inner();
        let (offer, leader) = (request.offer.clone().unwrap_or_default(), request.vote);
        let (resident, mut given) = self.receiver(offer.to).await?;
        if let Some((id, answer)) = &*given
            && *id == offer.id
            && answer.vote == leader
        {
            return Ok(Response::new(*answer));
        }
        *given = None;
        let has_data = request.state.as_ref().is_some_and(|state| state.data);
        // What a witness is given fits: it goes on voting on a node that is short of space.
        if has_data {
            self.has_room()?;
        }
        let (host, engine, arriving) = (Arc::clone(&self.host), self.engine.clone(), self.arriving.clone());
        // Goes on where the caller does not wait: it asks again, and what has arrived goes once it is installed.
        let installed = tokio::spawn(async move {
            let (to, id) = (offer.to, offer.id.clone());
            let (vote, meta, mut snapshot) = message::known_install_request(request).map_err(unreadable)?;
            // A witness's snapshot has no files, and must not wait for the slowest device.
            let arriving = if has_data { arriving.of(to, &id).to_owned() } else { arriving.fallback };
            if has_data {
                let (arriving, effort) = (arriving.clone(), snapshot.jobs.effort());
                let stage = move || {
                    let folder = arriving::checked(&arriving, &offer).map_err(|error| not_arrived(&error))?;
                    // The sender has no file to send once more: it begins anew when it finds them gone.
                    let forget = |status: &Status| {
                        if status.code() == Code::FailedPrecondition {
                            arriving::forget(&arriving, to);
                        }
                    };
                    staged(&engine, &folder, effort).inspect_err(forget)
                };
                snapshot.data = tokio::task::spawn_blocking(stage).await.map_err(stopped)??;
            }
            let vote = host.install(&resident, (vote, meta), snapshot).await.map_err(stopped)?;
            Self::file_work(move || {
                arriving::forget(&arriving, to);
                Ok(())
            })
            .await?;
            let answer = message::install_response(&vote);
            // With another vote it says that it follows somebody else, and took nothing.
            *given = (answer.vote == leader).then_some((id, answer));
            Ok::<_, Status>(answer)
        });
        Ok(Response::new(installed.await.map_err(stopped)??))
    }

    async fn create_replica(
        &self,
        request: Request<wire::CreateReplicaRequest>,
    ) -> Answer<wire::CreateReplicaResponse> {
        let request = request.into_inner();
        let role = match request.role() {
            wire::Role::Data => Role::Data,
            wire::Role::Witness => Role::Witness,
            wire::Role::Unspecified => {
                return Err(Status::failed_precondition("this version does not support the replica role"));
            }
        };
        let (replica, shard) = (ReplicaId(request.replica), ShardId(request.shard));
        let range = KeyRange::new(request.start, request.end);
        let range = range.ok_or_else(|| Status::invalid_argument("the range ends before it starts"))?;
        let created = self.host.create(replica, shard, role, Some(&range)).await;
        created.map_err(|error| refused(&error))?;
        Ok(Response::new(wire::CreateReplicaResponse {}))
    }

    async fn remove_replica(
        &self,
        request: Request<wire::RemoveReplicaRequest>,
    ) -> Answer<wire::RemoveReplicaResponse> {
        let replica = ReplicaId(request.into_inner().replica);
        // Goes on where the caller does not wait.
        let host = Arc::clone(&self.host);
        let removed = tokio::spawn(async move { host.remove(replica).await }).await;
        removed.map_err(stopped)?.map_err(|error| refused(&error))?;
        Ok(Response::new(wire::RemoveReplicaResponse {}))
    }

    async fn hash_replica(&self, request: Request<wire::HashReplicaRequest>) -> Answer<wire::HashReplicaResponse> {
        let request = request.into_inner();
        let resident = resident(&self.host, request.replica)?;
        let hash = tokio::time::timeout(HASH, resident.replica().hash_at(request.index)).await;
        let hash =
            hash.map_err(|_| Status::unavailable(format!("the hash at entry {} is not ready yet", request.index)))?;
        let hash = hash.map_err(|error| Status::internal(chain(&error)))?;
        let sum = hash.hash.to_be_bytes().to_vec().into();
        Ok(Response::new(wire::HashReplicaResponse { sum, records: hash.records, bytes: hash.bytes }))
    }

    async fn freeze_shard(&self, request: Request<wire::FreezeShardRequest>) -> Answer<wire::FreezeShardResponse> {
        let wire::FreezeShardRequest { shard, freeze } = request.into_inner();
        let freeze = Freeze::try_from(freeze.unwrap_or_default());
        let freeze = freeze.map_err(|error| Status::failed_precondition(chain(&error)))?;
        let frozen = self.host.freeze(ShardId(shard), &freeze).await.map_err(|error| not_merged(&error))?;
        Ok(Response::new(wire::FreezeShardResponse { frozen: frozen.as_ref().map(Into::into) }))
    }

    async fn thaw_shard(&self, request: Request<wire::ThawShardRequest>) -> Answer<wire::ThawShardResponse> {
        let wire::ThawShardRequest { shard, thaw } = request.into_inner();
        let thawed = self.host.thaw(ShardId(shard), thaw.unwrap_or_default().into()).await;
        Ok(Response::new(wire::ThawShardResponse { thawed: thawed.map_err(|error| not_merged(&error))? }))
    }

    async fn tell_heat(&self, request: Request<wire::TellHeatRequest>) -> Answer<wire::TellHeatResponse> {
        let wire::TellHeatRequest { to, digest } = request.into_inner();
        resident(&self.host, to)?;
        let host = Arc::clone(&self.host);
        let taken = tokio::task::spawn_blocking(move || host.store().take_heat(&digest)).await;
        taken.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(wire::TellHeatResponse {}))
    }

    async fn follow_placement(
        &self,
        request: Request<wire::FollowPlacementRequest>,
    ) -> Answer<wire::FollowPlacementResponse> {
        let request = request.into_inner();
        self.book.require(Feature::PlacementHints)?;
        let resident = resident(&self.host, request.to)?;
        self.following.follow(&resident, request).await.map(Response::new)
    }

    async fn greet(&self, request: Request<wire::GreetRequest>) -> Answer<wire::GreetResponse> {
        let source = request.remote_addr();
        let mut bounds = Vec::new();
        if let Some(from) = request.into_inner().from {
            let node = NodeId(from.node);
            bounds = super::freshness::report(&self.host, node);
            self.book.learn(vec![entry(from)], &[], 0);
            if let Some(source) = source {
                self.book.note_caller(node, source.ip().to_canonical());
            }
        }
        let clock = self.clock.as_ref().map(|clock| clock.report());
        Ok(Response::new(wire::GreetResponse { clock, bounds, ..self.book.told() }))
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
