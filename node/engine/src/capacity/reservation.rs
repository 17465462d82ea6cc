//! Room in the fastest tier for the staged files of an arriving replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Capacity;

/// Bytes that count as used in the fastest tier, until this is released or dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    total: Arc<AtomicU64>,
    bytes: AtomicU64,
}

impl Reservation {
    pub(crate) fn release(&self) {
        self.total.fetch_sub(self.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

impl Capacity {
    pub(crate) fn empty_reservation(&self) -> Reservation {
        Reservation { total: Arc::clone(&self.reserved), bytes: AtomicU64::new(0) }
    }

    /// The tier for a file that belongs in the fastest one: that tier if it has room, and otherwise the one that it evicts to.
    pub(crate) fn place_hot_file(&self, bytes: u64, reservation: &Reservation) -> usize {
        let evicts = self.backpressure.enforced && !self.policy.load().paused;
        let Some((slower, _)) = self.eviction_target(0).filter(|_| evicts) else { return 0 };
        // Reserved before the check, so that two replicas cannot take the same room.
        let reserved = self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes;
        // The first compaction of the files needs their size again.
        if self.occupancy(0).room() >= reserved {
            reservation.bytes.fetch_add(bytes, Ordering::Relaxed);
            0
        } else {
            self.reserved.fetch_sub(bytes, Ordering::Relaxed);
            slower
        }
    }
}
