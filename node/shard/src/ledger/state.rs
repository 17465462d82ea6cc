//! The replicated ledger and its records.
//!
//! The records share the key prefix of the replica's sessions, so snapshots carry them and removal deletes them. After the prefix
//! come 17 bytes 0xFF (no session has slot 255), a tag, and the locked key or the transaction's id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use thermocline_engine::{CallerRecord, KeyRange};
use thermocline_proto::replica::v1 as wire;
use thermocline_structures::split_point;

use super::{TransactionKey, bounds, transaction_key};
use crate::operation::{Kind, keys_of, locked_by, range_of};

/// The length of the sessions' key prefix.
const PREFIX_BYTES: usize = 9;
const MARKER: [u8; 17] = [0xff; 17];
const HEADER: u8 = 0;
const LOCK: u8 = 1;
const DECISION: u8 = 2;
const LOCK_SET: u8 = 3;
/// While a shard's locks hold this much, a further transaction waits.
const MAX_LOCK_BYTES: usize = 8 << 20;

/// Whether a key under the sessions' prefix belongs to the ledger.
pub(crate) fn is_ledger_record(key: &[u8]) -> bool {
    tag_and_name(key).is_some()
}

fn tag_and_name(key: &[u8]) -> Option<(&u8, &[u8])> {
    key.get(PREFIX_BYTES..)?.strip_prefix(&MARKER)?.split_first()
}

/// The transaction whose set stores a lock. `None` if the lock has its own record, which is all that released builds read. A step
/// proves that the cluster has none of those.
fn set_of(lock: &wire::Lock) -> Option<TransactionKey> {
    lock.change.as_ref().is_some_and(|change| change.step > 0).then(|| transaction_key(lock.transaction.as_ref()))
}

/// A lock that the state machine's ledger shares with the published copy.
#[derive(Debug, Clone)]
struct SharedLock {
    lock: Arc<wire::Lock>,
    /// The encoded size, with the key.
    bytes: usize,
}

/// A shard's clock, locks and decisions, and which of them have changed since the last store write.
#[derive(Debug, Default)]
pub(crate) struct LedgerState {
    pub(crate) header: wire::LedgerHeader,
    locks: BTreeMap<Bytes, SharedLock>,
    lock_bytes: usize,
    decisions: BTreeMap<TransactionKey, wire::Decision>,
    stored_header: wire::LedgerHeader,
    /// With repeats.
    changed_locks: Vec<Bytes>,
    changed_lock_records: BTreeSet<Bytes>,
    changed_lock_sets: BTreeSet<TransactionKey>,
    changed_decisions: BTreeSet<TransactionKey>,
}

impl LedgerState {
    /// Reads the ledger among a replica's session records. All of it counts as changed.
    pub(crate) fn decode(records: &[(Bytes, Bytes)]) -> Result<Self, prost::DecodeError> {
        let mut state = Self::default();
        for (key, value) in records {
            match tag_and_name(key) {
                None => {}
                Some((&HEADER, _)) => state.header = Message::decode(value.clone())?,
                Some((&LOCK, name)) => state.lock(key.slice_ref(name), Message::decode(value.clone())?),
                Some((&LOCK_SET, _)) => {
                    for lock in wire::LockSet::decode(value.clone())?.locks {
                        state.lock(lock.change.as_ref().map(|change| change.key.clone()).unwrap_or_default(), lock);
                    }
                }
                Some(_) => state.decide(Message::decode(value.clone())?),
            }
        }
        Ok(state)
    }

    /// Whether the shard may have locks or records with attributes.
    pub(crate) const fn is_active(&self) -> bool {
        self.header.clock_ms != 0
    }

    /// Activates the ledger, and moves its clock forward.
    pub(crate) fn advance(&mut self, wall_ms: u64) {
        self.header.clock_ms = self.header.clock_ms.max(wall_ms).max(1);
    }

    pub(crate) fn note_expiry(&mut self, expires_at_ms: u64) {
        self.header.last_expiry_ms = self.header.last_expiry_ms.max(expires_at_ms);
    }

    pub(crate) fn lock_of(&self, key: &[u8]) -> Option<&wire::Lock> {
        self.locks.get(key).map(|shared| &*shared.lock)
    }

