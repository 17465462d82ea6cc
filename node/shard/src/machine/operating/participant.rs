//! A shard's part in two-phase commit. [`transaction`](crate::transaction) describes the protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_engine::MAX_VERSION;
use thermocline_proto::replica::v1 as wire;

use super::{Cause, Scope};
use crate::machine::ShardStore;
use crate::operation::{Change, Obstacle, Outcome, are_storable, blocked, continues_locks, range_of};

impl<S: ShardStore> Scope<'_, S> {
    /// The conditions hold, and no other transaction has a lock on the keys.
    pub(super) fn prepare(&mut self, prepare: wire::Prepare) -> Outcome {
        // Locking the keys again would let an aborted transaction commit.
        let is_lost = |key: &Bytes| self.ledger.lock_of(key).is_none();
        if continues_locks(&prepare) && prepare.lock_keys.iter().any(is_lost) {
            return blocked(Obstacle::Aborted);
        }
        if prepare.mode() == wire::PrepareMode::Renew {
            return self.renew(prepare);
        }
        let wire::Prepare { transaction, update, timeout_ms, lock_keys, receipts, .. } = prepare;
        if receipts.iter().filter_map(|staged| staged.attempt).any(|id| self.node_sessions.receipt(id).is_some()) {
            return blocked(Obstacle::SessionExpired);
        }
        let update = update.unwrap_or_default();
        if !are_storable(&update.changes, self.range) {
            return blocked(Obstacle::Invalid);
        }
        let unchanged = lock_keys.into_iter().chain(update.conditions.into_iter().map(|condition| condition.key));
        let mut keys: BTreeMap<Bytes, wire::Lock> = unchanged.map(|key| (key, wire::Lock::default())).collect();
        for staged in receipts {
            keys.entry(staged.key.clone()).or_default().receipts.push(staged);
        }
        for change in update.changes {
            let wire::Lock { earlier, change: last, .. } = keys.entry(change.key.clone()).or_default();
            earlier.extend(last.take().filter(|last| last.step < change.step));
            // Replicas must agree on the size of the locks, and older builds drop this field.
            *last = Some(Change { bulk: false, ..change });
        }
        let version = self.version;
        let transaction =
            transaction.or_else(|| Some(wire::TransactionId { anchor: keys.keys().next()?.clone(), version }));
        let is_bare = |lock: &wire::Lock| lock.change.is_none() && lock.receipts.is_empty();
        for (key, new) in keys {
            // A repeated prepare keeps the first version: the decision may already depend on it.
            let (version, renewal) = match self.ledger.lock_of(&key) {
                None => (version, None),
                Some(lock) if is_bare(lock) && !is_bare(&new) => (lock.version, lock.renewal),
                Some(_) => continue,
            };
            self.ledger.lock(key, wire::Lock { transaction: transaction.clone(), version, timeout_ms, renewal, ..new });
        }
        Outcome::Prepared(version)
    }

    /// The transaction holds the locks.
    fn renew(&mut self, prepare: wire::Prepare) -> Outcome {
        let renewal = Some(wire::Renewal { version: self.version, readable_until_ms: prepare.readable_until_ms });
        for key in prepare.lock_keys {
            if let Some(lock) = self.ledger.lock_of(&key).cloned() {
                self.ledger.lock(key, wire::Lock { renewal, ..lock });
            }
        }
        match self.update(prepare.update.unwrap_or_default().changes, &[]) {
            Outcome::Done(version) => Outcome::Prepared(version),
            refusal => refusal,
        }
    }

    /// The commit point.
    pub(super) fn commit(&mut self, decision: wire::Decision) -> Outcome {
        let transaction = decision.transaction.clone().unwrap_or_default();
        let is_open = self.holds_anchor(&transaction) && self.ledger.decision_of(&transaction).is_none();
        if !is_open || self.earlier_outcome().is_some() {
            return self.abort(&transaction);
        }
        let outcome = Outcome::Done(decision.version);
        self.remember(&outcome);
        self.ledger.decide(decision);
        outcome
    }

    /// Returns the decision if there is one. Otherwise drops the anchor's lock, without which the transaction can never commit.
    pub(super) fn abort(&mut self, transaction: &wire::TransactionId) -> Outcome {
        if let Some(decision) = self.ledger.decision_of(transaction) {
            return Outcome::Done(decision.version);
        }
        if self.holds_anchor(transaction) {
            self.ledger.unlock(&transaction.anchor);
        }
        blocked(Obstacle::Aborted)
    }

    fn holds_anchor(&self, transaction: &wire::TransactionId) -> bool {
        self.ledger.lock_of(&transaction.anchor).is_some_and(|lock| lock.transaction.as_ref() == Some(transaction))
    }

    pub(super) fn finish(&mut self, finish: &wire::Finish) -> Outcome {
        let Some(range) = finish.span.as_ref().and_then(range_of).filter(|_| finish.version <= MAX_VERSION) else {
            return blocked(Obstacle::Invalid);
        };
        let (mut keys, mut last_step) = (Vec::new(), 0);
        for (key, lock) in self.ledger.locks_in(&range).filter(|(_, lock)| lock.transaction == finish.transaction) {
            keys.push(key.clone());
            last_step = lock.earlier.iter().chain(&lock.change).map(|change| change.step).fold(last_step, u32::max);
        }
        let first = self.version.max(finish.version);
        if u64::from(last_step) > MAX_VERSION - first {
            return blocked(Obstacle::VersionsExhausted);
        }
        // A lock above the decision's version comes from a delayed prepare, after the change was applied.
        let locks = keys.iter().filter_map(|key| self.ledger.unlock(key)).filter(|lock| lock.version <= finish.version);
        let (mut changes, mut receipts) = (Vec::new(), Vec::new());
        for lock in locks {
            changes.extend(lock.earlier.into_iter().chain(lock.change));
            receipts.extend(lock.receipts.into_iter().filter_map(|staged| staged.attempt.zip(staged.receipt?.kind)));
        }
        receipts.into_iter().for_each(|(attempt, receipt)| self.keep_receipt(attempt, receipt));
        // Each step has a position of its own in the change feed, which needs them in order.
        changes.sort_by_key(|change| change.step);
        self.skip_to(first);
        for change in changes {
            let step = u64::from(change.step);
            self.skip_to(first + step);
            self.stage(change, finish.version + step, Cause::Change);
        }
        Outcome::Done(self.version)
    }

    /// Raises the operation's version, and with it those of all later writes.
    const fn skip_to(&mut self, version: u64) {
        self.ledger.header.version_offset += version - self.version;
        self.version = version;
    }
}
