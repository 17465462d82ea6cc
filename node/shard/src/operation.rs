//! The log commands of operations and effects (`thermocline/replica/v1/operations.proto`), and pure functions over its messages.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use thermocline_engine::{KeyRange, Mutation};
use thermocline_proto::replica::v1 as wire;
pub use thermocline_proto::replica::v1::operation::Kind;
pub use thermocline_proto::replica::v1::outcome::Kind as Outcome;
pub use thermocline_proto::replica::v1::{Change, Obstacle, Operation, Update};
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES, v1};

use crate::answer::Answer;
use crate::command::{DecodeError, Write, condition, known_condition};
use crate::job::Jobs;
pub use crate::record_type::{api_type, is_string_head, stored_type};
use crate::session::{ClientId, RequestId};
use crate::{Epoch, MAX_WRITES_PER_ENTRY, ShardDescriptor};

/// Fields 11 and 12, with a length.
const OPERATIONS_TAG: u8 = 11 << 3 | 2;
const EFFECTS_TAG: u8 = 12 << 3 | 2;

/// Whether an encoded command is a list of operations or effects.
pub(crate) const fn is_command(bytes: &[u8]) -> bool {
    matches!(bytes, [OPERATIONS_TAG | EFFECTS_TAG, ..])
}

pub(crate) fn encode(operations: wire::Operations) -> Bytes {
    wire::OperationsCommand { operations: Some(operations) }.encode_to_vec().into()
}

pub(crate) fn encode_effects(effects: wire::Effects) -> Bytes {
    wire::EffectsCommand { effects: Some(effects) }.encode_to_vec().into()
}

/// An operation as it is. If it reads, apply evaluates it.
pub(crate) fn unevaluated(operation: Operation) -> wire::Effect {
    wire::Effect { operation: Some(operation), ..wire::Effect::default() }
}

/// Decodes both commands.
pub(crate) fn decode(bytes: Bytes) -> Result<wire::Effects, DecodeError> {
    let entry = if bytes.first() == Some(&EFFECTS_TAG) {
        wire::EffectsCommand::decode(bytes)?.effects.unwrap_or_default()
    } else {
        let wire::Operations { at_millis, wall_ms, operations } =
            wire::OperationsCommand::decode(bytes)?.operations.unwrap_or_default();
        // Operations always start the shard's clock.
        wire::Effects { at_millis, wall_ms: wall_ms.max(1), effects: operations.into_iter().map(unevaluated).collect() }
    };
    if entry.effects.len() > MAX_WRITES_PER_ENTRY {
        return Err(DecodeError::Content("more operations than one entry allows"));
    }
    if entry.effects.iter().any(|effect| effect.operation.as_ref().is_none_or(|operation| operation.kind.is_none())) {
        return Err(DecodeError::Content("an operation that this version does not support"));
    }
    Ok(entry)
}

/// An operation without an epoch. The replica that proposes it sets that.
#[must_use]
pub fn new(kind: Kind, request: Option<RequestId>) -> Operation {
    let id = |id: RequestId| v1::RequestId { client: Bytes::copy_from_slice(&id.client.0), sequence: id.sequence };
    let (request_id, retry) = (request.map(id), request.is_some_and(|id| id.retry));
    Operation { request_id, retry, kind: Some(kind), ..Operation::default() }
}

pub(crate) fn request_of(operation: &Operation) -> Option<RequestId> {
    let id = operation.request_id.as_ref()?;
    let client = ClientId(id.client.as_ref().try_into().ok()?);
    Some(RequestId { client, sequence: id.sequence, retry: operation.retry })
}

/// A put of a plain value that never expires, or a delete.
#[must_use]
pub fn plain(key: Bytes, value: Option<Bytes>) -> Change {
    Change { key, value, ..Change::default() }
}

impl From<Write> for Operation {
    fn from(write: Write) -> Self {
        let update = Update {
            conditions: write.conditions.iter().map(condition).collect(),
            changes: write.mutations.iter().map(|one| plain(one.key().clone(), one.value().cloned())).collect(),
        };
        Self { epoch: write.epoch.0, ..new(Kind::Update(update), write.request) }
    }
}

/// A change that the engine refuses would stop every replica.
pub(crate) fn are_storable(changes: &[Change], range: &KeyRange) -> bool {
    changes.iter().all(|change| {
        (1..=MAX_KEY_BYTES).contains(&change.key.len())
            && range.contains(&change.key)
            && change.value.as_ref().is_none_or(|value| value.len() <= MAX_VALUE_BYTES)
    })
}

/// Whether a valid [`Write`] can express an operation.
pub(crate) fn is_plain_write(kind: &Kind) -> bool {
    let Kind::Update(Update { conditions, changes }) = kind else { return false };
    let is_plain = |change: &Change| {
        change.expiry.unwrap_or_default() == v1::Expiry::default() && change.r#type() == v1::RecordType::Plain
    };
    changes.iter().all(is_plain)
        && are_storable(changes, &KeyRange::all())
        && conditions.iter().all(|condition| known_condition(condition.clone()).is_ok())
}

