//! Evaluates operations in order, each on the changes of those before it, and states when their effects are valid. Pure.

use std::cell::Cell;

use bytes::Bytes;
use prost::Message;
use thermocline_engine::{EngineError, KeyRange};
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::{self, DetailedRecord};
use thermocline_structures::Output;

use super::{Cause, Evaluation, Overlay, conditions, evaluate};
use crate::operation::{Kind, Operation, Outcome, expires_at, has_session, is_dynamic, unevaluated};
use crate::program::{RecordSource, foreign_key, staging_key};
use crate::session::receipt::{self, EXPIRED};

/// The effects of a group share one log entry. It ends at this many operations, bytes of effects and replies, or program steps.
pub(crate) const GROUP_OPERATIONS: usize = 512;
const GROUP_BYTES: usize = 1 << 20;
const GROUP_STEPS: usize = 100_000;
/// Each replica holds several copies of an entry, also when it replays its log, and the smallest node has room for two of the largest
/// values. A program with a larger effect is logged unevaluated, or refused if it is dynamic.
const MAX_EFFECT_BYTES: usize = 2 * MAX_VALUE_BYTES - GROUP_BYTES;
const EFFECT_TOO_LARGE: &str = "ERR a script or a SORT with patterns may write at most 15 MiB; nothing was written";
/// The memory of a change besides its encoding.
const CHANGE_BYTES: usize = size_of::<wire::Change>();
/// Stands for the version of a change that is not in the log yet. No record has it, so it fails every `WATCH`.
const UNASSIGNED: u64 = u64::MAX;

/// Where and when the leader evaluates.
pub(crate) struct Context<'a> {
    pub(crate) range: &'a KeyRange,
    pub(crate) term: u64,
    /// 0 in a shard without a clock.
    pub(crate) now_ms: u64,
}

/// An operation's effect, and the part of its outcome that stays on the leader.
#[derive(Debug)]
pub(crate) struct Evaluated {
    pub(crate) effect: wire::Effect,
    /// The caller's outcome if the effect is applied.
    pub(crate) reply: Option<Outcome>,
    /// The memory of both.
    pub(crate) bytes: usize,
    /// The keys that the operation used without declaring them. It needs their latches too.
    pub(crate) undeclared: Vec<Bytes>,
}

impl Evaluated {
    /// Whether the operation has stopped at a key of another shard, or to stage. Its effect is empty, and must not be proposed.
    pub(crate) fn needs_coordinator(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| foreign_key(reply).is_some() || staging_key(reply).is_some())
    }
}

