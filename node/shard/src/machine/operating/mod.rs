//! Applies the writes of an entry. Epochs, locks, sessions and guards are checked in memory. Only an operation that its leader has not
//! evaluated reads the store.

mod attempts;
mod participant;
#[cfg(test)]
mod tests;
mod updates;

use thermocline_engine::{EngineError, KeyRange, MAX_VERSION, WriteOutcome};
use thermocline_proto::replica::v1 as wire;

use super::writing::Batch;
use super::{Answer, Machine, MachineError, ShardStore, Stored, records};
use crate::ReplicaId;
use crate::evaluation::{self, Cause, failure};
use crate::ledger::{LedgerState, transaction_key};
use crate::operation::{self, Kind, Obstacle, Outcome, blocked, is_expired};
use crate::session::nodes::NodeSessions;
use crate::session::{Admission, Election, RequestId, Sessions, receipt};

/// An unevaluated operation can write or return megabytes. Once an entry has produced this much, further ones are sent back for a
/// retry. Replicas must agree on this number.
const OUTPUT_BYTES: usize = 8 << 20;
/// The same limit for the work of programs, which can read much and produce nothing.
const PROGRAM_STEPS: usize = 500_000;

/// What the earlier operations of an entry leave for the next one.
#[derive(Default)]
struct Progress {
    /// The work of their programs.
    steps: usize,
    /// Whether the last one was neither refused nor a duplicate.
    is_carried_out: bool,
}

/// What one operation may read and change.
struct Scope<'a, S> {
    replica: ReplicaId,
    store: &'a S,
    range: &'a KeyRange,
    ledger: &'a mut LedgerState,
    sessions: &'a mut Sessions,
    node_sessions: &'a mut NodeSessions,
    batch: &'a mut Batch,
    progress: &'a mut Progress,
    request: Option<RequestId>,
    /// The operation's version.
    version: u64,
}

impl<S: ShardStore> Machine<S> {
    /// The version of the `number`-th write of an entry. `None` if the shard has no more versions.
    pub(super) fn version(&self, index: u64, number: usize) -> Option<u64> {
        let version = self.descriptor.as_ref()?.version(index, number)?;
        version.checked_add(self.ledger.header.version_offset).filter(|version| *version <= MAX_VERSION)
    }

