//! Applies the rules of leases and elections to every request that openraft sends, whichever timer or caller has caused it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};

use super::{Lease, Leases};
use crate::ReplicaId;
use crate::fitness::Fitness;
use crate::machine::Snapshot;
use crate::operation::Outcome;
use crate::raft::election::Election;
use crate::raft::network::{Transport, TransportError};
use crate::raft::types::{Member, SnapshotMeta, TypeConfig, Vote};

/// The transport of one replica.
#[derive(Clone)]
pub(in crate::raft) struct LeaseTransport<T> {
    pub(in crate::raft) inner: T,
    pub(in crate::raft) lease: Arc<Lease>,
    /// Weak, because the election keeps this transport.
    pub(in crate::raft) election: Weak<Election>,
}

// A default method would hide that of `inner`.
#[warn(clippy::missing_trait_methods)]
impl<T: Transport> Transport for LeaseTransport<T> {
    async fn append_entries(
        &self,
        to: ReplicaId,
        member: Member,
        mut request: AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, TransportError> {
        // The commit of these entries causes another request, which can carry the rest.
        let is_followed = request.entries.last().is_some_and(|last| Some(last.log_id) > request.leader_commit);
        request.leader_commit = self.lease.commit_to_send(request.leader_commit, !is_followed).await;
        self.lease.announce(request.leader_commit);
        self.inner.append_entries(to, member, request, within).await
    }

    async fn vote(
        &self,
        to: ReplicaId,
        member: Member,
        request: VoteRequest<TypeConfig>,
        pre: bool,
        within: Duration,
    ) -> Result<VoteResponse<TypeConfig>, TransportError> {
        if pre && self.election.upgrade().is_some_and(|election| election.is_undecided()) {
            return Err(TransportError::Unreachable { to, reason: "the last election has not ended".to_owned() });
        }
        let is_transfer = request.leadership_transfer;
        if !self.lease.forbids_vote(is_transfer) {
            let response = self.inner.vote(to, member, request, pre, within).await?;
            if !response.vote_granted || !self.lease.forbids_vote(is_transfer) {
                return Ok(response);
            }
        }
        let reason = "this replica does not campaign while its leader may hold a lease".to_owned();
        Err(TransportError::Unreachable { to, reason })
    }

    async fn transfer_leader(
        &self,
        to: ReplicaId,
        member: Member,
        request: TransferLeaderRequest<TypeConfig>,
        within: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, TransportError> {
        // For the rest of the term, because the request may arrive at any time.
        self.lease.revoke(request.from_leader().leader_id);
        self.inner.transfer_leader(to, member, request, within).await
    }

    async fn snapshot(
        &self,
        to: ReplicaId,
        member: Member,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, TransportError> {
        self.lease.announce(meta.last_log_id);
        self.inner.snapshot(to, member, vote, meta, snapshot).await
    }

    fn sign(&self, to: ReplicaId, member: Member, vote: &Vote) -> bool {
        self.inner.sign(to, member, vote)
    }

    fn fence(&self, to: ReplicaId, member: Member, vote: &Vote) {
        self.inner.fence(to, member, vote);
    }

    async fn read_index(&self, to: ReplicaId, member: Member, within: Duration) -> Result<u64, TransportError> {
        self.inner.read_index(to, member, within).await
    }

    async fn outcomes(&self, from: ReplicaId, member: Member, index: u64, within: Duration) -> Option<Vec<Outcome>> {
        self.inner.outcomes(from, member, index, within).await
    }

    fn may_have_arrived(&self, to: ReplicaId) -> bool {
        self.inner.may_have_arrived(to)
    }

    fn fitness(&self) -> Fitness {
        self.inner.fitness()
    }

    fn leases(&self) -> Option<Leases> {
        self.inner.leases()
    }
}
