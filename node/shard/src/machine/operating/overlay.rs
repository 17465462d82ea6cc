//! The changes of a batch that are not stored yet, and the view of the store through them.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange, RecordChange};
use thermocline_proto::v1::DetailedRecord;

use crate::ledger::bounds;
use crate::machine::ShardStore;
use crate::operation::api_type;
use crate::program::RecordSource;

/// Why a record is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::machine) enum Cause {
    /// Clients see a new value or none.
    Change,
    /// The same value moves to or from the archive.
    Relocation,
}

/// Changes in log order.
#[derive(Default)]
pub(in crate::machine) struct Overlay {
    pub(in crate::machine) changes: Vec<RecordChange>,
    /// One for each change.
    pub(in crate::machine) causes: Vec<Cause>,
    /// The latest change of each key among the first `indexed`. Blind writes never need it.
    latest: BTreeMap<Bytes, usize>,
    indexed: usize,
    /// Of the changes' keys and values.
    pub(super) bytes: usize,
}

impl Overlay {
    pub(super) fn push(&mut self, change: RecordChange, cause: Cause) {
        self.bytes += change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        self.changes.push(change);
        self.causes.push(cause);
    }

    pub(super) fn over<'a, S>(&'a mut self, store: &'a S) -> Overlaid<'a, S> {
        let unindexed = self.changes.iter().enumerate().skip(self.indexed);
        self.latest.extend(unindexed.map(|(position, change)| (change.key.clone(), position)));
        self.indexed = self.changes.len();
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

/// The store as it will be after the batch.
pub(super) struct Overlaid<'a, S> {
    overlay: &'a Overlay,
    store: &'a S,
}

impl<S: ShardStore> RecordSource for Overlaid<'_, S> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        match self.overlay.latest.get(key) {
            Some(position) => Ok(self.overlay.record_at(*position)),
            None => self.store.peek(key),
        }
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        let changed = self.overlay.latest.range::<[u8], _>(bounds(range));
        // Each change may hide one stored record.
        let mut records = self.store.scan(range, reverse, limit.saturating_add(changed.clone().count()))?;
        records.retain(|record| !self.overlay.latest.contains_key(&record.key));
        records.extend(changed.filter_map(|(_, position)| self.overlay.record_at(*position)));
        records.sort_by(|left, right| if reverse { right.key.cmp(&left.key) } else { left.key.cmp(&right.key) });
        records.truncate(limit);
        Ok(records)
    }
}
