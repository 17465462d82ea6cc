//! When the background scrub reads which file, and how fast. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const BACKGROUND_BYTES_PER_SECOND: u64 = 8 << 20;
/// A large store is read faster, so that a pass takes no longer than this.
const LONGEST_PASS_SECONDS: u64 = 5 * 24 * 60 * 60;
/// The pause between two passes is this many times as long as a pass, within the bounds below.
const PAUSE_PER_PASS: u64 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);
/// A node that starts has more urgent reads.
const AFTER_START: Duration = Duration::from_secs(15);
/// In the background, reads start this many times their latency apart. The bound keeps a pass going on a saturated device.
const SPACING_PER_LATENCY: u32 = 8;
/// The spacing shrinks as the rate grows, but the scrub leaves half of a device's time to others.
const LEAST_SPACING_PER_LATENCY: u32 = 2;
const LONGEST_SPACING: Duration = Duration::from_secs(2);

/// Where the scrub is. It is stored after each file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Cursor {
    /// The numbers of the next and the last file of a pass that has begun. Newer files wait for the next pass.
    pub(super) remaining: Option<(u64, u64)>,
    /// Unix time of the end of the last pass, or 0.
    pub(super) completed_at_seconds: u64,
    /// The size of that pass.
    pub(super) completed_bytes: u64,
}

impl Cursor {
    /// The wait until the background scrub continues. A wall clock that has gone back does not prolong it.
    pub(super) fn wait(&self, now_seconds: u64) -> Duration {
        let pause = Duration::from_secs(self.completed_bytes / BACKGROUND_BYTES_PER_SECOND * PAUSE_PER_PASS);
        let pause = if self.remaining.is_some() { Duration::ZERO } else { pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE) };
        pause
            .saturating_sub(Duration::from_secs(now_seconds.saturating_sub(self.completed_at_seconds)))
            .max(AFTER_START)
    }
}

/// Holds reads to a rate. Time in which nothing was read earns no burst.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pacer {
    bytes_per_second: u64,
    spacing_per_latency: u32,
    due: Duration,
}

impl Pacer {
    pub(super) const fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, spacing_per_latency: 0, due: Duration::ZERO }
    }

    /// Also yields to clients, whose reads lengthen the device's queue.
    pub(super) fn background(store_bytes: u64) -> Self {
        let rate = store_bytes.div_ceil(LONGEST_PASS_SECONDS).max(BACKGROUND_BYTES_PER_SECOND);
        let spacing = (u64::from(SPACING_PER_LATENCY) * BACKGROUND_BYTES_PER_SECOND / rate) as u32;
        Self { spacing_per_latency: spacing.max(LEAST_SPACING_PER_LATENCY), ..Self::new(rate) }
    }

    /// When a read may start that is wanted at `now`. The time that the read before it took counts towards the wait.
    pub(super) fn due(&mut self, now: Duration, bytes: u64) -> Duration {
        let by_rate = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let by_latency = (now.saturating_sub(self.due) * self.spacing_per_latency).min(LONGEST_SPACING);
        self.due = now.max(self.due + by_rate.max(by_latency));
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_store_and_an_interrupted_pass_resumes_soon() {
        let after = |completed_bytes| Cursor { remaining: None, completed_at_seconds: 1000, completed_bytes };
        assert_eq!(after(1 << 20).wait(1000), SHORTEST_PAUSE);
        assert_eq!(after(1 << 30).wait(1060), Duration::from_secs(2500));
        assert_eq!(after(1 << 40).wait(0), LONGEST_PAUSE);
        assert_eq!(Cursor { remaining: Some((7, 9)), ..after(1 << 40) }.wait(1000), AFTER_START);
    }

    #[test]
    fn only_the_background_scrub_backs_off_on_a_busy_device() {
        let next = |mut pacer: Pacer, latency| pacer.due(Duration::from_millis(latency), 1 << 20).as_millis();
        assert_eq!([15, 100, 900].map(|latency| next(Pacer::background(1 << 40), latency)), [125, 800, 2000]);
        assert_eq!(next(Pacer::new(BACKGROUND_BYTES_PER_SECOND), 100), 125);
    }

    #[test]
    fn a_pass_over_ten_tebibytes_of_hard_disk_takes_five_days_and_still_backs_off() {
        let step = |latency| Pacer::background(10 << 40).due(Duration::from_millis(latency), 1 << 20);
        let pass = step(15) * (10 << 20);
        assert!(pass.as_secs().abs_diff(LONGEST_PASS_SECONDS) < 60, "{pass:?}");
        assert_eq!(step(100), Duration::from_millis(200));
    }

    #[test]
    fn reads_keep_to_the_rate_and_do_not_catch_up_after_a_stall() {
        let (mut pacer, second) = (Pacer::new(100), Duration::from_secs(1));
        assert_eq!([0, 1].map(|now| pacer.due(second * now, 100)), [second, second * 2]);
        assert_eq!([60, 60].map(|now| pacer.due(second * now, 100)), [second * 60, second * 61]);
    }
}
