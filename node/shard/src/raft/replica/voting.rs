//! A replica's side of elections and leadership transfers.

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};

use super::{RaftReplica, RefusalError, handover};
use crate::machine::ShardStore;
use crate::raft::recovery::is_superseded;
use crate::raft::types::TypeConfig;

impl<S: ShardStore> RaftReplica<S> {
    /// A candidate asks for a vote.
    ///
    /// # Errors
    /// When this one has stopped.
    pub async fn on_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre: bool,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        if is_superseded(&request.vote, self.term()) {
            return Err(RaftError::Fatal(Fatal::Stopped));
        }
        let (theirs, is_transfer) = (request.last_log_id, request.leadership_transfer);
        if !pre && self.lease.forbids_vote(is_transfer) {
            return Ok(VoteResponse::new(self.metrics.borrow_watched().vote, None, false));
        }
        if !pre {
            self.log.election.observe(&request.vote);
        }
        let _call = handover::catch_up(&self.raft, &self.log).await?;
        let answer = if pre { self.raft.pre_vote(request).await } else { self.raft.vote(request).await }?;
        if !pre && answer.vote_granted {
            self.lease.revoke(answer.vote.leader_id);
        }
        let would_disrupt = pre && (self.has_live_leader() || self.log.election.is_undecided());
        // A heartbeat may have been acknowledged while the vote waited for openraft.
        if (answer.vote_granted && self.lease.forbids_vote(is_transfer)) || would_disrupt {
            return Ok(VoteResponse::new(answer.vote, answer.last_log_id, false));
        }
        if !answer.vote_granted && answer.last_log_id > theirs {
            self.needed.notify_one();
        }
        Ok(answer)
    }

    /// The leader asks this one to lead.
    ///
    /// # Errors
    /// When this one has stopped, or has no data.
    pub async fn on_transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RefusalError> {
        if self.awaits_snapshot() || self.damage.is_halted() {
            return Err(RefusalError::AwaitsSnapshot { replica: self.replica });
        }
        let _call = handover::catch_up(&self.raft, &self.log).await?;
        if *request.to_node_id() == self.replica {
            self.log.election.accept_transfer(request.from_leader());
        }
        let answer = self.raft.handle_transfer_leader(request).await;
        answer.map_err(|fatal| RefusalError::Stopped(RaftError::Fatal(fatal)))
    }

    pub(super) fn revoke_lease(&self) {
        let leader = self.metrics.borrow_watched().vote.leader_id;
        self.lease.revoke(leader);
    }
}
