//! The ledger: a shard's clock, transaction locks and commit decisions.
//!
//! `state` is the replicated part, which the state machine owns. [`Ledger`] is the copy for readers and proposers. The machine
//! updates it after each batch, so a lock that is gone from it has its changes in the store.

mod committed;
mod script_ranges;
mod state;
mod watches;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use tokio::sync::Notify;

use self::script_ranges::ScriptRanges;
pub(crate) use self::state::{LedgerState, is_ledger_record};
use self::watches::Watches;
use crate::operation::{Kind, Outcome, extent, is_expired};

/// The entries whose outcomes wait for their proposer. A proposer has fewer in flight.
const KEPT_ENTRIES: usize = 8;

/// A transaction's anchor key and first version.
pub(crate) type TransactionKey = (Bytes, u64);

pub(crate) fn transaction_key(id: Option<&wire::TransactionId>) -> TransactionKey {
    id.map(|id| (id.anchor.clone(), id.version)).unwrap_or_default()
}

/// The bounds of a range, for a map with byte keys.
pub(crate) fn bounds(range: &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(range.start()), range.end().map_or(Bound::Unbounded, Bound::Excluded))
}

/// The version of a lock that reads must wait for.
fn blocking_version(lock: &wire::Lock) -> Option<u64> {
    (lock.renewal.is_none() || lock.change.is_some()).then_some(lock.version)
}

/// The clock for a read that passes these locks. `None` if it would hide a record that their transaction has read.
fn readable_clock<'a>(state: &LedgerState, locks: impl Iterator<Item = &'a wire::Lock>) -> Option<u64> {
    let clock_ms = state.header.clock_ms;
    locks.filter_map(|lock| lock.renewal).all(|one| !is_expired(one.readable_until_ms, clock_ms)).then_some(clock_ms)
}

/// A transaction that has left something in a shard.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Unfinished {
    /// `renewal` is the version of their latest renewal, or 0.
    Locks {
        keys: KeyRange,
        timeout: Duration,
        renewal: u64,
    },
    Decided(wire::Decision),
}

/// A replica's ledger as of its last batch.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The range is here too: a split takes locks away before the shard's view changes.
    published: RwLock<(LedgerState, Option<KeyRange>)>,
    /// The clock of `published`, which every request reads. Set under its write lock.
    clock_ms: AtomicU64,
    changed: Notify,
    /// Incremented under the write lock of `published`.
    lock_changes: AtomicU64,
    watches: Mutex<Watches>,
    script_ranges: Mutex<ScriptRanges>,
    outcomes: Mutex<VecDeque<(u64, Vec<Outcome>)>>,
}

