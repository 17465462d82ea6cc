//! A follower's side of `AppendEntries`.

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::Instant;

use super::{RaftReplica, RefusalError, handover};
use crate::Role;
use crate::machine::ShardStore;
use crate::raft::types::TypeConfig;

impl<S: ShardStore> RaftReplica<S> {
    /// Passes a request to the fast path or to openraft. A heartbeat is answered from earlier acknowledgements where they cover it: at
    /// once if they are recent, so that reads wait for no log sync, and otherwise if openraft is slow.
    pub(super) async fn follow(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RefusalError> {
        let (leader, is_heartbeat) = (request.vote, request.entries.is_empty());
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id).map(|id| id.index);
        // A witness gets batches anyway. After a failed write the request goes on to openraft, which stops.
        if self.role == Role::Data
            && let Some(is_durable) = self.log.append_unseen(&request)
            && is_durable.await == Ok(true)
        {
            self.acknowledged.lock().record(leader, last, Instant::now());
            return Ok(AppendEntriesResponse::Success);
        }
        let is_covered = || {
            // Without a readable vote, the heartbeat waits for openraft.
            let saved = self.log.saved_vote().ok().flatten();
            // A new leader's heartbeats claim no entry, and must not wait for the sync of its first one.
            (last.is_none() && saved == Some(leader) && self.log.election.has_just_synced(&leader))
                || self.acknowledged.lock().covers(leader, last, saved, Instant::now(), self.pace)
        };
        if is_heartbeat && self.acknowledged.lock().is_recent(Instant::now(), self.pace) && is_covered() {
            if request.leader_commit.map(|id| id.index).min(last) > Some(self.log.committed.get()) {
                // Follower reads wait for this commit index. If openraft has stopped, a later request reports that.
                let (raft, log) = (self.raft.clone(), self.log.clone());
                tokio::spawn(async move { drop(handover::append(&raft, &log, request).await) });
            }
            return Ok(AppendEntriesResponse::Success);
        }
        let mut response = Box::pin(handover::append(&self.raft, &self.log, request));
        let response = if is_heartbeat {
            match tokio::time::timeout(self.pace.sync_wait(), &mut response).await {
                Ok(response) => response,
                Err(_) if is_covered() => return Ok(AppendEntriesResponse::Success),
                Err(_) => response.await,
            }
        } else {
            response.await
        }?;
        if matches!(response, AppendEntriesResponse::Success) {
            self.acknowledged.lock().record(leader, last, Instant::now());
        }
        Ok(response)
    }

    /// Whether the leader was heard too recently for an election. openraft's lease does not cover this: unacknowledged heartbeats
    /// bypass openraft.
    pub(super) fn has_live_leader(&self) -> bool {
        self.followed.lock().is_some_and(|at| at.elapsed() < self.pace.calm())
    }
}
