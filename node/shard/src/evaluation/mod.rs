//! Evaluation turns an operation that reads records into one that only writes. Internal to Thermocline's crates.
//!
//! The function `evaluate` is pure. The leader calls it for a [`Group`] of operations under their latches, and proposes the effects.
//! The state machine calls it for entries that were proposed without evaluation: by a released build, or in a mixed cluster.

mod group;
mod overlay;
mod reader;

use std::collections::BTreeSet;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::{self, DetailedRecord, RecordType};
use thermocline_structures::field_expiry::{Deadlines, with_key_expiry};
use thermocline_structures::keys::{self, Listed};

pub(crate) use self::group::{Context, Evaluated, GROUP_OPERATIONS};
pub(crate) use self::overlay::{Cause, Overlay};
pub use self::reader::{Attempt, Group, ReadFailure, RecordReader};
pub(crate) use self::reader::{Effects, Evaluator};
pub use crate::machine::Stored;
use crate::operation::{Change, Kind, Obstacle, Outcome, Update, are_storable, blocked, expires_at, is_expired, plain};
use crate::program::{self, RecordSource};

/// The result of evaluating one operation.
pub(crate) struct Evaluation {
    /// What apply carries out. The conditions of a prepare hold, and only name keys to lock.
    pub(crate) kind: Kind,
    /// If the changes move values to or from the archive: the version that each record keeps.
    pub(crate) kept_versions: Vec<u64>,
    /// The caller's outcome, if it is not that of `kind`. Sessions do not record it.
    pub(crate) reply: Option<Outcome>,
    /// The work of a program.
    pub(crate) steps: usize,
    /// The keys that a program used without declaring them.
    pub(crate) undeclared: Vec<Bytes>,
}

impl Evaluation {
    const fn of(kind: Kind) -> Self {
        Self { kind, kept_versions: Vec::new(), reply: None, steps: 0, undeclared: Vec::new() }
    }

    const fn changing(changes: Vec<Change>) -> Self {
        Self::of(Kind::Update(Update { conditions: Vec::new(), changes }))
    }

    fn replying(reply: Outcome) -> Self {
        Self { reply: Some(reply), ..Self::changing(Vec::new()) }
    }

    const fn rejecting(anchor: Bytes, failed: v1::ConditionFailed) -> Self {
        Self::of(Kind::Reject(wire::Reject { anchor, failed: Some(failed) }))
    }
}

/// Whether the outcome of an operation may depend on stored records.
#[must_use]
pub fn reads(kind: &Kind) -> bool {
    matches!(kind, Kind::Program(_) | Kind::SetExpiry(_)) || is_background(kind) || !conditions(kind).is_empty()
}

/// The keys that an operation may read, besides the elements of collections.
#[must_use]
pub fn read_keys(kind: &Kind) -> Vec<Bytes> {
    match kind {
        Kind::Program(program) => program.keys.clone(),
        Kind::SetExpiry(set) => vec![set.key.clone()],
        Kind::Reclaim(list) | Kind::Archive(list) | Kind::Recall(list) => {
            list.records.iter().map(|record| record.key.clone()).collect()
        }
        Kind::Evict(evict) => evict.records.iter().map(|record| record.key.clone()).collect(),
        _ => conditions(kind).iter().map(|condition| condition.key.clone()).collect(),
    }
}

pub(crate) const fn is_background(kind: &Kind) -> bool {
    matches!(kind, Kind::Reclaim(_) | Kind::Archive(_) | Kind::Recall(_) | Kind::Evict(_))
}

fn conditions(kind: &Kind) -> &[v1::Condition] {
    match kind {
        Kind::Update(update) | Kind::Prepare(wire::Prepare { update: Some(update), .. }) => &update.conditions,
        _ => &[],
    }
}

/// Removes the locked records from a background operation. It must precede the reads: a transaction may finish at any time.
pub(crate) fn skip_locked(kind: &mut Kind, is_locked: impl Fn(&[u8]) -> bool) {
    let records = match kind {
        Kind::Reclaim(list) | Kind::Archive(list) | Kind::Recall(list) => &mut list.records,
        Kind::Evict(evict) => &mut evict.records,
        _ => return,
    };
    records.retain(|record| !is_locked(&record.key));
}

pub(crate) fn failure(index: usize, actual: Option<u64>) -> v1::ConditionFailed {
    v1::ConditionFailed { index: u32::try_from(index).unwrap_or(u32::MAX), actual_version: actual.unwrap_or(0) }
}

/// Evaluates an operation at `now_ms`, in the shard with this range. No other transaction may hold a lock on its keys.
pub(crate) fn evaluate(
    kind: &Kind,
    range: &KeyRange,
    now_ms: u64,
    source: &impl RecordSource,
) -> Result<Evaluation, EngineError> {
    let shard = Shard { range, now_ms, source };
    Ok(match kind {
        Kind::Update(update) => {
            shard.refusal(update, |index| index)?.unwrap_or_else(|| Evaluation::changing(update.changes.clone()))
        }
        Kind::Prepare(wire::Prepare { update: Some(update), condition_indexes, .. }) => {
            let in_batch = |index: usize| condition_indexes.get(index).map_or(0, |index| *index as usize);
            shard.refusal(update, in_batch)?.unwrap_or_else(|| Evaluation::of(kind.clone()))
        }
        Kind::SetExpiry(set) => shard.set_expiry(set)?,
        Kind::Program(program) => shard.run(program)?,
        Kind::Reclaim(list) => shard.reclaim(list)?,
        Kind::Evict(evict) => shard.evict(&evict.records)?,
        Kind::Archive(list) => shard.relocate(list, RecordType::Plain, RecordType::Archived)?,
        Kind::Recall(list) => shard.relocate(list, RecordType::Archived, RecordType::Plain)?,
        _ => Evaluation::of(kind.clone()),
    })
}

