//! How much one eviction takes from a tier, and which records. A pure decision.

use super::admission::LOWEST_BY_ITSELF;
use super::filter::BONUS;
use super::{Histogram, Occupancy};

/// Records with a lower count are evicted beyond the low watermark in a flood of new records.
const UNREAD_BELOW: u8 = 2;
/// Counts that chance can explain keep a record in a flood only within this share of the capacity.
const UNPROVEN_SHARE: f64 = 0.5;
/// An eviction takes at least this part of the capacity: each one ends with a compaction.
const LEAST_SHARE: u64 = 32;
/// Under early promotion, an eviction finds its bytes within this share of a turn: it rewrites the records that it passes.
const BURSTY_TURN: f64 = 0.5;

/// What is known of a tier before an eviction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pressure {
    pub(crate) occupancy: Occupancy,
    /// The bytes of its last level, and a sample of them by count. The rest is new or overwritten, and counts as unread until
    /// an eviction has sorted it in.
    pub(crate) sorted_bytes: u64,
    pub(crate) residents: Histogram,
    /// Whether it has passed its high mark and not reached its low one since.
    pub(crate) is_over: bool,
    /// Whether new records arrive about as fast as it can evict them.
    pub(crate) is_flooded: bool,
    /// Whether early promotions, rather than writes, fill it.
    pub(crate) is_bursty: bool,
}

/// One eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Eviction {
    /// Records with a lower count leave.
    pub(crate) cutoff: u8,
    /// The bytes that it is to free.
    pub(crate) bytes: u64,
    /// Whether it takes every record under the cutoff, also those that arrive meanwhile.
    pub(crate) takes_all: bool,
}

impl Pressure {
    pub(crate) fn eviction(&self) -> Option<Eviction> {
        let Self { occupancy, sorted_bytes, residents, is_over, is_flooded, is_bursty } = *self;
        let excess = if is_over { occupancy.excess() } else { 0 };
        let surplus = sorted_bytes.saturating_sub(occupancy.kept_bytes());
        let cutoff = residents.cutoff(surplus as f64 / sorted_bytes.max(1) as f64);
        if is_bursty && excess > 0 {
            // The records above the last level are fresh promotions. Older ones make room, unless they are hot or were just read.
            let bytes = excess.max(occupancy.capacity / LEAST_SHARE);
            let raised = residents.cutoff(bytes as f64 / occupancy.used as f64 / BURSTY_TURN).min(BONUS);
            return Some(Eviction { cutoff: cutoff.max(raised), bytes, takes_all: false });
        }
        // Some new records have a count by chance. They would accumulate until each eviction frees little and rewrites much.
        let crowding = (1.0 - UNPROVEN_SHARE * occupancy.capacity as f64 / occupancy.used as f64).max(0.0);
        let unread_below = residents.cutoff(crowding).clamp(UNREAD_BELOW, LOWEST_BY_ITSELF);
        let read = sorted_bytes as f64 * (1.0 - residents.share_below(unread_below));
        let unread = occupancy.used.saturating_sub(read as u64);
        // Beside a large hot set the tier is full before the flood mark. Taking only the excess would rewrite that set each time.
        let batch = if is_over { occupancy.capacity / LEAST_SHARE } else { occupancy.flood_mark() };
        if is_flooded && unread >= batch.max(excess) {
            return Some(Eviction { cutoff: cutoff.max(unread_below), bytes: unread, takes_all: true });
        }
        (excess > 0).then(|| Eviction { cutoff, bytes: excess.max(occupancy.capacity / LEAST_SHARE), takes_all: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tier of 1000 bytes whose last level has these bytes by count, and `new` bytes above it.
    fn pressure(sorted: &[(u8, u64)], new: u64) -> Pressure {
        let mut residents = Histogram::default();
        sorted.iter().for_each(|(count, bytes)| residents.add(*count, *bytes));
        let used = residents.total() + new;
        let occupancy = Occupancy { capacity: 1000, used, transient: 0, high_watermark: 0.85, low_watermark: 0.75 };
        Pressure {
            occupancy,
            sorted_bytes: residents.total(),
            residents,
            is_over: used > 850,
            is_flooded: false,
            is_bursty: false,
        }
    }

    #[test]
    fn a_tier_under_its_high_mark_evicts_nothing() {
        assert_eq!(pressure(&[(0, 800)], 0).eviction(), None);
    }

    #[test]
    fn the_coldest_records_leave_down_to_the_low_mark() {
        let eviction = pressure(&[(0, 50), (3, 150), (9, 700)], 0).eviction();
        assert_eq!(eviction, Some(Eviction { cutoff: 4, bytes: 150, takes_all: false }));
    }

    #[test]
    fn early_promotions_displace_older_records() {
        let bursty = Pressure { is_bursty: true, ..pressure(&[(1, 150), (2, 150), (9, 400)], 200) };
        assert_eq!(bursty.eviction(), Some(Eviction { cutoff: 3, bytes: 150, takes_all: false }));
        let hot = Pressure { is_bursty: true, ..pressure(&[(15, 700)], 200) };
        assert_eq!(hot.eviction().map(|eviction| eviction.cutoff), Some(BONUS));
    }

    #[test]
    fn new_versions_of_hot_records_do_not_evict_them() {
        assert_eq!(pressure(&[(9, 600)], 300).eviction().map(|eviction| eviction.cutoff), Some(1));
    }

    #[test]
    fn a_flood_evicts_all_unread_records_early() {
        let flooded = |new| Pressure { is_flooded: true, ..pressure(&[(1, 100), (9, 300)], new) }.eviction();
        assert_eq!(flooded(100), None);
        assert_eq!(flooded(250), Some(Eviction { cutoff: 2, bytes: 350, takes_all: true }));
    }

    #[test]
    fn a_flood_beside_a_large_hot_set_evicts_all_unread_records_at_the_high_mark() {
        let flooded = |new| Pressure { is_flooded: true, ..pressure(&[(9, 650)], new) }.eviction();
        assert_eq!(flooded(190), None);
        assert_eq!(flooded(210), Some(Eviction { cutoff: 4, bytes: 210, takes_all: true }));
    }

    #[test]
    fn a_flood_evicts_barely_read_records_that_crowd_the_tier() {
        let crowded = Pressure { is_flooded: true, ..pressure(&[(2, 200), (9, 600)], 60) };
        assert_eq!(crowded.eviction(), Some(Eviction { cutoff: 4, bytes: 260, takes_all: true }));
    }
}
