//! Changes that are not stored yet, and the view of the store through them.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_engine::{Attributes, EngineError, KeyRange, RecordChange};
use thermocline_proto::v1::DetailedRecord;

use crate::ledger::bounds;
use crate::operation::{Change, api_type, expires_at, is_expired, stored_type};
use crate::program::RecordSource;

/// Why a record is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Clients see a new value or none.
    Change,
    /// The same value moves to or from the archive.
    Relocation,
    /// A record that clients no longer see is deleted.
    Reclaim,
}

/// Changes in log order.
#[derive(Default)]
pub(crate) struct Overlay {
    pub(crate) changes: Vec<RecordChange>,
    /// One for each change.
    pub(crate) causes: Vec<Cause>,
    /// The positions of the changes that belong to a bulk load, ascending.
    bulk: Vec<usize>,
    /// Whether an operation has read the store.
    is_read: bool,
    /// The latest change of each key among the first `indexed`. Blind writes never need it.
    latest: BTreeMap<Bytes, usize>,
    indexed: usize,
    /// Of the changes' keys and values.
    pub(crate) bytes: usize,
}

impl Overlay {
    /// Adds a change with its stored and its visible version, and returns its expiry. A value that has expired becomes a delete.
    pub(crate) fn stage(&mut self, change: Change, now_ms: u64, versions: (u64, u64), cause: Cause) -> u64 {
        let (version, visible_version) = versions;
        let expires_at_ms = expires_at(change.expiry.unwrap_or_default(), now_ms);
        let record_type = stored_type(change.r#type());
        let value = change.value.filter(|_| !is_expired(expires_at_ms, now_ms));
        let attributes = match value {
            Some(_) => Attributes { expires_at_ms, record_type, visible_version },
            None => Attributes { visible_version, ..Attributes::default() },
        };
        self.bytes += change.key.len() + value.as_ref().map_or(0, Bytes::len);
        self.bulk.extend(change.bulk.then_some(self.changes.len()));
        self.changes.push(RecordChange { key: change.key, value, version, attributes });
        self.causes.push(cause);
        attributes.expires_at_ms
    }

    /// The positions of the changes that the store may keep before the applied index. None after a read, whose replay would see them.
    pub(crate) fn bulk(&self) -> &[usize] {
        if self.is_read { &[] } else { &self.bulk }
    }

    /// The keys whose changes clients can see, with repeats.
    pub(crate) fn written_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.changes
            .iter()
            .zip(&self.causes)
            .filter(|(_, cause)| **cause == Cause::Change)
            .map(|(change, _)| &change.key)
    }

    pub(crate) fn over<'a, S>(&'a mut self, store: &'a S) -> Overlaid<'a, S> {
        let unindexed = self.changes.iter().enumerate().skip(self.indexed);
        self.latest.extend(unindexed.map(|(position, change)| (change.key.clone(), position)));
        self.indexed = self.changes.len();
        self.is_read = true;
        Overlaid { overlay: self, store }
    }

    fn record_at(&self, position: usize) -> Option<DetailedRecord> {
        let RecordChange { key, value, version, attributes, .. } = self.changes.get(position)?;
        Some(DetailedRecord {
            key: key.clone(),
            value: value.clone()?,
            version: if attributes.visible_version == 0 { *version } else { attributes.visible_version },
            expires_at_ms: attributes.expires_at_ms,
            r#type: api_type(attributes.record_type).into(),
        })
    }
}

/// The store as it will be after the changes.
pub(crate) struct Overlaid<'a, S> {
    overlay: &'a Overlay,
    store: &'a S,
}

impl<S> Overlaid<'_, S> {
    pub(super) fn has_change(&self, key: &[u8]) -> bool {
        self.overlay.latest.contains_key(key)
    }

    /// Whether the latest change of a key gives it a value.
    pub(super) fn has_put(&self, key: &[u8]) -> bool {
        self.overlay.latest.get(key).is_some_and(|position| self.overlay.changes[*position].value.is_some())
    }
}

impl<S: RecordSource> RecordSource for Overlaid<'_, S> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        match self.overlay.latest.get(key) {
            Some(position) => Ok(self.overlay.record_at(*position)),
            None => self.store.record(key),
        }
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        let changed = self.overlay.latest.range::<[u8], _>(bounds(range));
        // Each change may hide one stored record.
        let mut records = self.store.records(range, reverse, limit.saturating_add(changed.clone().count()))?;
        records.retain(|record| !self.overlay.latest.contains_key(&record.key));
        records.extend(changed.filter_map(|(_, position)| self.overlay.record_at(*position)));
        records.sort_by(|left, right| if reverse { right.key.cmp(&left.key) } else { left.key.cmp(&right.key) });
        records.truncate(limit);
        Ok(records)
    }

    fn before_long_work(&self) -> Result<(), EngineError> {
        self.store.before_long_work()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_has_read_the_store_has_no_bulk_changes() {
        let mut overlay = Overlay::default();
        overlay.stage(Change { bulk: true, ..Change::default() }, 0, (1, 0), Cause::Change);
        assert_eq!(overlay.bulk(), [0_usize]);
        assert!(!overlay.over(&()).has_change(b"other"));
        assert!(overlay.bulk().is_empty());
    }
}
