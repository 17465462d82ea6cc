//! A node's part in the recovery from a lost quorum.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;

use super::{Host, HostError, Resident, chain};
use crate::machine::{Residence, ShardStore};
use crate::raft::recovery::{force, last_entry};
use crate::{Consensus, Replica, ReplicaId, Role};

/// Why a quorum was not forced.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceError {
    /// The replica cannot serve the shard.
    #[error("{0} is not a running replica with data on this node")]
    NoData(ReplicaId),
    /// Its log store has failed.
    #[error("cannot append to the Raft log of {0}")]
    Log(ReplicaId, #[source] std::io::Error),
}

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Describes all replicas on this node, running or not.
    #[doc(hidden)]
    pub async fn surviving_replicas(&self) -> Result<Vec<v1::SurvivingReplica>, HostError> {
        let mut running = BTreeMap::new();
        for resident in self.all() {
            let (id, mut report) = (resident.replica().id(), describe(&resident));
            match last_entry(&self.place.logs, id).await {
                Ok(last) => (report.last_term, report.last_index) = last,
                Err(error) => report.failure = chain(&error),
            }
            running.insert(id, report);
        }
        // Read last, so that the new half of a split is listed whenever the old half has shrunk.
        let (residences, failed) = (self.residences()?, self.failed());
        let reports = residences.into_iter().filter(|(_, residence)| !residence.leaving).map(|(id, residence)| {
            let failure = failed.iter().find(|(replica, ..)| *replica == id);
            running.remove(&id).unwrap_or_else(|| v1::SurvivingReplica {
                shard: residence.shard.0,
                replica: id.0,
                has_data: residence.role == Role::Data,
                failure: failure.map_or_else(|| "it is starting".to_owned(), |(.., reason)| reason.clone()),
                ..v1::SurvivingReplica::default()
            })
        });
        Ok(reports.collect())
    }

    /// Restarts a replica as the only member of its shard. The future must run to its end.
    #[doc(hidden)]
    pub async fn force_quorum(&self, replica: ReplicaId, recovery: wire::ShardRecovery) -> Result<(), ForceError> {
        // A removal that was queued earlier would otherwise wipe the recovered replica.
        let _removing = self.removing.lock().await;
        let _alone = self.changing.lock().await;
        let resident = self.resident(replica).filter(|resident| describe(resident).has_data);
        let resident = resident.ok_or(ForceError::NoData(replica))?;
        self.residents.write().by_id.remove(&replica);
        resident.replica().replaced().begin();
        resident.replica().stop().await;
        let command = wire::RecoveryCommand { recovery: Some(recovery) }.encode_to_vec().into();
        let forced = force(&self.place.logs, replica, self.place.node, command).await;
        self.start(replica, Residence::of(resident.shard(), Role::Data)).await;
        self.index();
        forced.map_err(|source| ForceError::Log(replica, source))
    }
}

fn describe<S: ShardStore, R: Replica>(resident: &Resident<S, R>) -> v1::SurvivingReplica {
    let (group, view) = (resident.replica().group(), resident.view());
    let (descriptor, behind) = (view.descriptor.as_ref(), resident.needing_snapshots(&group));
    let config = |voters: &BTreeSet<ReplicaId>| v1::VoterNodes {
        nodes: voters.iter().filter_map(|id| group.members.get(id)).map(|member| member.node.0).collect(),
    };
    let data = group
        .members
        .iter()
        .filter(|(id, member)| member.role == Role::Data && group.votes(**id) && !behind.contains(*id));
    v1::SurvivingReplica {
        shard: resident.shard().0,
        replica: resident.replica().id().0,
        epoch: descriptor.map_or(0, |known| known.epoch.0),
        start: descriptor.map(|known| Bytes::copy_from_slice(known.range.start())).unwrap_or_default(),
        end: descriptor.and_then(|known| known.range.end()).map(Bytes::copy_from_slice).unwrap_or_default(),
        has_data: resident.replica().role() == Role::Data && descriptor.is_some() && !view.awaits_snapshot,
        frozen: view.jobs.frozen().is_some(),
        applied: group.applied,
        version: descriptor
            .and_then(|known| known.version(group.last, 0)?.checked_add(resident.ledger().version_offset()))
            .unwrap_or_default(),
        configs: group.voters.iter().map(config).collect(),
        data_nodes: data.map(|(_, member)| member.node.0).collect(),
        failure: if group.failed { "its Raft instance has stopped".to_owned() } else { String::new() },
        replaying: group.members.len() == 1 && group.votes(group.replica) && !group.is_agreed(),
        ..v1::SurvivingReplica::default()
    }
}
