//! `thermocline.replica.v1.Repair`, and who can stand in for a damaged replica.

pub(crate) mod salvage;

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Engine, chain};
use thermocline_kv::{ErrorKind, KvError};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::repair_client::RepairClient;
use thermocline_proto::replica::v1::repair_server::Repair;
use thermocline_shard::fitness::Cause;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ReplicaId, Role};
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::replication::resident;
use crate::transport::Lane;

/// A follower that has not responded for this long is not waited for.
const SILENCE: Duration = Duration::from_secs(5);

/// Serves the requests of damaged replicas.
pub struct RepairService(pub Arc<Cluster>);

#[tonic::async_trait]
impl Repair for RepairService {
    async fn rebuild_replica(
        &self,
        request: Request<wire::RebuildReplicaRequest>,
    ) -> Result<Response<wire::RebuildReplicaResponse>, Status> {
        let wire::RebuildReplicaRequest { leader, replica } = request.into_inner();
        let leader = resident(&self.0.host, leader)?;
        let rebuilt = leader.replica().rebuild(&self.0.wire, ReplicaId(replica)).await;
        rebuilt.map_err(|error| Status::unavailable(chain(&error)))?;
        Ok(Response::new(wire::RebuildReplicaResponse {}))
    }

    async fn get_outcomes(
        &self,
        request: Request<wire::GetOutcomesRequest>,
    ) -> Result<Response<wire::GetOutcomesResponse>, Status> {
        let wire::GetOutcomesRequest { replica, index } = request.into_inner();
        let outcomes = resident(&self.0.host, replica)?.replica().on_outcomes(index).await;
        let outcomes = outcomes.ok_or_else(|| Status::not_found(format!("no outcomes of entry {index} are kept")))?;
        let outcomes = outcomes.into_iter().map(|kind| wire::Outcome { kind: Some(kind) }).collect();
        Ok(Response::new(wire::GetOutcomesResponse { outcomes }))
    }
}

#[doc(hidden)]
impl Cluster {
    /// The other data replicas of a replica's shard that run and can catch up. A follower knows that only of its leader.
    pub fn current_peers(&self, resident: &Resident<Engine>) -> Vec<(ReplicaId, NodeId)> {
        let (replica, group) = (resident.replica(), resident.replica().group());
        let candidates: Vec<ReplicaId> = if group.leads() {
            // A follower that needs a snapshot could only get it from the damaged replica.
            let behind = resident.needing_snapshots(&group);
            let keeps_up = |other| group.answered_within(SILENCE, other) && !behind.contains(&other);
            // One that reports damage may have just transferred leadership, or be in a rebuild that is bound to fail.
            let reports_damage = |other, node| self.host.fitness().of_peer(node, other) == Some(Cause::Damaged);
            let followers = group.members.iter().filter(|(other, _)| **other != group.replica);
            let current = followers.filter(|(other, member)| keeps_up(**other) || reports_damage(**other, member.node));
            current.map(|(other, _)| *other).collect()
        } else {
            group.living_leader(replica.heard_ago()).into_iter().collect()
        };
        let with_node = |other| {
            let member = group.members.get(&other).filter(|member| member.role == Role::Data)?;
            (self.host.fitness().of_peer(member.node, other) != Some(Cause::DiskFailed)).then_some((other, member.node))
        };
        candidates.into_iter().filter_map(with_node).collect()
    }

    /// A voter among the [current peers](Self::current_peers) that is not known to be damaged.
    pub fn intact_peer(&self, resident: &Resident<Engine>) -> Option<(ReplicaId, NodeId)> {
        let group = resident.replica().group();
        self.current_peers(resident).into_iter().find(|&(other, node)| {
            group.votes(other) && self.host.fitness().of_peer(node, other) != Some(Cause::Damaged)
        })
    }

    /// Whether a damaged replica can expect its records from a peer, by a snapshot or by a patch.
    pub fn is_repairable(&self, resident: &Resident<Engine>) -> bool {
        self.intact_peer(resident).is_some()
            || (!resident.replica().damage().is_unpatchable() && !self.current_peers(resident).is_empty())
    }

    /// Judges a replica's failure to serve a request. If it could not read its data, it becomes unfit to lead. Returns whether
    /// a retry can succeed, on another replica or after a patch.
    pub fn fails_over(&self, resident: &Resident<Engine>, error: &KvError) -> bool {
        if error.kind() != ErrorKind::Unreadable {
            return false;
        }
        let replica = resident.replica();
        replica.damage().note_failure(error.message().to_owned());
        self.host.fitness().report_damaged(replica.id(), error.message());
        // A replica that knows no leader is in an election, perhaps the one that this has caused.
        self.is_repairable(resident) || replica.group().leader.is_none()
    }

    /// The error for a stream of a key's shard: UNAVAILABLE, which has its client resume, if it [fails over](Self::fails_over).
    pub fn resumable(&self, key: &[u8], status: Status) -> Status {
        let fails_over =
            self.host.owner(key).is_some_and(|resident| self.fails_over(&resident, &status.clone().into()));
        if fails_over { Status::unavailable(status.message()) } else { status }
    }

    /// Has a leader replace the data of a follower here with a snapshot.
    pub async fn rebuild(
        &self,
        resident: &Resident<Engine>,
        (leader, node): (ReplicaId, NodeId),
    ) -> Result<(), Status> {
        let channel =
            self.lines.peer_channel(node, Lane::Data).map_err(|error| Status::unavailable(error.to_string()))?;
        let _hold = resident.replica().damage().hold_commit();
        let request = wire::RebuildReplicaRequest { leader: leader.0, replica: resident.replica().id().0 };
        RepairClient::new(channel).rebuild_replica(request).await.map(drop)
    }
}