/// Converts an operation that [`is_plain_write`].
pub(crate) fn write_of(operation: Operation) -> Option<Write> {
    let (request, epoch) = (request_of(&operation), Epoch(operation.epoch));
    let Some(Kind::Update(Update { conditions, changes })) = operation.kind else { return None };
    let mutation = |Change { key, value, .. }| match value {
        Some(value) => Mutation::Put { key, value },
        None => Mutation::Delete { key },
    };
    let conditions = conditions.into_iter().map(known_condition).collect::<Result<_, _>>().ok()?;
    Some(Write { request, epoch, conditions, mutations: changes.into_iter().map(mutation).collect() })
}

/// Whether a repeated request gets its first outcome from the session. A commit consults the session itself.
pub(crate) const fn has_session(kind: &Kind) -> bool {
    matches!(kind, Kind::Update(_) | Kind::SetExpiry(_) | Kind::Prepare(_) | Kind::Reject(_))
}

/// The range of the shard if it accepts the operation, or else the refusal.
#[allow(clippy::result_large_err, reason = "callers return the outcome unboxed")]
pub(crate) fn range_for<'a>(
    operation: &Operation,
    descriptor: Option<&'a ShardDescriptor>,
    jobs: &Jobs,
) -> Result<&'a KeyRange, Outcome> {
    let epoch = descriptor.map_or(0, |descriptor| descriptor.epoch.0);
    let range = &descriptor.filter(|_| epoch == operation.epoch).ok_or(Outcome::WrongEpoch(epoch))?.range;
    let is_within = match &operation.kind {
        _ if jobs.frozen().is_some() => return Err(blocked(Obstacle::Frozen)),
        None => return Err(blocked(Obstacle::Invalid)),
        Some(Kind::Update(update)) => keys_of(update).all(|key| range.contains(key)),
        Some(Kind::Program(wire::Program { keys, .. })) => {
            !keys.is_empty() && keys.iter().all(|key| range.contains(key))
        }
        Some(kind) => extent(kind).is_some_and(|keys| range.covers(&keys)),
    };
    if is_within { Ok(range) } else { Err(blocked(Obstacle::OutOfRange)) }
}

/// The keys of an update's conditions and changes.
pub fn keys_of(update: &Update) -> impl Iterator<Item = &Bytes> + Clone {
    update.conditions.iter().map(|one| &one.key).chain(update.changes.iter().map(|one| &one.key))
}

/// The keys that a prepare locks, with repeats.
#[doc(hidden)]
pub fn locked_by(prepare: &wire::Prepare) -> impl Iterator<Item = &Bytes> + Clone {
    let with_receipts = prepare.receipts.iter().map(|receipt| &receipt.key);
    prepare.update.iter().flat_map(keys_of).chain(&prepare.lock_keys).chain(with_receipts)
}

/// Whether a prepare needs the locks that its transaction has taken earlier, instead of taking any.
pub(crate) fn continues_locks(prepare: &wire::Prepare) -> bool {
    matches!(prepare.mode(), wire::PrepareMode::Stage | wire::PrepareMode::Renew)
}

/// How long an operation that [`yields`] waits for its keys. That usually outlasts the locks of a committed transaction.
#[doc(hidden)]
pub const YIELD_AFTER: Duration = Duration::from_millis(25);

/// Whether an operation could deadlock if it kept waiting for its keys. Its outcome is then [`Obstacle::Locked`].
#[doc(hidden)]
#[must_use]
pub fn yields(kind: &Kind) -> bool {
    matches!(kind, Kind::Prepare(prepare) if prepare.mode() == wire::PrepareMode::Yield)
}

/// Whether an operation is a program that may use undeclared keys. Only a leader can evaluate it: replicas might disagree.
#[doc(hidden)]
#[must_use]
pub fn is_dynamic(kind: &Kind) -> bool {
    matches!(kind, Kind::Program(program) if thermocline_structures::is_dynamic(&program.code))
}

/// The smallest range that has all keys. `None` without keys.
pub fn hull<'a>(keys: impl Iterator<Item = &'a Bytes> + Clone) -> Option<KeyRange> {
    let (first, last) = (keys.clone().min()?, keys.max()?);
    KeyRange::new(first.as_ref(), [last.as_ref(), &[0]].concat())
}

/// The range that an operation's shard must cover. `None` if the operation is malformed.
#[must_use]
pub fn extent(kind: &Kind) -> Option<KeyRange> {
    match kind {
        Kind::Update(update) => hull(keys_of(update)),
        Kind::Prepare(prepare) => hull(locked_by(prepare)),
        Kind::Program(program) => hull(program.keys.iter()),
        Kind::SetExpiry(wire::SetExpiry { key, .. })
        | Kind::Tick(key)
        | Kind::Resolve(wire::Resolve { key, .. })
        | Kind::Reject(wire::Reject { anchor: key, .. }) => Some(KeyRange::single(key)),
        Kind::Commit(decision) => Some(KeyRange::single(&decision.transaction.as_ref()?.anchor)),
        Kind::Abort(transaction) | Kind::Forget(transaction) => Some(KeyRange::single(&transaction.anchor)),
        Kind::DeleteRange(span) => range_of(span),
        Kind::Finish(finish) => range_of(finish.span.as_ref()?),
        Kind::Reclaim(list) | Kind::Archive(list) | Kind::Recall(list) => {
            hull(list.records.iter().map(|record| &record.key))
        }
        Kind::Evict(evict) => hull(evict.records.iter().map(|record| &record.key)),
    }
}