    pub(crate) fn locks_in<'a>(
        &'a self,
        range: &KeyRange,
    ) -> impl Iterator<Item = (&'a Bytes, &'a wire::Lock)> + use<'a> {
        self.locks.range::<[u8], _>(bounds(range)).map(|(key, shared)| (key, &*shared.lock))
    }

    /// Whether a key in the range has a renewed lock, or a key whose elements may be in it.
    pub(crate) fn has_renewed_lock(&self, range: &KeyRange) -> bool {
        let with_heads = range.hull(&KeyRange::single(split_point(range.start())));
        self.locks_in(&with_heads).any(|(_, lock)| lock.renewal.is_some())
    }

    /// Whether an operation has to wait for another transaction.
    pub(crate) fn blocks(&self, kind: &Kind) -> bool {
        let is_locked = |key: &Bytes| self.locks.contains_key(key);
        match kind {
            _ if self.locks.is_empty() => false,
            Kind::Update(update) => keys_of(update).any(is_locked),
            Kind::SetExpiry(set) => is_locked(&set.key),
            Kind::Program(program) => program.keys.iter().any(is_locked),
            Kind::Resolve(wire::Resolve { key, attempt }) => {
                self.lock_of(key).is_some_and(|lock| lock.receipts.iter().any(|staged| staged.attempt == *attempt))
            }
            Kind::DeleteRange(span) => range_of(span)
                .is_some_and(|range| self.locks_in(&range).next().is_some() || self.has_renewed_lock(&range)),
            Kind::Prepare(prepare) => {
                let is_foreign = |lock: &wire::Lock| lock.transaction != prepare.transaction;
                locked_by(prepare).filter_map(|key| self.lock_of(key)).any(is_foreign)
                    || (self.lock_bytes >= MAX_LOCK_BYTES && self.locks.values().all(|shared| is_foreign(&shared.lock)))
            }
            _ => false,
        }
    }

    pub(crate) fn lock(&mut self, key: Bytes, lock: wire::Lock) {
        self.note_record(&key, &lock);
        let bytes = key.len() + lock.encoded_len();
        if let Some(former) = self.set_lock(&key, Some(SharedLock { lock: Arc::new(lock), bytes })) {
            self.note_record(&key, &former);
        }
        self.changed_locks.push(key);
    }

    pub(crate) fn unlock(&mut self, key: &Bytes) -> Option<wire::Lock> {
        let former = self.set_lock(key, None)?;
        self.note_record(key, &former);
        self.changed_locks.push(key.clone());
        Some(Arc::unwrap_or_clone(former))
    }

    /// Marks the record that stores a lock as changed.
    fn note_record(&mut self, key: &Bytes, lock: &wire::Lock) {
        match set_of(lock) {
            Some(transaction) => self.changed_lock_sets.insert(transaction),
            None => self.changed_lock_records.insert(key.clone()),
        };
    }

    fn set_lock(&mut self, key: &Bytes, lock: Option<SharedLock>) -> Option<Arc<wire::Lock>> {
        self.lock_bytes += lock.as_ref().map_or(0, |shared| shared.bytes);
        let former = match lock {
            Some(lock) => self.locks.insert(key.clone(), lock),
            None => self.locks.remove(key),
        }?;
        self.lock_bytes -= former.bytes;
        Some(former.lock)
    }

    pub(crate) fn decision_of(&self, transaction: &wire::TransactionId) -> Option<&wire::Decision> {
        self.decisions.get(&transaction_key(Some(transaction)))
    }

    pub(crate) fn decisions(&self) -> impl Iterator<Item = (&TransactionKey, &wire::Decision)> {
        self.decisions.iter()
    }

    pub(crate) fn decide(&mut self, decision: wire::Decision) {
        let key = transaction_key(decision.transaction.as_ref());
        self.decisions.insert(key.clone(), decision);
        self.changed_decisions.insert(key);
    }

    pub(crate) fn forget(&mut self, transaction: &TransactionKey) -> Option<wire::Decision> {
        self.changed_decisions.insert(transaction.clone());
        self.decisions.remove(transaction)
    }

    /// Moves the locks and decisions of a range into a new ledger with the same clock.
    pub(crate) fn split_off(&mut self, range: &KeyRange) -> Self {
        let mut right = Self { header: self.header, ..Self::default() };
        let locked: Vec<Bytes> = self.locks_in(range).map(|(key, _)| key.clone()).collect();
        for key in locked {
            if let Some(lock) = self.unlock(&key) {
                right.lock(key, lock);
            }
        }
        let decided: Vec<_> = self.decisions.keys().filter(|(anchor, _)| range.contains(anchor)).cloned().collect();
        decided.iter().filter_map(|key| self.forget(key)).for_each(|decision| right.decide(decision));
        right
    }

    /// Takes over a neighbour's ledger.
    pub(crate) fn absorb(&mut self, other: Self) {
        self.header.clock_ms = self.header.clock_ms.max(other.header.clock_ms);
        self.header.version_offset = self.header.version_offset.max(other.header.version_offset);
        self.note_expiry(other.header.last_expiry_ms);
        other.locks.into_iter().for_each(|(key, shared)| self.lock(key, Arc::unwrap_or_clone(shared.lock)));
        other.decisions.into_values().for_each(|decision| self.decide(decision));
    }

    /// Becomes a snapshot's ledger.
    pub(crate) fn replace(&mut self, other: Self) {
        self.split_off(&KeyRange::all());
        self.header = other.header;
        self.absorb(other);
    }

    /// The records that have changed, under a replica's session prefix.
    pub(crate) fn changed_records(&self, prefix: &[u8]) -> Vec<CallerRecord> {
        fn record(prefix: &[u8], tag: u8, name: &[u8], value: Option<&impl Message>) -> CallerRecord {
            ([prefix, &MARKER, &[tag], name].concat().into(), value.map(|value| value.encode_to_vec().into()))
        }
        let header = (self.header != self.stored_header).then(|| record(prefix, HEADER, &[], Some(&self.header)));
        let locks = self
            .changed_lock_records
            .iter()
            .map(|key| record(prefix, LOCK, key, self.lock_of(key).filter(|lock| set_of(lock).is_none())));
        let name = |(anchor, version): &TransactionKey| [&version.to_be_bytes()[..], &anchor[..]].concat();
        let held = self.held_lock_sets();
        let sets = self.changed_lock_sets.iter().map(|key| record(prefix, LOCK_SET, &name(key), held.get(key)));
        let decisions =
            self.changed_decisions.iter().map(|key| record(prefix, DECISION, &name(key), self.decisions.get(key)));
        header.into_iter().chain(locks).chain(sets).chain(decisions).collect()
    }

    /// The changed sets that still have locks.
    fn held_lock_sets(&self) -> BTreeMap<TransactionKey, wire::LockSet> {
        let mut sets = BTreeMap::<TransactionKey, wire::LockSet>::new();
        if self.changed_lock_sets.is_empty() {
            return sets;
        }
        for lock in self.locks.values().map(|shared| &*shared.lock) {
            if let Some(transaction) = set_of(lock).filter(|transaction| self.changed_lock_sets.contains(transaction)) {
                sets.entry(transaction).or_default().locks.push(lock.clone());
            }
        }
        sets
    }

    /// Whether the next store write would include a set of locks, with their values.
    pub(crate) fn has_unstored_lock_set(&self) -> bool {
        let mut sets = self.locks.values().filter_map(|shared| set_of(&shared.lock));
        !self.changed_lock_sets.is_empty() && sets.any(|set| self.changed_lock_sets.contains(&set))
    }

    /// Notes that the store has the changed records. They must have been published.
    pub(crate) fn mark_stored(&mut self) {
        self.stored_header = self.header;
        self.changed_lock_records.clear();
        self.changed_lock_sets.clear();
        self.changed_decisions.clear();
    }

    /// Updates a copy. Returns whether any lock changed.
    pub(super) fn copy_changes_to(&mut self, copy: &mut Self) -> bool {
        copy.header = self.header;
        for key in &self.changed_decisions {
            match self.decisions.get(key) {
                Some(decision) => copy.decisions.insert(key.clone(), decision.clone()),
                None => copy.decisions.remove(key),
            };
        }
        let changed = std::mem::take(&mut self.changed_locks);
        for key in &changed {
            copy.set_lock(key, self.locks.get(key).cloned());
        }
        !changed.is_empty()
    }
}
