//! The operations that change records within one shard.

use bytes::Bytes;
use thermocline_engine::{Attributes, EngineError, RecordChange};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::{self, DetailedRecord, RecordType};
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

use super::{Cause, Scope, failure};
use crate::feed::Span;
use crate::machine::ShardStore;
use crate::operation::{Change, Obstacle, Outcome, Update, blocked, is_expired, plain, range_of, stored_type};
use crate::program::{self, RecordSource};

impl<S: ShardStore> Scope<'_, S> {
    pub(super) fn update(&mut self, update: Update) -> Result<Outcome, EngineError> {
        if let Some(refusal) = self.check(&update)? {
            return Ok(refusal);
        }
        update.changes.into_iter().for_each(|change| self.stage(change, 0, Cause::Change));
        Ok(Outcome::Done(self.version))
    }

    /// `None` if the update may be applied.
    pub(super) fn check(&mut self, update: &Update) -> Result<Option<Outcome>, EngineError> {
        if !update.changes.iter().all(|change| self.is_storable(change)) {
            return Ok(Some(blocked(Obstacle::Invalid)));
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
                return Ok(Some(Outcome::ConditionFailed(failure(index, actual))));
            }
        }
        Ok(None)
    }

    /// A change that the engine refuses would stop every replica.
    fn is_storable(&self, change: &Change) -> bool {
        (1..=MAX_KEY_BYTES).contains(&change.key.len())
            && self.range.contains(&change.key)
            && change.value.as_ref().is_none_or(|value| value.len() <= MAX_VALUE_BYTES)
    }

    pub(super) fn set_expiry(&mut self, set: wire::SetExpiry) -> Result<Outcome, EngineError> {
        match self.live(&set.key)?.filter(|record| record.r#type() != RecordType::Element) {
            None => Ok(Outcome::ConditionFailed(failure(0, None))),
            // The archive has the value only under its old version.
            Some(stub) if stub.r#type() == RecordType::Archived => {
                program::stubs_among(&[set.key], &self.batch.overlay.over(self.store))
            }
            Some(DetailedRecord { key, value, r#type, .. }) => {
                self.stage(Change { expiry: set.expiry, r#type, ..plain(key, Some(value)) }, 0, Cause::Change);
                Ok(Outcome::Done(self.version))
            }
        }
    }

    pub(super) fn run_program(&mut self, program: &wire::Program) -> Result<Outcome, EngineError> {
        let ran = program::run(program, self.range, self.now_ms(), &self.batch.overlay.over(self.store))?;
        *self.steps = self.steps.saturating_add(ran.steps);
        Ok(match self.update(Update { conditions: Vec::new(), changes: ran.changes })? {
            Outcome::Done(_) => ran.outcome,
            refusal => refusal,
        })
    }

    /// All earlier entries must be in the store.
    pub(super) fn delete_range(&mut self, span: &wire::Span) -> Result<Outcome, EngineError> {
        let Some(range) = range_of(span) else { return Ok(blocked(Obstacle::Invalid)) };
        self.store.delete_range(&range)?;
        if let Some(span) = Span::of(&range) {
            self.batch.recorded.delete_range(self.version, &span);
        }
        Ok(Outcome::Done(self.version))
    }

    pub(super) fn reclaim(&mut self, list: wire::RecordList) -> Result<(), EngineError> {
        for listed in list.records {
            if let Some(record) = self.unchanged(&listed)?
                && (is_expired(record.expires_at_ms, self.now_ms()) || record.r#type() == RecordType::Element)
            {
                self.stage(plain(listed.key, None), 0, Cause::Change);
            }
        }
        Ok(())
    }

    pub(super) fn archive(&mut self, list: wire::RecordList) -> Result<(), EngineError> {
        let mut stubs = list.records.into_iter().map(|listed| v1::Record { value: Bytes::new(), ..listed });
        stubs.try_for_each(|stub| self.relocate(stub, RecordType::Plain, RecordType::Archived))
    }

    pub(super) fn recall(&mut self, list: wire::RecordList) -> Result<(), EngineError> {
        list.records.into_iter().try_for_each(|listed| self.relocate(listed, RecordType::Archived, RecordType::Plain))
    }

    /// Changes a record's type and stored value. It keeps its expiry and the version that clients see.
    fn relocate(&mut self, listed: v1::Record, from: RecordType, to: RecordType) -> Result<(), EngineError> {
        let Some(record) = self.unchanged(&listed)?.filter(|record| record.r#type() == from) else { return Ok(()) };
        let expiry = Some(v1::Expiry { ttl_ms: 0, at_ms: record.expires_at_ms });
        let change = Change { expiry, r#type: to.into(), ..plain(listed.key, Some(listed.value)) };
        if self.is_storable(&change) && !is_expired(record.expires_at_ms, self.now_ms()) {
            self.stage(change, listed.version, Cause::Relocation);
        }
        Ok(())
    }

    /// The stored record, if it has the listed version and no lock.
    fn unchanged(&mut self, listed: &v1::Record) -> Result<Option<DetailedRecord>, EngineError> {
        let found = self.batch.overlay.over(self.store).record(&listed.key)?;
        Ok(found.filter(|record| record.version == listed.version && self.ledger.lock_of(&listed.key).is_none()))
    }

    fn live(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        let found = self.batch.overlay.over(self.store).record(key)?;
        Ok(found.filter(|record| !is_expired(record.expires_at_ms, self.now_ms())))
    }

    const fn now_ms(&self) -> u64 {
        self.ledger.header.clock_ms
    }

    /// Adds a change to the batch. A value that has already expired becomes a delete.
    pub(super) fn stage(&mut self, change: Change, visible_version: u64, cause: Cause) {
        let expires_at_ms = match change.expiry.unwrap_or_default() {
            v1::Expiry { ttl_ms: 0, at_ms } => at_ms,
            v1::Expiry { ttl_ms, .. } => self.now_ms().saturating_add(ttl_ms),
        };
        let record_type = stored_type(change.r#type());
        let value = change.value.filter(|_| !is_expired(expires_at_ms, self.now_ms()));
        let attributes = match value {
            Some(_) => Attributes { expires_at_ms, record_type, visible_version },
            None => Attributes { visible_version, ..Attributes::default() },
        };
        self.ledger.note_expiry(attributes.expires_at_ms);
        self.batch.overlay.push(RecordChange { key: change.key, value, version: self.version, attributes }, cause);
    }
}
