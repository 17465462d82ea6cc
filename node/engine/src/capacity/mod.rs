//! How full the tiers are, and the [`backpressure`] on writers that follows from it.

mod backpressure;
mod relief;
mod reservation;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;

use self::backpressure::Backpressure;
pub(crate) use self::reservation::Reservation;
use crate::placement::Occupancy;
use crate::policy::ValidPolicy;
use crate::storage::Storage;

/// A tier takes evicted records while it has room for this part of its capacity.
const LEAST_ROOM_SHARE: u64 = 64;

/// Measures the tiers and throttles writes. Writers and the mover signal each other through it.
pub(crate) struct Capacity {
    storage: Arc<Storage>,
    policy: Arc<ArcSwap<ValidPolicy>>,
    pub(crate) backpressure: Backpressure,
    reclaim_soon: AtomicBool,
    /// Whether the fastest tier's automatic compactions stay off until the next flood.
    pub(crate) awaits_flood: AtomicBool,
    /// The sum of all [`Reservation`]s.
    reserved: Arc<AtomicU64>,
}

impl Capacity {
    pub(crate) fn new(storage: &Arc<Storage>, policy: Arc<ArcSwap<ValidPolicy>>, is_enforced: bool) -> Self {
        Self {
            storage: Arc::clone(storage),
            policy,
            backpressure: Backpressure::new(is_enforced),
            reclaim_soon: AtomicBool::new(false),
            awaits_flood: AtomicBool::new(false),
            reserved: Arc::default(),
        }
    }

    pub(crate) fn occupancy(&self, tier: usize) -> Occupancy {
        let settings = self.storage.tiers[tier].settings();
        let used = self.storage.database.tier_bytes(tier);
        Occupancy {
            capacity: self.storage.space.usable(tier, settings.size_bytes, used),
            used: used + if tier == 0 { self.reserved.load(Ordering::Relaxed) } else { 0 },
            transient: if tier == 0 { self.storage.database.transient_bytes(self.backpressure.leaving()) } else { 0 },
            high_watermark: settings.high_watermark,
            low_watermark: settings.low_watermark,
        }
    }

    /// The next slower tier that has room, and how many bytes it takes.
    pub(crate) fn eviction_target(&self, from: usize) -> Option<(usize, u64)> {
        (from + 1..self.storage.tiers.len()).filter(|to| self.storage.accepts_moves(*to)).find_map(|to| {
            let occupancy = self.occupancy(to);
            (occupancy.room() > occupancy.capacity / LEAST_ROOM_SHARE).then(|| (to, occupancy.room()))
        })
    }

    /// Whether only evictions may compact a tier. In a flood, the fastest one has no room for a second copy of its level 0.
    pub(crate) fn is_left_to_eviction(&self, tier: usize) -> bool {
        self.storage.database.is_manual(tier) && !self.awaits_flood.load(Ordering::Relaxed) && {
            let occupancy = self.occupancy(tier);
            occupancy.used >= occupancy.flood_mark()
        }
    }

    /// Asks the reclaimer not to wait for a pause in the writes.
    pub(crate) fn reclaim_soon(&self) {
        self.reclaim_soon.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_reclaim_soon(&self) -> bool {
        self.reclaim_soon.swap(false, Ordering::Relaxed)
    }
}
