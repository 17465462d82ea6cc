//! Relief: replicas are moving off this store's node, so writers are slowed instead of refused. Pure.

use std::time::Duration;

use crate::placement::WritePace;

/// Writers are paced so that the remaining room would last this long.
const HORIZON_SECONDS: u64 = 10;
/// Bytes a second that pass without any room.
const MIN_RATE: u64 = 64 << 10;
/// The longest delay of one write. It stays under the timeouts of a prepare and of a client's attempt.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The fastest tier may exceed its size by this part.
const OVERDRAFT_SHARE: u64 = 4;

/// The most bytes that a fastest tier of this size holds during relief.
pub(super) const fn ceiling(size_bytes: u64) -> u64 {
    size_bytes.saturating_add(size_bytes / OVERDRAFT_SHARE)
}

/// The write rate in bytes a second; `None` where the usual verdict holds.
///
/// `usual` is the pace without relief, or `None` for a refusal. `room` is the free space of all tiers, and `overdraft` that of the
/// fastest tier up to its [`ceiling`].
pub(super) fn rate(usual: Option<WritePace>, room: u64, overdraft: u64) -> Option<u64> {
    let lasting = |bytes: u64| (bytes / HORIZON_SECONDS).max(MIN_RATE);
    match usual {
        Some(WritePace::Unlimited) => Some(lasting(room)),
        Some(WritePace::Paced(rate)) => (lasting(room) < rate).then(|| lasting(room)),
        // The snapshot of a leaving replica can keep evicted records in the tier, and so prolong a stall.
        Some(WritePace::Stalled) | None => (overdraft > 0).then(|| lasting(room.min(overdraft))),
    }
}

/// Spaces writes out. Unlike a token bucket it forgives the debt beyond [`MAX_DELAY`].
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// When the next write may go, on the monotonic clock.
    next: Duration,
}

impl Pacer {
    /// Returns the delay of a write.
    pub(super) fn charge(&mut self, now: Duration, bytes: u64, rate: u64) -> Duration {
        let delay = self.next.saturating_sub(now).min(MAX_DELAY);
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate.max(1));
        self.next = now + (delay + cost).min(MAX_DELAY);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_rate_falls_with_the_room_until_the_overdraft_is_used_up() {
        for (usual, room, overdraft, expected) in [
            (Some(WritePace::Unlimited), 20 * MIB, 0, Some(2 * MIB)),
            (Some(WritePace::Paced(3 * MIB)), 20 * MIB, MIB, Some(2 * MIB)),
            (Some(WritePace::Paced(MIB)), 20 * MIB, MIB, None),
            (Some(WritePace::Stalled), 20 * MIB, 10 * MIB, Some(MIB)),
            (Some(WritePace::Stalled), 20 * MIB, 0, None),
            (None, 0, MIB, Some(MIN_RATE)),
            (None, 0, 0, None),
        ] {
            assert_eq!(rate(usual, room, overdraft), expected, "{usual:?}, {room}, {overdraft}");
        }
    }

    #[test]
    fn concurrent_writers_queue_up_to_the_longest_delay_and_leave_no_debt_beyond_it() {
        let mut pacer = Pacer::default();
        let delays = [MIB / 4; 6].map(|bytes| pacer.charge(Duration::ZERO, bytes, MIB).as_millis());
        assert_eq!(delays, [0, 250, 500, 750, 1000, 1000]);
        assert_eq!(pacer.charge(MAX_DELAY, MIB, MIB), Duration::ZERO);
    }
}
