//! A damaged replica's part in its group, and the help that it gets from the others.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::raft::ClientWriteResponse;

use super::{ProposeError, RaftReplica, SnapshotError};
use crate::ReplicaId;
use crate::command::{Command, Release};
use crate::damage::Damage;
use crate::machine::{Applied, ExportedData, ShardStore};
use crate::operation::{Outcome, answer_of};
use crate::raft::network::{Transport, TransportError};
use crate::raft::types::{LogId, Member, TypeConfig};

/// A replica that applies nothing cannot purge its log either. Beyond this size it refuses entries, and its leader treats it as any
/// follower that needs a snapshot.
const FROZEN_LOG_BYTES: u64 = 128 << 20;
/// How long a follower waits for an entry whose outcomes are requested.
const OUTCOME_WAIT: Duration = Duration::from_secs(5);
/// How long a rebuild waits for its entry. If the quorum needs a follower that holds its log, nothing commits until the rebuild ends.
const COMMIT_WAIT: Duration = Duration::from_secs(5);

/// Why a leader did not rebuild a replica.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// The replica is not in the group.
    #[error("{0} is not a member of the shard")]
    NoMember(ReplicaId),
    /// Raft or an earlier request is sending it a snapshot.
    #[error("{0} is already receiving a snapshot")]
    AlreadyReceiving(ReplicaId),
    /// This replica does not lead.
    #[error(transparent)]
    Leadership(#[from] ProposeError),
    /// This replica's data is not whole either.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The snapshot would overwrite records that only its receiver may still have.
    #[error("the leader has lost records too")]
    Damaged,
    /// The snapshot was not installed.
    #[error("cannot send the snapshot")]
    Transfer(#[from] TransportError),
    /// The entry before the snapshot was not committed in time.
    #[error("no quorum has stored the entry that precedes the snapshot within {COMMIT_WAIT:?}")]
    NoQuorum,
}

/// Requests the outcomes of an entry from another replica.
pub(super) type OutcomeSource =
    Box<dyn Fn(ReplicaId, Member, u64) -> BoxFuture<'static, Option<Vec<Outcome>>> + Send + Sync>;

pub(super) fn outcome_source(transport: impl Transport) -> OutcomeSource {
    Box::new(move |from, member, index| {
        let transport = transport.clone();
        Box::pin(async move { transport.outcomes(from, member, index, OUTCOME_WAIT * 2).await })
    })
}

impl<S: ShardStore> RaftReplica<S> {
    /// What it knows about its unreadable data.
    #[doc(hidden)]
    pub const fn damage(&self) -> &Arc<Damage> {
        &self.damage
    }

    pub(super) fn has_full_frozen_log(&self) -> bool {
        self.damage.is_frozen() && self.log_bytes() > FROZEN_LOG_BYTES
    }

    /// Refuses a snapshot that ends before the log does. openraft would move its log progress back to the snapshot, and not apply the
    /// entries after it until the next append.
    pub(super) async fn check_covers_log(&self, snapshot: Option<LogId>) -> Result<(), ProposeError> {
        // The log store may still lack an append whose caller has gone. This request is queued behind it.
        let last = self.raft.with_raft_state(|state| state.log_ids.last().map(|last| last.index)).await;
        let last = last.map_err(|source| ProposeError::stopped(self.replica, source))?;
        if last <= snapshot.map(|last| last.index) {
            return Ok(());
        }
        self.damage.hold_log_next();
        let reason = "the log has passed the snapshot, so a newer one is needed".to_owned();
        Err(ProposeError::Membership { replica: self.replica, reason })
    }

    /// Completes the response to a committed entry that the halted state machine has skipped, from a replica that has applied it.
    pub(super) async fn with_outcomes(
        &self,
        mut response: ClientWriteResponse<TypeConfig>,
    ) -> Result<ClientWriteResponse<TypeConfig>, ProposeError> {
        if response.data != Applied::Nothing {
            return Ok(response);
        }
        let (group, index) = (self.group(), response.log_id.index);
        for other in group.other_data_voters(self.replica) {
            let Some(member) = group.members.get(&other) else { continue };
            if let Some(outcomes) = (self.outcome_source)(other, *member, index).await {
                response.data = Applied::Writes(outcomes.iter().map(answer_of).collect());
                self.ledger.keep_outcomes(index, outcomes);
                return Ok(response);
            }
        }
        Err(ProposeError::stopped(self.replica, io::Error::other("it cannot read a record that the entry needs")))
    }

    /// The outcomes of a committed entry, for the halted replica that has proposed it.
    #[doc(hidden)]
    pub async fn on_outcomes(&self, index: u64) -> Option<Vec<Outcome>> {
        self.raft.wait(Some(OUTCOME_WAIT)).applied_index_at_least(Some(index), "outcomes").await.ok()?;
        self.damage.outcomes(index)
    }

    /// Sends a member a snapshot that is ahead of every entry committed before this call, and waits until it is installed.
    ///
    /// # Errors
    /// When this replica does not lead or cannot read all of its data, or the snapshot does not arrive.
    #[doc(hidden)]
    pub async fn rebuild(&self, transport: &impl Transport, to: ReplicaId) -> Result<(), RebuildError> {
        let replica = self.replica;
        let member = self.group().members.get(&to).copied().ok_or(RebuildError::NoMember(to))?;
        if self.copies_to(to).is_some() {
            return Err(RebuildError::AlreadyReceiving(to));
        }
        // An entry without effect.
        let barrier = Command::Release(Release::default());
        tokio::time::timeout(COMMIT_WAIT, self.propose(&barrier)).await.map_err(|_| RebuildError::NoQuorum)??;
        let (vote, meta, snapshot) = self.take_snapshot().await?;
        if matches!(&snapshot.data, ExportedData::Stream(export) if export.has_lost_ranges()) {
            return Err(RebuildError::Damaged);
        }
        let deposed = || ProposeError::NotLeader { replica, leader: None };
        let is_own = |last: &LogId| vote.leader_id.node_id == replica && last.leader_id.term == vote.leader_id.term;
        let last = meta.last_log_id.filter(is_own).ok_or_else(deposed)?;
        self.lease.announce(Some(last));
        let _sending = self.copying.track(to, last.index);
        let response = transport.snapshot(to, member, vote, meta, snapshot).await?;
        if response.vote == vote { Ok(()) } else { Err(deposed().into()) }
    }
}
