//! The share of a transaction that one prepare carries. Pure.

use bytes::Bytes;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;

use crate::operation::{Change, Update, hull, span_of};

/// The part of a transaction within a key range.
#[derive(Clone)]
pub(super) struct Part {
    /// Each with its index in the whole update.
    conditions: Vec<(u32, v1::Condition)>,
    /// In key order. The changes of one key keep their order.
    changes: Vec<Change>,
    lock_keys: Vec<Bytes>,
    receipts: Vec<wire::StagedReceipt>,
}

impl Part {
    pub(super) fn new(Update { conditions, mut changes }: Update, lock_keys: Vec<Bytes>) -> Self {
        changes.sort_by(|left, right| left.key.cmp(&right.key));
        Self { conditions: (0..).zip(conditions).collect(), changes, lock_keys, receipts: Vec::new() }
    }

    pub(super) fn with_receipts(self, receipts: &[wire::StagedReceipt]) -> Self {
        Self { receipts: receipts.to_vec(), ..self }
    }

    pub(super) const fn has_changes(&self) -> bool {
        !self.changes.is_empty() || !self.receipts.is_empty()
    }

    /// Keys that include the smallest and the largest.
    fn outer_keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        let changed = self.changes.first().into_iter().chain(self.changes.last()).map(|change| &change.key);
        let changed = changed.chain(self.receipts.iter().map(|receipt| &receipt.key));
        self.conditions.iter().map(|(_, condition)| &condition.key).chain(changed).chain(&self.lock_keys)
    }

    /// `None` without keys.
    pub(super) fn span(&self) -> Option<wire::Span> {
        hull(self.outer_keys()).as_ref().map(span_of)
    }

    /// Removes and returns the keys before `boundary`.
    pub(super) fn split_to(&mut self, boundary: &[u8]) -> Self {
        let changes = self.changes.partition_point(|change| change.key < boundary);
        Self {
            conditions: self.conditions.extract_if(.., |(_, condition)| condition.key < boundary).collect(),
            changes: self.changes.drain(..changes).collect(),
            lock_keys: self.lock_keys.extract_if(.., |key| *key < boundary).collect(),
            receipts: self.receipts.extract_if(.., |receipt| receipt.key < boundary).collect(),
        }
    }

    /// One part for each known shard, in key order.
    pub(super) fn split(mut self, shard_end: impl Fn(&[u8]) -> Option<Bytes>) -> Vec<Self> {
        let mut parts = Vec::new();
        loop {
            let Some(first) = self.outer_keys().min() else { return parts };
            let Some(end) = shard_end(first).filter(|end| end > first) else { break };
            parts.push(self.split_to(&end));
        }
        parts.push(self);
        parts
    }

    /// The prepare, without the fields that describe its transaction.
    pub(super) fn to_prepare(&self) -> wire::Prepare {
        let (condition_indexes, conditions) = self.conditions.iter().cloned().unzip();
        let update = Some(Update { conditions, changes: self.changes.clone() });
        let (lock_keys, receipts) = (self.lock_keys.clone(), self.receipts.clone());
        wire::Prepare { update, condition_indexes, lock_keys, receipts, ..wire::Prepare::default() }
    }
}