/// The records of one shard at one time.
struct Shard<'a, S> {
    range: &'a KeyRange,
    now_ms: u64,
    source: &'a S,
}

impl<S: RecordSource> Shard<'_, S> {
    /// `None` if the update may be applied. `reported` maps the index of a condition to the one that its client knows.
    fn refusal(&self, update: &Update, reported: impl Fn(usize) -> usize) -> Result<Option<Evaluation>, EngineError> {
        if !are_storable(&update.changes, self.range) {
            return Ok(Some(Evaluation::replying(blocked(Obstacle::Invalid))));
        }
        for (index, condition) in update.conditions.iter().enumerate() {
            let actual = self.live(&condition.key)?.map(|record| record.version);
            let holds = match condition.expected {
                Some(Expected::Absent(_)) => actual.is_none(),
                Some(Expected::Exists(_)) => actual.is_some(),
                Some(Expected::VersionEquals(version)) => actual == Some(version),
                None => false,
            };
            if !holds {
                return Ok(Some(Evaluation::rejecting(condition.key.clone(), failure(reported(index), actual))));
            }
        }
        Ok(None)
    }

    fn set_expiry(&self, set: &wire::SetExpiry) -> Result<Evaluation, EngineError> {
        Ok(match self.live(&set.key)?.filter(|record| record.r#type() != RecordType::Element) {
            None => Evaluation::rejecting(set.key.clone(), failure(0, None)),
            // The archive has the value only under its old version.
            Some(stub) if stub.r#type() == RecordType::Archived => {
                Evaluation::replying(program::stubs_among(&[stub.key], self.source)?)
            }
            Some(hash) if hash.r#type() == RecordType::Collection && Deadlines::of_head(&hash.value).is_some() => {
                let (key, at_ms) = (hash.key.clone(), expires_at(set.expiry.unwrap_or_default(), self.now_ms));
                let head = with_key_expiry(program::entry_of(hash), at_ms);
                Evaluation::changing(vec![program::change_of((key, Some(head)))])
            }
            Some(DetailedRecord { key, value, r#type, .. }) => {
                Evaluation::changing(vec![Change { expiry: set.expiry, r#type, ..plain(key, Some(value)) }])
            }
        })
    }

    fn run(&self, program: &wire::Program) -> Result<Evaluation, EngineError> {
        let program::Ran { outcome, changes, steps, undeclared, .. } =
            program::run(program, self.range, self.now_ms, self.source)?;
        Ok(if are_storable(&changes, self.range) {
            Evaluation { reply: Some(outcome), steps, undeclared, ..Evaluation::changing(changes) }
        } else {
            Evaluation { steps, ..Evaluation::replying(blocked(Obstacle::Invalid)) }
        })
    }

    fn reclaim(&self, list: &wire::RecordList) -> Result<Evaluation, EngineError> {
        let (mut changes, mut changed) = (Vec::new(), BTreeSet::new());
        for listed in &list.records {
            if let Some(record) = self.source.record(&listed.key)?.filter(|record| record.version == listed.version)
                && (is_expired(record.expires_at_ms, self.now_ms) || record.r#type() == RecordType::Element)
                && changed.insert(&listed.key[..])
            {
                changes.push(Change { reclaims: true, ..plain(record.key, None) });
            }
        }
        Ok(Evaluation::changing(changes))
    }

    /// Deletes the live keys that still have their listed versions, and replies with them. Their elements become orphans.
    fn evict(&self, records: &[v1::Record]) -> Result<Evaluation, EngineError> {
        let (mut changes, mut evicted) = (Vec::new(), BTreeSet::new());
        for listed in records {
            // Only a write of its key changes a name record, so the key's latch and lock cover it.
            let name = keys::name_record(&listed.key);
            if keys::listed(&listed.key) != Listed::Internal
                && name.as_ref().is_none_or(|name| self.range.contains(name))
                && self.live(&listed.key)?.is_some_and(|record| record.version == listed.version)
                && evicted.insert(listed.key.clone())
            {
                changes.extend(std::iter::once(listed.key.clone()).chain(name).map(|key| plain(key, None)));
            }
        }
        let records = evicted.into_iter().map(|key| DetailedRecord { key, ..DetailedRecord::default() }).collect();
        let reply = Some(Outcome::Page(wire::Page { records, ..wire::Page::default() }));
        Ok(Evaluation { reply, ..Evaluation::changing(changes) })
    }

    /// Changes the type and the stored value of records. They keep their expiry and the version that clients see.
    fn relocate(&self, list: &wire::RecordList, from: RecordType, to: RecordType) -> Result<Evaluation, EngineError> {
        let (mut changes, mut kept_versions, mut changed) = (Vec::new(), Vec::new(), BTreeSet::new());
        for listed in &list.records {
            let is_listed = |record: &DetailedRecord| record.version == listed.version && record.r#type() == from;
            let Some(record) = self.live(&listed.key)?.filter(is_listed) else { continue };
            let value = if to == RecordType::Archived { Bytes::new() } else { listed.value.clone() };
            let expiry = Some(v1::Expiry { ttl_ms: 0, at_ms: record.expires_at_ms });
            let change = [Change { expiry, r#type: to.into(), ..plain(record.key, Some(value)) }];
            if are_storable(&change, self.range) && changed.insert(&listed.key[..]) {
                changes.extend(change);
                kept_versions.push(listed.version);
            }
        }
        Ok(Evaluation { kept_versions, ..Evaluation::changing(changes) })
    }

    fn live(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        Ok(self.source.record(key)?.filter(|record| !is_expired(record.expires_at_ms, self.now_ms)))
    }
}
