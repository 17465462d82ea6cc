//! The held snapshots of a store, and when each is spilled (ADR 0041).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Held;
use crate::read::Reader;
use crate::rocks::TableFile;

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// An eviction waits for spills that together are no larger than the largest eviction.
const AWAITED_BYTES: u64 = 512 << 20;
/// Iterators may pin replaced files up to this part of a tier's size ...
const SIZE_SHARE: u64 = 16;
/// ... and of the room on its device.
const ROOM_SHARE: u64 = 4;

/// All [`RangeSnapshot`](super::RangeSnapshot)s and their spill files.
#[derive(Default)]
pub(crate) struct HeldSnapshots {
    snapshots: Mutex<Vec<Weak<Held>>>,
    /// The spiller deletes them, so that dropping a snapshot does not wait for the slowest device.
    files: Mutex<Vec<Arc<TableFile>>>,
    /// How often an eviction has asked them to detach.
    pub(super) detaches: AtomicU64,
}

impl HeldSnapshots {
    pub(super) fn register(&self, held: &Arc<Held>) {
        let mut snapshots = self.snapshots.lock();
        snapshots.retain(|other| other.strong_count() > 0);
        snapshots.push(Arc::downgrade(held));
    }

    pub(super) fn adopt(&self, file: Arc<TableFile>) {
        self.files.lock().push(file);
    }

    /// Has each release its RocksDB snapshot, which keeps evicted records in their tier. Large ones do so in the background.
    pub(crate) fn detach(&self) {
        self.detaches.fetch_add(1, Ordering::Relaxed);
        let mut budget = AWAITED_BYTES;
        for held in self.all().filter(|held| held.is_attached() && !held.is_queued.load(Ordering::Relaxed)) {
            if let Some(left) = budget.checked_sub(held.spill_bytes()[0]) {
                budget = left;
                held.spill(0);
            } else {
                held.is_queued.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Ends the snapshots of clients that cannot detach. Those of replicas stay, or a repair might never finish.
    pub(crate) fn expire_undetachable(&self) {
        for held in self.all().filter(|held| !held.is_for_replica.load(Ordering::Relaxed)) {
            if !held.is_released.load(Ordering::Relaxed) && !held.spill(0) {
                tracing::warn!("ending a snapshot that blocks key eviction and cannot be spilled; its transfer fails");
                held.expire();
            }
        }
    }

    pub(super) fn delete_unused_files(&self) {
        let unused: Vec<_> = self.files.lock().extract_if(.., |file| Arc::strong_count(file) == 1).collect();
        drop(unused);
    }

    fn all(&self) -> impl Iterator<Item = Arc<Held>> {
        let snapshots = self.snapshots.lock().clone();
        snapshots.into_iter().filter_map(|held| held.upgrade())
    }
}

/// Bounds the space that held snapshots pin, until the store closes.
pub(crate) fn run_spiller(reader: &Reader) {
    while !reader.storage.is_closing() {
        reader.held_snapshots.all().for_each(|held| held.unpin());
        reader.held_snapshots.delete_unused_files();
        reader.storage.environment.clock.sleep(CHECK_EVERY);
    }
}

/// The bytes of a tier's replaced files that are still on its device, and what they are measured against.
#[derive(Debug, Clone, Copy)]
struct Pinned {
    bytes: u64,
    tier_size: u64,
    /// The device's free space above its reserve.
    room: u64,
}

impl Pinned {
    /// `cost` is the space that freeing them takes on the same device.
    fn is_excessive(self, cost: u64) -> bool {
        self.bytes > (self.tier_size / SIZE_SHARE).max(cost).min(self.room / ROOM_SHARE)
    }
}

impl Held {
    fn unpin(&self) {
        if self.is_attached() {
            if self.pinned(0).is_excessive(0) {
                self.view.lock().close_iterators(|_| true);
            }
            if self.is_queued.load(Ordering::Relaxed) {
                self.spill(0);
            }
            return;
        }
        let slowest = self.spills.len() - 1;
        for tier in (1..=slowest).filter(|tier| !self.is_spilled(*tier) && !self.is_released.load(Ordering::Relaxed)) {
            let pinned = self.pinned(tier);
            let is_due = pinned.is_excessive(0) && (tier < slowest || pinned.is_excessive(self.spill_bytes()[tier]));
            if is_due && !self.spill(tier) && pinned.room == 0 {
                let tier = self.reader.storage.tiers[tier].name();
                tracing::warn!(tier, "ending a snapshot that pins files on a full device; its transfer fails");
                self.expire();
            }
        }
    }

    fn expire(&self) {
        self.is_released.store(true, Ordering::Relaxed);
        self.view.lock().expire();
    }

    fn pinned(&self, tier: usize) -> Pinned {
        let storage = &self.reader.storage;
        Pinned {
            bytes: storage.database.pinned_bytes(tier),
            tier_size: storage.tiers[tier].settings().size_bytes,
            room: storage.space.usable(tier, u64::MAX, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_files_stay_while_they_are_few_or_smaller_than_their_spill_unless_the_device_fills() {
        let is_excessive = |(bytes, cost, room)| Pinned { bytes, tier_size: 1600, room }.is_excessive(cost);
        let cases = [(100, 0, 9000), (101, 0, 9000), (300, 300, 9000), (301, 300, 9000), (51, 300, 200), (0, 0, 0)];
        assert_eq!(cases.map(is_excessive), [false, true, false, true, true, false]);
    }
}
