//! Applies operations. Unlike plain writes, whose conditions the engine checks, they are decided here: by the ledger's clock and
//! locks, and by the records as the batch has left them. Once a shard's ledger is active, its plain writes take this path too.

mod overlay;
mod participant;
#[cfg(test)]
mod tests;
mod updates;

use thermocline_engine::{EngineError, KeyRange, MAX_VERSION, WriteOutcome};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;

pub(super) use self::overlay::{Cause, Overlay};
use super::writing::Batch;
use super::{Answer, Applied, Machine, MachineError, ShardStore, records};
use crate::ReplicaId;
use crate::ledger::{LedgerState, transaction_key};
use crate::operation::{self, Kind, Obstacle, Operation, Outcome, blocked};
use crate::session::{Admission, Election, RequestId, Sessions};

/// A small operation can write or return megabytes. Once an entry has produced this much, further such operations are sent back for a
/// retry. Replicas must agree on this number.
const OUTPUT_BYTES: usize = 8 << 20;
/// The same limit for the work of programs, which can read much and produce nothing.
const PROGRAM_STEPS: usize = 500_000;

/// What one operation may read and change.
struct Scope<'a, S> {
    replica: ReplicaId,
    store: &'a S,
    range: &'a KeyRange,
    ledger: &'a mut LedgerState,
    sessions: &'a mut Sessions,
    batch: &'a mut Batch,
    /// The work of the entry's programs so far.
    steps: &'a mut usize,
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

    /// Applies an entry of operations on a data replica.
    pub(super) fn operate(
        &mut self,
        (index, election): (u64, Election),
        entry: wire::Operations,
        batch: &mut Batch,
        applied: &mut [Applied],
    ) -> Result<Vec<Outcome>, MachineError> {
        // A range delete goes to the store at once, before the applied index. It must be alone, so that a replay is harmless.
        let may_delete_range = matches!(entry.operations[..], [Operation { kind: Some(Kind::DeleteRange(_)), .. }]);
        if may_delete_range || !batch.entries.is_empty() || batch.overlay.bytes > OUTPUT_BYTES {
            self.write(std::mem::take(batch), applied)?;
        }
        self.pass_time(election, entry.at_millis, batch);
        if self.jobs.frozen().is_none() {
            self.ledger.advance(entry.wall_ms);
        }
        let (replica, staged_before, mut replied, mut steps) = (self.replica, batch.overlay.bytes, 0, 0);
        let mut outcomes = Vec::with_capacity(entry.operations.len());
        for (number, operation) in entry.operations.into_iter().enumerate() {
            let is_over_budget = batch.overlay.bytes - staged_before + replied > OUTPUT_BYTES || steps > PROGRAM_STEPS;
            let outcome = match operation.kind {
                Some(Kind::DeleteRange(_)) if !may_delete_range => blocked(Obstacle::Invalid),
                Some(Kind::Program(_) | Kind::SetExpiry(_)) if is_over_budget => blocked(Obstacle::Locked),
                _ => match self.operate_one(operation, self.version(index, number), batch, &mut steps) {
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
        operation: Operation,
        version: Option<u64>,
        batch: &mut Batch,
        steps: &mut usize,
    ) -> Result<Outcome, EngineError> {
        let epoch = self.descriptor.as_ref().map_or(0, |descriptor| descriptor.epoch.0);
        let Some(descriptor) = self.descriptor.as_ref().filter(|_| epoch == operation.epoch) else {
            return Ok(Outcome::WrongEpoch(epoch));
        };
        let (request, range) = (operation::request_of(&operation), &descriptor.range);
        let obstacle = match (operation.kind, version) {
            _ if self.jobs.frozen().is_some() => Obstacle::Frozen,
            (None, _) => Obstacle::Invalid,
            (Some(kind), _) if !lies_within(&kind, range) => Obstacle::OutOfRange,
            (Some(kind), _) if self.ledger.blocks(&kind) => Obstacle::Locked,
            (_, None) => Obstacle::VersionsExhausted,
            (Some(kind), Some(version)) => {
                let (ledger, sessions) = (&mut self.ledger, &mut self.sessions);
                let (replica, store) = (self.replica, &*self.store);
                return Scope { replica, store, range, ledger, sessions, batch, steps, request, version }.run(kind);
            }
        };
        Ok(blocked(obstacle))
    }
}

fn lies_within(kind: &Kind, range: &KeyRange) -> bool {
    match kind {
        Kind::Update(update) => operation::keys_of(update).all(|key| range.contains(key)),
        kind => operation::extent(kind).is_some_and(|keys| range.covers(&keys)),
    }
}

impl<S: ShardStore> Scope<'_, S> {
    fn run(mut self, kind: Kind) -> Result<Outcome, EngineError> {
        let done = |version| move |()| Outcome::Done(version);
        match kind {
            Kind::Update(update) => self.once(|scope| scope.update(update)),
            Kind::SetExpiry(set) => self.once(|scope| scope.set_expiry(set)),
            Kind::Program(program) => self.run_program(&program),
            Kind::DeleteRange(span) => self.delete_range(&span),
            Kind::Tick(_) => Ok(Outcome::Done(self.version)),
            Kind::Prepare(prepare) => self.once(|scope| scope.prepare(prepare)),
            Kind::Commit(decision) => Ok(self.commit(decision)),
            Kind::Abort(transaction) => Ok(self.abort(&transaction)),
            Kind::Reject(reject) => self.once(|_| Ok(Outcome::ConditionFailed(reject.failed.unwrap_or_default()))),
            Kind::Finish(finish) => Ok(self.finish(&finish)),
            Kind::Forget(transaction) => {
                self.ledger.forget(&transaction_key(Some(&transaction)));
                Ok(Outcome::Done(self.version))
            }
            Kind::Reclaim(list) => self.reclaim(list).map(done(self.version)),
            Kind::Archive(list) => self.archive(list).map(done(self.version)),
            Kind::Recall(list) => self.recall(list).map(done(self.version)),
        }
    }

    /// Does the work unless the session knows the request.
    fn once(&mut self, work: impl FnOnce(&mut Self) -> Result<Outcome, EngineError>) -> Result<Outcome, EngineError> {
        if let Some(earlier) = self.earlier_outcome() {
            return Ok(earlier);
        }
        let outcome = work(self)?;
        self.remember(&outcome);
        Ok(outcome)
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

fn failure(index: usize, actual: Option<u64>) -> v1::ConditionFailed {
    v1::ConditionFailed { index: u32::try_from(index).unwrap_or(u32::MAX), actual_version: actual.unwrap_or(0) }
}
