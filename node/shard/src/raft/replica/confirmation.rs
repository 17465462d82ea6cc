//! How a leader confirms that it may serve a read: by its lease, or else by a ReadIndex round, which also renews the lease.

use std::sync::Arc;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, ForwardToLeader, LinearizableReadError, RaftError};

use super::reading::refused;
use super::rounds::Rounds;
use super::succession::{Succession, WITHDRAWAL_POLL};
use super::{Handle, ProposeError, RaftReplica};
use crate::Role;
use crate::machine::ShardStore;
use crate::raft::hedge::Confirmed;
use crate::raft::lease::Lease;
use crate::raft::types::TypeConfig;

type Confirmation = Result<(), RaftError<TypeConfig, LinearizableReadError<TypeConfig>>>;

/// The ReadIndex rounds of a replica.
pub(super) type Confirmations = Arc<Rounds<Confirmation>>;

/// Runs a replica's ReadIndex rounds.
pub(super) struct Confirmer<S: ShardStore> {
    pub(super) raft: Handle<S>,
    pub(super) lease: Arc<Lease>,
    pub(super) succession: Arc<Succession>,
    pub(super) confirmed: Confirmed,
}

impl<S: ShardStore> Confirmer<S> {
    pub(super) fn run(self, rounds: Confirmations) -> impl Future<Output = ()> {
        let this = Arc::new(self);
        rounds.run(move || Arc::clone(&this).round())
    }

    async fn round(self: Arc<Self>) -> Confirmation {
        let started = self.lease.begin_round();
        let read = tokio::select! {
            biased;
            read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex) => read,
            () = self.deposed() => Err(RaftError::APIError(ForwardToLeader::empty().into())),
        }?;
        self.confirmed.increment();
        if let Some(started) = started {
            self.lease.acquire(*read.committed_leader_id(), started);
        }
        Ok(())
    }

    /// Resolves soon after the replica has withdrawn or lost its leadership. It may never apply the read index then.
    async fn deposed(&self) {
        loop {
            tokio::time::sleep(WITHDRAWAL_POLL).await;
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            if !metrics.state.is_leader() || self.succession.is_withdrawn(&metrics) {
                return;
            }
        }
    }
}

impl<S: ShardStore> RaftReplica<S> {
    /// Waits until a read here sees everything that was acknowledged or read before this call.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        if self.try_read_barrier() {
            return Ok(());
        }
        if self.is_withdrawn() {
            return Err(ProposeError::NotLeader { replica: self.replica, leader: None });
        }
        let outcome = self.confirmations.join().await.unwrap_or(Err(RaftError::Fatal(Fatal::Stopped)));
        outcome.map(|()| self.lease.count_quorum_read()).map_err(|error| refused(self.replica, error))
    }

    pub(crate) fn try_read_barrier(&self) -> bool {
        let has_lease = self.has_lease();
        if has_lease {
            self.lease.count_lease_read();
        }
        has_lease
    }

    /// Whether its lease covers a read now. Unlike a read, this does not keep the lease alive.
    #[doc(hidden)]
    pub fn has_lease(&self) -> bool {
        self.role == Role::Data && self.lease.covers_reads() && !self.is_withdrawn()
    }
}