impl Ledger {
    /// The latest wall time in the shard's log since its last reset, by which records expire. 0: the shard has never applied an operation.
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms.load(Ordering::SeqCst)
    }

    /// No record of the shard expires after this time.
    pub fn last_expiry_ms(&self) -> u64 {
        self.published.read().0.header.last_expiry_ms
    }

    /// The shard's versions lie this far above those of [`ShardDescriptor::version`](crate::ShardDescriptor::version).
    pub fn version_offset(&self) -> u64 {
        self.published.read().0.header.version_offset
    }

    /// The number of locked keys.
    pub fn locks(&self) -> usize {
        self.published.read().0.locks_in(&KeyRange::all()).count()
    }

    /// The number of committed transactions whose locks may not all be released.
    pub fn decisions(&self) -> usize {
        self.published.read().0.decisions().count()
    }

    /// The ranges of the keys that scripts have used together since the last call, each with its number of programs.
    #[doc(hidden)]
    pub fn take_script_ranges(&self) -> Vec<(KeyRange, u64)> {
        std::mem::take(&mut self.script_ranges.lock().0)
    }

    /// Notes the declared and the undeclared keys of a script that this replica has evaluated.
    pub(crate) fn note_script(&self, keys: &[Bytes]) {
        self.script_ranges.lock().note(keys);
    }

    pub(crate) fn unfinished(&self) -> BTreeMap<TransactionKey, Unfinished> {
        let state = &self.published.read().0;
        let mut all = BTreeMap::new();
        for (key, lock) in state.locks_in(&KeyRange::all()) {
            let (mut single, timeout) = (KeyRange::single(key), Duration::from_millis(lock.timeout_ms));
            if lock.change.is_none() {
                // The transaction may still stage elements, which must be finished together with their head.
                single = single.hull(&KeyRange::single(&thermocline_structures::elements_end(key)));
            }
            let known = all.entry(transaction_key(lock.transaction.as_ref()));
            if let Unfinished::Locks { keys, renewal, .. } =
                known.or_insert_with(|| Unfinished::Locks { keys: single.clone(), timeout, renewal: 0 })
            {
                *keys = keys.hull(&single);
                *renewal = lock.renewal.map_or(0, |latest| latest.version).max(*renewal);
            }
        }
        all.extend(state.decisions().map(|(key, decision)| (key.clone(), Unfinished::Decided(decision.clone()))));
        all
    }

    /// Waits for the transactions that hold locks in `range` now: they may have committed in another shard, or depend on a record
    /// that has expired since. A [renewed](crate::transaction::Lease) lock needs no wait.
    /// Returns the clock, or `None` if they outlast `timeout` or the shard has lost a part of the range.
    pub(crate) async fn readable(&self, range: &KeyRange, timeout: Duration) -> Option<u64> {
        let version = |(_, lock): (&Bytes, &wire::Lock)| blocking_version(lock);
        let newest = self.published.read().0.locks_in(range).filter_map(version).max();
        if let Some(newest) = newest {
            let is_finished = |state: &LedgerState| state.locks_in(range).filter_map(version).all(|one| one > newest);
            Box::pin(tokio::time::timeout(timeout, self.wait_until(is_finished))).await.ok()?;
        }
        let (state, owned) = &*self.published.read();
        let is_owned = owned.as_ref().is_none_or(|owned| owned.covers(range));
        readable_clock(state, state.locks_in(range).map(|(_, lock)| lock)).filter(|_| is_owned)
    }

    /// As [`readable`](Self::readable), for single keys.
    pub(crate) async fn keys_readable(&self, keys: &[Bytes], timeout: Duration) -> Option<u64> {
        fn versions(state: &LedgerState, keys: &[Bytes]) -> impl Iterator<Item = u64> {
            keys.iter().filter_map(|key| state.lock_of(key)).filter_map(blocking_version)
        }
        let newest = versions(&self.published.read().0, keys).max();
        if let Some(newest) = newest {
            let is_finished = |state: &LedgerState| versions(state, keys).all(|one| one > newest);
            Box::pin(tokio::time::timeout(timeout, self.wait_until(is_finished))).await.ok()?;
        }
        let (state, owned) = &*self.published.read();
        let is_owned = owned.as_ref().is_none_or(|owned| keys.iter().all(|key| owned.contains(key)));
        readable_clock(state, keys.iter().filter_map(|key| state.lock_of(key))).filter(|_| is_owned)
    }

    /// The clock, if the shard has all of these keys and none is locked.
    pub(crate) fn keys_readable_now<'a>(&self, mut keys: impl Iterator<Item = &'a [u8]>) -> Option<u64> {
        let (state, owned) = &*self.published.read();
        let is_free =
            |key: &[u8]| state.lock_of(key).is_none() && owned.as_ref().is_none_or(|owned| owned.contains(key));
        keys.all(is_free).then_some(state.header.clock_ms)
    }

    /// Whether an operation has to wait for another transaction.
    pub(crate) fn blocks(&self, kind: &Kind) -> bool {
        self.published.read().0.blocks(kind)
    }

    /// Whether an operation has to wait for a transaction that stages elements, which may take minutes.
    #[doc(hidden)]
    pub fn waits_for_staging(&self, kind: &Kind) -> bool {
        let state = &self.published.read().0;
        state.blocks(kind) && extent(kind).is_some_and(|keys| state.has_renewed_lock(&keys))
    }

    /// The lowest version of the elements that a transaction may have staged for this head. They look like orphans until it has finished.
    #[doc(hidden)]
    pub fn staging_since(&self, head: &[u8]) -> Option<u64> {
        self.published.read().0.lock_of(head).filter(|lock| lock.renewal.is_some()).map(|lock| lock.version)
    }

    pub(crate) fn is_locked(&self, key: &[u8]) -> bool {
        self.published.read().0.lock_of(key).is_some()
    }

    /// The number of batches that have taken or released a lock.
    pub(crate) fn lock_changes(&self) -> u64 {
        self.lock_changes.load(Ordering::Relaxed)
    }

    /// A number that changes at the latest when the key is written. No replica of this process returns it for the key after that.
    #[doc(hidden)]
    pub fn watch_token(&self, key: &[u8]) -> u64 {
        self.watches.lock().token(key)
    }

    /// Must precede the store write of these keys, so that a reader of the write finds the tokens changed. Must also follow it, before
    /// any reply or release of locks, for the tokens that were issued meanwhile.
    pub(crate) fn invalidate_watches<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        let mut watches = self.watches.lock();
        keys.for_each(|key| watches.note_write(key));
    }

    /// To be called when records arrive without a list of changes.
    pub(crate) fn clear_watches(&self) {
        *self.watches.lock() = Watches::default();
    }

    async fn wait_until(&self, holds: impl Fn(&LedgerState) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&self.published.read().0) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn publish(&self, state: &mut LedgerState, range: Option<&KeyRange>) {
        let mut published = self.published.write();
        let has_changed = state.copy_changes_to(&mut published.0);
        self.clock_ms.store(state.header.clock_ms, Ordering::SeqCst);
        self.lock_changes.fetch_add(has_changed.into(), Ordering::Relaxed);
        if published.1.as_ref() != range {
            published.1 = range.cloned();
            self.clear_watches();
        }
        drop(published);
        if has_changed {
            self.changed.notify_waiters();
        }
    }

    /// Keeps an entry's outcomes for its proposer. [`Applied`](crate::machine::Applied) is exhaustive and cannot carry them.
    pub(crate) fn keep_outcomes(&self, index: u64, outcomes: Vec<Outcome>) {
        let mut kept = self.outcomes.lock();
        kept.push_back((index, outcomes));
        if kept.len() > KEPT_ENTRIES {
            kept.pop_front();
        }
    }

    pub(crate) fn take_outcomes(&self, index: u64) -> Option<Vec<Outcome>> {
        let mut kept = self.outcomes.lock();
        let position = kept.iter().position(|(entry, _)| *entry == index)?;
        kept.remove(position).map(|(_, outcomes)| outcomes)
    }
}
