//! Drives one batch through two-phase commit.

use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;

use super::{Failure, Shards, complete, finish, insist};
use crate::operation::{self, Change, Kind, Obstacle, Outcome, Update, blocked, hull, keys_of, span_of};
use crate::session::RequestId;

/// The lock timeout of each attempt. A dead coordinator blocks its keys briefly, and a slow batch still gets through.
const TIMEOUTS_MS: [u64; 4] = [2_000, 5_000, 15_000, 60_000];

/// Applies an update atomically, whichever shards its keys are in. Dropping the future leaves the locks to the resolver.
///
/// The outcome is that of a single-shard update, or [`Obstacle::Aborted`] if every attempt timed out without effect.
///
/// # Errors
/// When a shard stays unavailable. The failure is never [`Failure::SpansShards`].
pub async fn commit<S: Shards>(
    shards: &S,
    update: Update,
    request: Option<RequestId>,
) -> Result<Outcome, Failure<S::Error>> {
    let whole = Part { conditions: (0..).zip(update.conditions).collect(), changes: update.changes };
    for timeout_ms in TIMEOUTS_MS {
        let attempt = Attempt { shards, request, timeout_ms, decision: wire::Decision::default() };
        let outcome = attempt.run(whole.clone()).await?;
        if outcome != blocked(Obstacle::Aborted) {
            return Ok(outcome);
        }
    }
    Ok(blocked(Obstacle::Aborted))
}

/// The part of an update within a key range.
#[derive(Clone)]
struct Part {
    /// Each with its index in the whole update.
    conditions: Vec<(u32, v1::Condition)>,
    changes: Vec<Change>,
}

impl Part {
    /// Removes and returns what lies at or after `boundary`.
    fn split_off(&mut self, boundary: &[u8]) -> Self {
        Self {
            conditions: self.conditions.extract_if(.., |(_, condition)| condition.key >= boundary).collect(),
            changes: self.changes.extract_if(.., |change| change.key >= boundary).collect(),
        }
    }
}

struct Attempt<'a, S> {
    shards: &'a S,
    request: Option<RequestId>,
    timeout_ms: u64,
    /// Grows with each prepared part.
    decision: wire::Decision,
}

impl<S: Shards> Attempt<'_, S> {
    async fn run(mut self, whole: Part) -> Result<Outcome, Failure<S::Error>> {
        let result = match self.prepare_all(whole).await {
            Ok(None) => return self.decide().await,
            Ok(Some(Outcome::ConditionFailed(failed))) => self.reject(failed).await,
            Ok(Some(outcome)) => Ok(outcome),
            // Nothing can commit without this coordinator.
            Err(error) => Err(Failure::Refused(error)),
        };
        self.roll_back().await;
        result
    }

    /// `None` once all parts are prepared. Otherwise the outcome that ended the attempt.
    async fn prepare_all(&mut self, whole: Part) -> Result<Option<Outcome>, S::Error> {
        let mut parts = vec![whole];
        while let Some(mut part) = parts.pop() {
            let (condition_indexes, conditions) = part.conditions.iter().cloned().unzip();
            let update = Update { conditions, changes: part.changes.clone() };
            let Some(span) = hull(keys_of(&update)).as_ref().map(span_of) else { continue };
            let transaction = self.decision.transaction.clone();
            // The anchor's shard keeps the session.
            let request = self.request.filter(|_| transaction.is_none());
            let prepare =
                wire::Prepare { transaction, update: Some(update), timeout_ms: self.timeout_ms, condition_indexes };
            match insist(self.shards, operation::new(Kind::Prepare(prepare), request)).await {
                Ok(Outcome::Prepared(version)) => {
                    self.decision
                        .transaction
                        .get_or_insert_with(|| wire::TransactionId { anchor: span.start.clone(), version });
                    self.decision.version = self.decision.version.max(version);
                    self.decision.spans.push(span);
                }
                Ok(outcome) => return Ok(Some(outcome)),
                Err(Failure::SpansShards(boundary)) => parts.extend([part.split_off(&boundary), part]),
                Err(Failure::Refused(error) | Failure::Unknown(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn decide(self) -> Result<Outcome, Failure<S::Error>> {
        let commit = operation::new(Kind::Commit(self.decision.clone()), self.request);
        let result = match self.shards.execute(commit.clone()).await {
            Err(Failure::Unknown(error)) => match self.shards.execute(commit).await {
                Ok(done @ Outcome::Done(_)) => Ok(done),
                // A transaction that the resolver has completed and forgotten also looks aborted.
                Ok(_) | Err(_) => return Err(Failure::Unknown(error)),
            },
            result => result,
        };
        match result {
            Ok(Outcome::Done(_)) => complete(self.shards, self.decision).await,
            Ok(_) => self.roll_back().await,
            // The anchor's shard is unreachable. The resolvers clean up once it is back.
            Err(_) => {}
        }
        result
    }

    /// Makes a failed condition the request's outcome, unless another attempt of the request has one.
    async fn reject(&self, failed: v1::ConditionFailed) -> Result<Outcome, Failure<S::Error>> {
        let (Some(transaction), Some(_)) = (&self.decision.transaction, self.request) else {
            return Ok(Outcome::ConditionFailed(failed));
        };
        let reject = wire::Reject { anchor: transaction.anchor.clone(), failed: Some(failed) };
        insist(self.shards, operation::new(Kind::Reject(reject), self.request)).await
    }

    async fn roll_back(self) {
        finish(self.shards, &wire::Decision { version: 0, ..self.decision }).await;
    }
}