/// `None` if the span ends before it starts.
#[must_use]
pub fn range_of(span: &wire::Span) -> Option<KeyRange> {
    KeyRange::new(span.start.as_ref(), span.end.as_ref())
}

/// The message of a range.
#[must_use]
pub fn span_of(range: &KeyRange) -> wire::Span {
    let end = range.end().unwrap_or_default();
    wire::Span { start: Bytes::copy_from_slice(range.start()), end: Bytes::copy_from_slice(end) }
}

/// The outcome of an operation that had no effect.
#[must_use]
pub const fn blocked(obstacle: Obstacle) -> Outcome {
    Outcome::Obstacle(obstacle as i32)
}

/// The answer to a plain write. [`Answer`] is exhaustive, so a lock appears as `Frozen`, which also means "send it again".
#[must_use]
pub fn answer_of(outcome: &Outcome) -> Answer {
    match *outcome {
        Outcome::Done(version) => Answer::Written { version },
        Outcome::ConditionFailed(v1::ConditionFailed { index, actual_version }) => {
            Answer::ConditionFailed { index: index as usize, actual: (actual_version != 0).then_some(actual_version) }
        }
        Outcome::WrongEpoch(now) => Answer::WrongEpoch { now: Epoch(now) },
        Outcome::Obstacle(obstacle) => match Obstacle::try_from(obstacle).unwrap_or_default() {
            Obstacle::Frozen | Obstacle::Locked | Obstacle::Aborted => Answer::Frozen,
            Obstacle::SessionExpired => Answer::Expired,
            Obstacle::TooManyClients => Answer::TooManyClients,
            Obstacle::VersionsExhausted => Answer::VersionsExhausted,
            Obstacle::OutOfRange | Obstacle::Invalid => Answer::OutOfRange,
        },
        // No write has these outcomes.
        Outcome::Reply(_) | Outcome::Prepared(_) | Outcome::Archived(_) | Outcome::Page(_) => Answer::Expired,
    }
}

/// The inverse of [`answer_of`].
pub(crate) fn outcome_of(answer: &Answer) -> Outcome {
    match *answer {
        Answer::Written { version } => Outcome::Done(version),
        Answer::ConditionFailed { index, actual } => Outcome::ConditionFailed(v1::ConditionFailed {
            index: u32::try_from(index).unwrap_or(u32::MAX),
            actual_version: actual.unwrap_or(0),
        }),
        Answer::WrongEpoch { now } => Outcome::WrongEpoch(now.0),
        Answer::OutOfRange => blocked(Obstacle::OutOfRange),
        Answer::Frozen => blocked(Obstacle::Frozen),
        Answer::Expired => blocked(Obstacle::SessionExpired),
        Answer::TooManyClients => blocked(Obstacle::TooManyClients),
        Answer::VersionsExhausted => blocked(Obstacle::VersionsExhausted),
    }
}

/// The deadline of a record that is written at `now_ms`. 0: it has none.
pub(crate) const fn expires_at(expiry: v1::Expiry, now_ms: u64) -> u64 {
    if expiry.ttl_ms == 0 { expiry.at_ms } else { now_ms.saturating_add(expiry.ttl_ms) }
}

/// Whether a record with this expiry is gone at `now_ms`.
#[must_use]
pub const fn is_expired(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
}

/// A stored record with its attributes.
#[must_use]
pub fn detailed(key: Bytes, record: thermocline_engine::Record) -> v1::DetailedRecord {
    let attributes = record.value.attributes();
    v1::DetailedRecord {
        key,
        value: record.value.into(),
        version: record.version,
        expires_at_ms: attributes.expires_at_ms,
        r#type: api_type(attributes.record_type).into(),
    }
}

/// The bytes that an operation adds to the store, as far as they are known before it is applied. `None` for the operations that
/// free space or locks, which must get through on a full node.
#[must_use]
pub fn put_bytes(kind: &Kind) -> Option<usize> {
    let of = |update: &Update| {
        let adding = update.changes.iter().filter(|one| !one.frees_space);
        adding.filter_map(|one| Some(one.key.len() + one.value.as_ref()?.len())).sum()
    };
    match kind {
        Kind::Update(update) => Some(of(update)),
        Kind::Prepare(prepare) => prepare.update.as_ref().map(of),
        Kind::Program(program) if thermocline_structures::only_deletes(&program.code) => Some(0),
        Kind::SetExpiry(_) => Some(0),
        Kind::Program(_) | Kind::Recall(_) => Some(kind.encoded_len()),
        _ => None,
    }
}
