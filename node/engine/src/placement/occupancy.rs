//! How full a tier is, and what follows from that: how much it evicts, and how fast users may write. Pure decisions.

use std::time::Duration;

/// A tier's files may exceed its capacity by this share while compactions run.
const OVERSHOOT: f64 = 0.06;
/// The most that the limit is lowered to stay within the overshoot ...
const LARGEST_MARGIN: f64 = 0.5;
/// ... and in a tier under this size, which the smallest WAL and files would otherwise leave no room in.
const SMALL_TIER: u64 = 48 << 20;
const SMALL_TIER_MARGIN: f64 = 0.2;
/// The share of the capacity by which the limit yields: to committed entries, to relief, and while a snapshot holds the rest.
const ALLOWANCE: f64 = 0.1;
/// Writers are paced within this share of the capacity under the limit.
const PACED_ZONE: f64 = 0.15;
/// Eviction begins at least this share of the capacity under the limit, whatever the high watermark is.
const LEAST_HEADROOM: f64 = 0.05;
/// In a flood of writes the unread records are evicted when they fill this share of the capacity. As much again arrives
/// meanwhile.
const FLOOD_SHARE: f64 = 0.3;
/// Hot records may always fill this share of the low watermark.
const ALWAYS_KEPT: f64 = 0.8;
/// Pins get at most this share of the capacity.
const PINNED_SHARE: f64 = 0.5;
/// The share of the capacity under the limit that promotions leave to writers.
const WRITERS_RESERVE: f64 = 0.01;
/// A tier counts as having no room for promotions from this share of its low mark on.
const NEARLY: f64 = 0.95;

/// The state of a tier, in bytes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Occupancy {
    /// Its size, or less if its device has less beside the reserve.
    pub(crate) capacity: u64,
    /// Its live files and write buffers.
    pub(crate) used: u64,
    /// What its device holds for it beside that: the WAL, and the output of compactions whose input is not deleted yet.
    pub(crate) transient: u64,
    pub(crate) high_watermark: f64,
    pub(crate) low_watermark: f64,
}

/// How fast users may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritePace {
    Unlimited,
    /// Bytes a second.
    Paced(u64),
    /// Not until eviction has made room.
    Stalled,
}

impl Occupancy {
    fn share(&self, share: f64) -> u64 {
        (self.capacity as f64 * share) as u64
    }

    /// The tier takes nothing more from here on.
    pub(crate) fn limit(&self) -> u64 {
        let largest = if self.capacity < SMALL_TIER { SMALL_TIER_MARGIN } else { LARGEST_MARGIN };
        self.capacity - self.transient.saturating_sub(self.share(OVERSHOOT)).min(self.share(largest))
    }

    /// Writes that may pass the limit stop here.
    pub(crate) fn hard_limit(&self) -> u64 {
        self.limit().saturating_add(self.share(ALLOWANCE))
    }

    /// Eviction begins here ...
    pub(crate) fn high_mark(&self) -> u64 {
        // Where compactions lower the limit, writers need more room while one runs.
        let headroom = self.share(LEAST_HEADROOM) + self.transient.min(self.share(OVERSHOOT / 2.0));
        self.share(self.high_watermark).min(self.limit().saturating_sub(headroom))
    }

    /// ... and ends here.
    pub(crate) fn low_mark(&self) -> u64 {
        (self.high_mark() as f64 * self.low_watermark / self.high_watermark) as u64
    }

    /// The bytes of hot records that the tier keeps. Compactions that lower the marks for a moment must not evict them.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.low_mark().max(self.share(self.low_watermark * ALWAYS_KEPT))
    }

    /// The bytes that pins may hold. Evictions must be able to reach the low watermark without them.
    pub(crate) fn pin_budget(&self) -> u64 {
        self.share(PINNED_SHARE.min(self.low_watermark * ALWAYS_KEPT))
    }

    /// The bytes that the tier can still take.
    pub(crate) fn room(&self) -> u64 {
        self.limit().saturating_sub(self.used)
    }

    /// Promotions stop short of the limit, where writers would stall.
    pub(crate) fn takes_promotions(&self) -> bool {
        self.room() > self.share(WRITERS_RESERVE)
    }

    /// The share of the tier that a promotion competes with; `None` while it has room.
    pub(crate) fn evicted_share(&self) -> Option<f64> {
        (self.used as f64 >= self.low_mark() as f64 * NEARLY).then(|| 1.0 - self.low_watermark / self.high_watermark)
    }

    /// The bytes to evict to reach the low mark.
    pub(crate) fn excess(&self) -> u64 {
        self.used.saturating_sub(self.low_mark())
    }

    /// The bytes of unread records at which a flood of writes has them all evicted, whatever the watermarks say. Records that
    /// stay would be rewritten by every compaction that the flood causes.
    pub(crate) fn flood_mark(&self) -> u64 {
        self.share(FLOOD_SHARE)
    }

    /// The pace at which the room lasts for one more eviction, which takes `eviction`. It falls to zero with the room.
    ///
    /// A snapshot keeps evicted records on the device. While one is `pinned`, the tier may exceed its limit a little.
    pub(crate) fn write_pace(&self, eviction: Duration, pinned: bool) -> WritePace {
        let limit = if pinned { self.hard_limit() } else { self.limit() };
        match limit.saturating_sub(self.used) {
            0 => WritePace::Stalled,
            room if room > self.share(PACED_ZONE) => WritePace::Unlimited,
            room => WritePace::Paced((room as f64 / eviction.as_secs_f64()) as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIER: Occupancy =
        Occupancy { capacity: 1000, used: 0, transient: 0, high_watermark: 0.85, low_watermark: 0.75 };

    #[test]
    fn writers_slow_down_steadily_and_stop_at_the_limit() {
        let pace = |used| Occupancy { used, ..TIER }.write_pace(Duration::from_secs(2), false);
        assert_eq!(
            [800, 860, 900, 990, 1000, 1200].map(pace),
            [
                WritePace::Unlimited,
                WritePace::Paced(70),
                WritePace::Paced(50),
                WritePace::Paced(5),
                WritePace::Stalled,
                WritePace::Stalled
            ]
        );
    }

    #[test]
    fn a_snapshot_that_pins_a_full_tier_does_not_stop_writers() {
        let full = Occupancy { used: 1000, ..TIER };
        assert_eq!(full.write_pace(Duration::from_secs(1), true), WritePace::Paced(100));
    }

    #[test]
    fn the_marks_are_the_watermarks_until_compactions_need_more_than_the_overshoot() {
        let marks = |transient| {
            let tier = Occupancy { transient, ..TIER };
            (tier.low_mark(), tier.high_mark(), tier.limit())
        };
        assert_eq!(marks(30), (750, 850, 1000));
        assert_eq!(marks(180), (705, 800, 880));
        assert_eq!(marks(5000), (635, 720, 800));
    }
}