    /// Applies an entry on a data replica.
    pub(super) fn operate(
        &mut self,
        (index, election): (u64, Election),
        entry: wire::Effects,
        batch: &mut Batch,
    ) -> Result<Vec<Outcome>, MachineError> {
        // A range delete goes to the store at once, before the applied index. It must be alone, so that a replay is harmless.
        let may_delete_range =
            matches!(&entry.effects[..], [only] if matches!(kind_of(only), Some(Kind::DeleteRange(_))));
        // So may bulk changes. An earlier entry, such as a hash, must not be replayed over them.
        let begins_bulk = batch.overlay.changes.is_empty() && entry.effects.iter().any(is_bulk);
        if may_delete_range || begins_bulk || batch.overlay.bytes > OUTPUT_BYTES {
            self.write(batch)?;
        }
        self.pass_time(election, entry.at_millis, batch);
        if entry.wall_ms != 0 && self.jobs.frozen().is_none() {
            self.ledger.advance(entry.wall_ms);
        }
        let (replica, clock_ms) = (self.replica, self.ledger.header.clock_ms);
        let (staged_before, mut replied, mut progress) = (batch.overlay.bytes, 0, Progress::default());
        let mut outcomes = Vec::with_capacity(entry.effects.len());
        for (number, effect) in entry.effects.into_iter().enumerate() {
            let is_over_budget =
                batch.overlay.bytes - staged_before + replied > OUTPUT_BYTES || progress.steps > PROGRAM_STEPS;
            let may_follow = std::mem::take(&mut progress.is_carried_out);
            let is_stale = effect.guard.is_some_and(|guard| {
                guard.term != election.term
                    || clock_ms < guard.from_ms
                    || is_expired(guard.until_ms, clock_ms)
                    || (guard.follows && !may_follow)
            });
            let outcome = match kind_of(&effect) {
                _ if is_stale => blocked(Obstacle::Locked),
                Some(Kind::DeleteRange(_)) if !may_delete_range => blocked(Obstacle::Invalid),
                Some(kind) if operation::is_dynamic(kind) => blocked(Obstacle::Invalid),
                Some(Kind::Program(_) | Kind::SetExpiry(_) | Kind::Resolve(_)) if is_over_budget => {
                    blocked(Obstacle::Locked)
                }
                _ => match self.operate_one(effect, self.version(index, number), batch, &mut progress) {
                    Ok(outcome) => outcome,
                    // Its sender tries again, and the leader then names the cause.
                    Err(error) if self.refuses(&error) => blocked(Obstacle::Locked),
                    Err(source) => return Err(MachineError::Store { replica, source }),
                },
            };
            if let Outcome::Reply(reply) = &outcome {
                replied += reply.len();
            }
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn operate_one(
        &mut self,
        effect: wire::Effect,
        version: Option<u64>,
        batch: &mut Batch,
        progress: &mut Progress,
    ) -> Result<Outcome, EngineError> {
        let operation = effect.operation.unwrap_or_default();
        let range = match operation::range_for(&operation, self.descriptor.as_ref(), &self.jobs) {
            Ok(range) => range,
            Err(refusal) => return Ok(refusal),
        };
        let request = operation::request_of(&operation);
        let Some(kind) = operation.kind.filter(|kind| !self.ledger.blocks(kind)) else {
            return Ok(blocked(Obstacle::Locked));
        };
        let Some(version) = version else { return Ok(blocked(Obstacle::VersionsExhausted)) };
        let (replica, store, ledger, sessions) = (self.replica, &*self.store, &mut self.ledger, &mut self.sessions);
        let (node_sessions, staged_before) = (&mut self.node_sessions, batch.overlay.changes.len());
        let mut scope =
            Scope { replica, store, range, ledger, sessions, node_sessions, batch, progress, request, version };
        if let Some(attempt) = operation.attempt
            && let Some(earlier) = scope.outcome_of_attempt(attempt)?
        {
            return Ok(earlier);
        }
        let only_stages = matches!(kind, Kind::Update(_) | Kind::Program(_));
        let has_session = operation::has_session(&kind);
        if has_session && let Some(earlier) = scope.earlier_outcome() {
            return Ok(earlier);
        }
        let is_unevaluated = effect.guard.is_none() || matches!(kind, Kind::Program(_));
        let outcome = if is_unevaluated && evaluation::reads(&kind) {
            scope.evaluate_and_run(kind)?
        } else {
            scope.run(kind, &effect.kept_versions)?
        };
        if has_session {
            scope.remember(&outcome);
        }
        // An attempt that has changed nothing needs no receipt, because it can be repeated.
        if let Some(attempt) = operation.attempt
            && (!only_stages || scope.batch.overlay.changes.len() > staged_before)
            && let Some(receipt) = effect.receipt.and_then(|receipt| receipt.kind).or_else(|| receipt::of(&outcome))
        {
            scope.keep_receipt(attempt, receipt);
        }
        scope.progress.is_carried_out = !matches!(outcome, Outcome::Obstacle(_));
        Ok(outcome)
    }
}

fn is_bulk(effect: &wire::Effect) -> bool {
    matches!(kind_of(effect), Some(Kind::Update(update)) if update.changes.first().is_some_and(|change| change.bulk))
}

fn kind_of(effect: &wire::Effect) -> Option<&Kind> {
    effect.operation.as_ref()?.kind.as_ref()
}

impl<S: ShardStore> Scope<'_, S> {
    fn evaluate_and_run(&mut self, mut kind: Kind) -> Result<Outcome, EngineError> {
        evaluation::skip_locked(&mut kind, |key| self.ledger.lock_of(key).is_some());
        let (now_ms, stored) = (self.ledger.header.clock_ms, Stored(self.store));
        let evaluation = evaluation::evaluate(&kind, self.range, now_ms, &self.batch.overlay.over(&stored))?;
        self.progress.steps = self.progress.steps.saturating_add(evaluation.steps);
        let outcome = self.run(evaluation.kind, &evaluation.kept_versions)?;
        Ok(evaluation.reply.unwrap_or(outcome))
    }

    /// Carries out an operation that is evaluated or reads nothing.
    fn run(&mut self, kind: Kind, kept_versions: &[u64]) -> Result<Outcome, EngineError> {
        Ok(match kind {
            Kind::Update(update) => self.update(update.changes, kept_versions),
            Kind::DeleteRange(span) => self.delete_range(&span)?,
            Kind::Tick(_) => Outcome::Done(self.version),
            Kind::Resolve(resolve) => self.resolve(resolve.attempt.unwrap_or_default())?,
            Kind::Prepare(prepare) => self.prepare(prepare),
            Kind::Commit(decision) => self.commit(decision),
            Kind::Abort(transaction) => self.abort(&transaction),
            Kind::Reject(reject) => Outcome::ConditionFailed(reject.failed.unwrap_or_default()),
            Kind::Finish(finish) => self.finish(&finish),
            Kind::Forget(transaction) => {
                self.ledger.forget(&transaction_key(Some(&transaction)));
                Outcome::Done(self.version)
            }
            Kind::SetExpiry(_)
            | Kind::Program(_)
            | Kind::Reclaim(_)
            | Kind::Archive(_)
            | Kind::Recall(_)
            | Kind::Evict(_) => blocked(Obstacle::Invalid),
        })
    }

    /// `None` if the request is new.
    fn earlier_outcome(&mut self) -> Option<Outcome> {
        let request = self.request?;
        self.batch.forget(self.replica, self.sessions.forget_silent());
        match self.sessions.judge(request) {
            Admission::New => None,
            Admission::Repeated(WriteOutcome::Written(version)) => Some(Outcome::Done(version)),
            Admission::Repeated(WriteOutcome::ConditionFailed { index, actual }) => {
                Some(Outcome::ConditionFailed(failure(index, actual)))
            }
            Admission::Undecided | Admission::Expired => Some(blocked(Obstacle::SessionExpired)),
            Admission::NoRoom => Some(blocked(Obstacle::TooManyClients)),
        }
    }

    /// Stores a final outcome in the request's session.
    fn remember(&mut self, outcome: &Outcome) {
        let (request, outcome) = match (self.request, operation::answer_of(outcome)) {
            (Some(request), Answer::Written { version }) => (request, WriteOutcome::Written(version)),
            (Some(request), Answer::ConditionFailed { index, actual }) => {
                (request, WriteOutcome::ConditionFailed { index, actual })
            }
            _ => return,
        };
        let (key, value) = records::encode_session(self.replica, &self.sessions.record(request, outcome));
        self.batch.records.push((key, Some(value)));
    }
}
