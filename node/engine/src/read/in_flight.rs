//! Request coalescing: concurrent reads of one cold key share one read of its device.
//!
//! The first reader caches the record, and the others wait and take it from the row cache. No value passes through this table,
//! so a collision or a concurrent write costs only another read.

use parking_lot::{Condvar, Mutex};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Several times the reads that the devices have in flight.
const SLOTS: usize = 1024;

/// A direct-mapped table of the point reads in progress.
pub(super) struct InFlight(Box<[Slot]>);

#[derive(Default)]
struct Slot {
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    hash: Option<u64>,
    finished_reads: u64,
    is_shared: bool,
}

/// A reader's place among the concurrent readers of a key.
pub(super) enum Turn<'a> {
    First(FirstRead<'a>),
    Duplicate(DuplicateRead<'a>),
    /// The read stays in the fastest tier, or another key has the slot.
    Untracked,
}

/// Wakes the duplicates when it is dropped.
pub(super) struct FirstRead<'a>(&'a Slot);

pub(super) struct DuplicateRead<'a> {
    slot: &'a Slot,
    finished_reads: u64,
}

impl InFlight {
    pub(super) fn new() -> Self {
        Self((0..SLOTS).map(|_| Slot::default()).collect())
    }

    /// Only reads of the same `reach` are coalesced, so that none waits for a slower device than it may read.
    pub(super) fn join(&self, key: &[u8], reach: usize) -> Turn<'_> {
        if reach <= 1 {
            return Turn::Untracked;
        }
        let hash = xxh3_64_with_seed(key, reach as u64);
        let slot = &self.0[hash as usize % SLOTS];
        let mut state = slot.state.lock();
        match state.hash {
            None => {
                state.hash = Some(hash);
                Turn::First(FirstRead(slot))
            }
            Some(current) if current == hash => {
                state.is_shared = true;
                Turn::Duplicate(DuplicateRead { slot, finished_reads: state.finished_reads })
            }
            Some(_) => Turn::Untracked,
        }
    }
}

impl Turn<'_> {
    /// Whether other readers wait for this one.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self, Self::First(FirstRead(slot)) if slot.state.lock().is_shared)
    }
}

impl Drop for FirstRead<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        *state = State { finished_reads: state.finished_reads + 1, ..State::default() };
        drop(state);
        self.0.finished.notify_all();
    }
}

impl DuplicateRead<'_> {
    pub(super) fn wait(&self) {
        self.slot.finished.wait_while(&mut self.slot.state.lock(), |state| state.finished_reads == self.finished_reads);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::mover::race_test::{linger, move_all, open};
    use crate::storage::probe::ALL_TIERS;

    #[test]
    fn only_reads_of_one_key_and_reach_are_coalesced() {
        let reads = InFlight::new();
        let first = reads.join(b"key", 3);
        for (key, reach) in [(b"key", 1), (b"key", 2), (b"kez", 3)] {
            assert!(!matches!(reads.join(key, reach), Turn::Duplicate(_)));
        }
        assert!(!first.is_shared());
        drop(first);
        assert!(matches!(reads.join(b"key", 3), Turn::First(_)));
    }

    #[test]
    fn concurrent_readers_of_a_cold_key_read_its_tier_once() {
        let folder = tempfile::tempdir().unwrap();
        let engine = open(folder.path(), 2);
        engine.put(b"key", b"value", crate::Durability::Wal).unwrap();
        move_all(&engine, "cold");
        // Reopening empties the caches.
        engine.flush().unwrap();
        drop(engine);
        let engine = open(folder.path(), 2);
        let reader = engine.reader();
        std::thread::scope(|scope| {
            let first = reader.in_flight.join(b"key", ALL_TIERS);
            let second = scope.spawn(|| engine.get(b"key").unwrap());
            linger(&second);
            assert!(!second.is_finished());
            let record = reader.read_through(b"key", ALL_TIERS, &first).unwrap().complete().unwrap();
            drop(first);
            assert_eq!(second.join().unwrap(), record);
        });
        assert_eq!(engine.stats().tiers[1].reads, 1);
    }
}