impl Context<'_> {
    /// Evaluates the first operation, and as many of the next as can share its entry. Prepares and background operations must be alone.
    /// Steps do not measure the work of a script, so the group also ends after one once it `is_late`.
    pub(crate) fn evaluate(
        &self,
        operations: &[Operation],
        stored: &impl RecordSource,
        is_late: impl Fn() -> bool,
    ) -> Result<Vec<Evaluated>, EngineError> {
        let (mut overlay, mut bytes, mut steps, mut follows) = (Overlay::default(), 0, 0, false);
        let mut all = Vec::<Evaluated>::with_capacity(operations.len());
        for operation in operations {
            let kind = operation.kind.as_ref();
            let kind = kind.ok_or_else(|| EngineError::Invalid("an operation has no kind".to_owned()))?;
            if bytes >= GROUP_BYTES || steps >= GROUP_STEPS {
                break;
            }
            if let Some(Kind::Update(last)) = all.last().and_then(|last| last.effect.operation.as_ref()?.kind.as_ref())
            {
                for change in &last.changes {
                    overlay.stage(change.clone(), self.now_ms, (UNASSIGNED, 0), Cause::Change);
                }
            }
            let records = overlay.over(stored);
            // Such a condition compares or reports a version that only apply assigns.
            let needs_version =
                |one: &v1::Condition| !matches!(one.expected, Some(Expected::Exists(_))) && records.has_put(&one.key);
            if conditions(kind).iter().any(needs_version) {
                break;
            }
            // Only apply changes a watch token.
            if matches!(kind, Kind::Program(program) if program.watches.iter().any(|one| records.has_change(&one.key)))
            {
                break;
            }
            let source = Expiries { records, now_ms: self.now_ms, next_ms: Cell::new(None) };
            let evaluation = evaluate(kind, self.range, self.now_ms, &source)?;
            steps += evaluation.steps;
            let evaluated = self.effect_of(operation, evaluation, source.next_ms.get(), follows);
            follows |= !evaluated.needs_coordinator();
            bytes += evaluated.bytes;
            all.push(evaluated);
            if is_dynamic(kind) && is_late() {
                break;
            }
        }
        Ok(all)
    }

    /// The effect of an operation that turns out to read nothing, such as a plain `SET`.
    pub(crate) fn evaluate_blind(&self, operation: &Operation) -> Option<Evaluated> {
        let kind = operation.kind.as_ref().filter(|kind| !is_dynamic(kind))?;
        let evaluation = evaluate(kind, self.range, self.now_ms, &NoRecords).ok()?;
        Some(self.effect_of(operation, evaluation, None, false))
    }

    fn effect_of(&self, of: &Operation, evaluation: Evaluation, until_ms: Option<u64>, follows: bool) -> Evaluated {
        let Evaluation { mut kind, kept_versions, reply, undeclared, .. } = evaluation;
        let mut bytes = 0;
        if let Kind::Update(update) = &mut kind {
            bytes += update.changes.len() * CHANGE_BYTES;
            // The next operation of the group must see the deadline that is stored.
            for expiry in update.changes.iter_mut().filter_map(|change| change.expiry.as_mut()) {
                *expiry = v1::Expiry { ttl_ms: 0, at_ms: expires_at(*expiry, self.now_ms) };
            }
        }
        let request_id = of.request_id.clone().filter(|_| reply.is_none() && of.kind.as_ref().is_some_and(has_session));
        let has_changes = matches!(&kind, Kind::Update(update) if !update.changes.is_empty());
        let operation = Some(Operation { request_id, kind: Some(kind), ..*of });
        let guard = wire::Guard { term: self.term, from_ms: self.now_ms, until_ms: until_ms.unwrap_or(0), follows };
        let mut effect = wire::Effect { operation, guard: Some(guard), kept_versions, receipt: None };
        bytes += effect.encoded_len();
        if bytes > MAX_EFFECT_BYTES && of.kind.as_ref().is_some_and(is_dynamic) {
            let refusal = Evaluation::replying(Outcome::Reply(Output::refused(EFFECT_TOO_LARGE)));
            return self.effect_of(of, refusal, None, follows);
        }
        if bytes > MAX_EFFECT_BYTES
            && let Some(Kind::Program(program)) = &of.kind
        {
            // Apply cannot check watch tokens. Older builds refuse a guarded program, and an attempt id proves that none is left.
            let guard = (!program.watches.is_empty() && of.attempt.is_some()).then_some(guard);
            let effect = wire::Effect { guard, ..unevaluated(of.clone()) };
            // Its size still ends the group, and reserves the memory that apply needs.
            return Evaluated { effect, reply: None, bytes, undeclared };
        }
        if let Some(receipt) = reply.as_ref().filter(|_| has_changes && of.attempt.is_some()).and_then(receipt::of) {
            let receipt = if bytes + receipt.encoded_len() > MAX_EFFECT_BYTES { EXPIRED } else { receipt };
            bytes += receipt.encoded_len();
            effect.receipt = Some(wire::Receipt { kind: Some(receipt) });
        }
        Evaluated { bytes: bytes + reply.as_ref().map_or(0, Outcome::encoded_len), effect, reply, undeclared }
    }
}

/// Notes when the first of the live records and hash fields that were read expires.
struct Expiries<S> {
    records: S,
    now_ms: u64,
    next_ms: Cell<Option<u64>>,
}

impl<S: RecordSource> RecordSource for Expiries<S> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        let found = self.records.record(key)?;
        let expiry = found.as_ref().map(|record| record.expires_at_ms).filter(|at_ms| *at_ms > self.now_ms);
        self.next_ms.set(self.next_ms.get().into_iter().chain(expiry).min());
        Ok(found)
    }

    /// Only elements are scanned, and they do not expire.
    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        self.records.records(range, reverse, limit)
    }

    fn before_long_work(&self) -> Result<(), EngineError> {
        self.records.before_long_work()
    }

    fn note_deadline(&self, at_ms: u64) {
        self.next_ms.set(self.next_ms.get().into_iter().chain([at_ms]).min());
    }
}

/// Fails every read. The error is discarded, so it allocates no message.
struct NoRecords;

impl RecordSource for NoRecords {
    fn record(&self, _: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        Err(EngineError::Invalid(String::new()))
    }

    fn records(&self, _: &KeyRange, _: bool, _: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        Err(EngineError::Invalid(String::new()))
    }
}
