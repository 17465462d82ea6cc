//! Encodes requests as one log entry, proposes it, and returns their outcomes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::replica::v1 as wire;
use tokio::time::Instant;

use super::WriteError;
use super::outbox::Proposal;
use super::request::Request;
use crate::command::{Command, Writes};
use crate::host::WallClock;
use crate::ledger::Ledger;
use crate::machine::Applied;
use crate::operation::{self, Outcome};
use crate::raft::ProposeError;
use crate::{Replica, offload};

/// An entry without a quorum gives up its share of the node's memory after this time, so that it does not stall other shards.
const MEMORY_HOLD: Duration = Duration::from_secs(5);

/// The requests of an entry, and an outcome for each.
pub(super) type Proposed = (Vec<Request>, Result<Vec<Outcome>, WriteError>);

/// Builds the entries of one replica.
pub(super) struct Entries<R> {
    pub(super) replica: Arc<R>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) wall: WallClock,
    /// The zero of the entries' steady clock.
    began: Instant,
}

impl<R: Replica> Entries<R> {
    pub(super) fn new(replica: Arc<R>, wall: WallClock) -> Self {
        Self { ledger: replica.ledger(), replica, wall, began: Instant::now() }
    }

    /// `as_effects` says that every member knows that command.
    pub(super) async fn propose(&self, entry: Proposal, as_effects: bool) -> Proposed {
        let Proposal { mut requests, bytes, memory } = entry;
        let effects: Vec<_> = requests.iter_mut().map(take_effect).collect();
        let has_clock = self.ledger.clock_ms() != 0
            || requests.iter().any(Request::starts_clock)
            || effects.iter().filter_map(|effect| effect.guard).any(|guard| guard.from_ms != 0);
        // The oldest builds know only plain writes. A running clock or an attempt id proves that every member knows operations.
        if !as_effects && !has_clock && effects.iter().flat_map(|one| &one.operation).all(|one| one.attempt.is_none()) {
            return (requests, self.propose_writes(effects).await);
        }
        let (at_millis, wall_ms) = (self.steady_ms(), if has_clock { (self.wall)().max(1) } else { 0 });
        let command = offload::if_large(bytes, || {
            if as_effects {
                return operation::encode_effects(wire::Effects { at_millis, wall_ms, effects });
            }
            let operations = effects.into_iter().filter_map(|effect| effect.operation).collect();
            operation::encode(wire::Operations { at_millis, wall_ms, operations })
        });
        let mut outcomes = std::pin::pin!(self.propose_encoded(command));
        if let Some(_memory) = memory
            && let Ok(outcomes) = tokio::time::timeout(MEMORY_HOLD, &mut outcomes).await
        {
            return (requests, outcomes);
        }
        (requests, outcomes.await)
    }

    /// Applies an empty entry, and with it every entry that was proposed earlier. Returns a term that is not after the entry's.
    pub(super) async fn fence(&self) -> Result<u64, WriteError> {
        let term = self.replica.group().term;
        let empty = wire::Effects { at_millis: self.steady_ms(), ..wire::Effects::default() };
        self.propose_encoded(operation::encode_effects(empty)).await.map(|_| term)
    }

    fn steady_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn propose_writes(&self, effects: Vec<wire::Effect>) -> Result<Vec<Outcome>, WriteError> {
        let writes: Option<_> = effects.into_iter().map(|effect| operation::write_of(effect.operation?)).collect();
        let writes = Writes { at_millis: self.steady_ms(), writes: writes.ok_or_else(|| self.failure(None))? };
        match self.replica.propose(&Command::Writes(writes)).await {
            Ok(Applied::Writes(answers)) => Ok(answers.iter().map(operation::outcome_of).collect()),
            unanswered => Err(self.failure(unanswered.err())),
        }
    }

    async fn propose_encoded(&self, command: Bytes) -> Result<Vec<Outcome>, WriteError> {
        let index = self.replica.propose_operations(command).await.map_err(|error| self.failure(Some(error)))?;
        self.ledger.take_outcomes(index).ok_or_else(|| self.failure(None))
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

/// An evaluated request keeps its operation, in case it must be evaluated again.
fn take_effect(request: &mut Request) -> wire::Effect {
    match &mut request.evaluated {
        Some(evaluated) => std::mem::take(&mut evaluated.effect),
        None => operation::unevaluated(std::mem::take(&mut request.operation)),
    }
}
