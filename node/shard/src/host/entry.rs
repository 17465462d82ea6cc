//! Proposes gathered writes and operations as one log entry, and answers their callers.

use std::sync::Arc;

use thermocline_proto::replica::v1 as wire;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::WallClock;
use super::proposer::{Waiter, WriteError};
use crate::command::{Command, Write, Writes};
use crate::ledger::Ledger;
use crate::machine::Applied;
use crate::operation::{self, Kind, Operation, Outcome};
use crate::raft::ProposeError;
use crate::{Replica, offload};

/// Receives an operation's outcome.
pub(super) type Reply = oneshot::Sender<Result<Outcome, WriteError>>;

/// Something to propose, and who waits for it.
pub(super) enum Proposal {
    Write(Write, Waiter),
    Operation(Box<Operation>, Reply),
}

impl Proposal {
    pub(super) fn is_abandoned(&self) -> bool {
        match self {
            Self::Write(_, waiter) => waiter.is_gone(),
            Self::Operation(_, reply) => reply.is_closed(),
        }
    }

    pub(super) fn needs_own_entry(&self) -> bool {
        matches!(self, Self::Operation(operation, _) if matches!(operation.kind, Some(Kind::DeleteRange(_))))
    }
}

enum Caller {
    Write(Waiter),
    Operation(Reply),
}

impl Caller {
    fn tell(self, outcome: Result<Outcome, WriteError>) {
        match self {
            Self::Write(waiter) => waiter.tell(outcome.map(|outcome| operation::answer_of(&outcome))),
            Self::Operation(reply) => drop(reply.send(outcome)),
        }
    }
}

/// Builds the entries of one replica.
pub(super) struct Entries<R> {
    replica: Arc<R>,
    ledger: Arc<Ledger>,
    wall: WallClock,
    /// The zero of the entries' steady clock.
    began: Instant,
}

impl<R: Replica> Entries<R> {
    pub(super) fn new(replica: Arc<R>, wall: WallClock) -> Self {
        Self { ledger: replica.ledger(), replica, wall, began: Instant::now() }
    }

    /// Returns the number of proposals once they are answered. `bytes` is their size.
    pub(super) async fn propose(&self, proposals: Vec<Proposal>, bytes: usize) -> usize {
        let count = proposals.len();
        let at_millis = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        // Older builds know only plain writes. A running clock proves that every member knows operations.
        if self.ledger.clock_ms() == 0 && proposals.iter().all(|one| matches!(one, Proposal::Write(..))) {
            self.propose_writes(proposals, at_millis).await;
        } else {
            self.propose_operations(proposals, at_millis, bytes).await;
        }
        count
    }

    async fn propose_writes(&self, proposals: Vec<Proposal>, at_millis: u64) {
        let writes = proposals.into_iter().filter_map(|proposal| match proposal {
            Proposal::Write(write, waiter) => Some((write, waiter)),
            Proposal::Operation(..) => None,
        });
        let (writes, waiters): (Vec<_>, Vec<_>) = writes.unzip();
        let error = match self.replica.propose(&Command::Writes(Writes { at_millis, writes })).await {
            Ok(Applied::Writes(answers)) => {
                return waiters.into_iter().zip(answers).for_each(|(waiter, answer)| waiter.tell(Ok(answer)));
            }
            unanswered => self.failure(unanswered.err()),
        };
        waiters.into_iter().for_each(|waiter| waiter.tell(Err(error.clone())));
    }

    async fn propose_operations(&self, proposals: Vec<Proposal>, at_millis: u64, bytes: usize) {
        let operations = proposals.into_iter().map(|proposal| match proposal {
            Proposal::Write(write, waiter) => (Operation::from(write), Caller::Write(waiter)),
            Proposal::Operation(operation, reply) => (*operation, Caller::Operation(reply)),
        });
        let (operations, callers): (Vec<_>, Vec<_>) = operations.unzip();
        let entry = wire::Operations { at_millis, wall_ms: (self.wall)(), operations };
        let index = self.replica.propose_operations(offload::if_large(bytes, || operation::encode(entry))).await;
        let error = match index.map(|index| self.ledger.take_outcomes(index)) {
            Ok(Some(outcomes)) => {
                return callers.into_iter().zip(outcomes).for_each(|(caller, outcome)| caller.tell(Ok(outcome)));
            }
            unanswered => self.failure(unanswered.err()),
        };
        callers.into_iter().for_each(|caller| caller.tell(Err(error.clone())));
    }

    /// Without an error, the entry was applied by a replica that has no data to answer from.
    fn failure(&self, error: Option<ProposeError>) -> WriteError {
        let replica = self.replica.id();
        if let Some(ProposeError::NotLeader { leader, .. }) = error {
            return WriteError::NotLeader { replica, leader };
        }
        tracing::debug!(replica = replica.0, ?error, "an entry has no answer");
        WriteError::Stopped { replica }
    }
}
