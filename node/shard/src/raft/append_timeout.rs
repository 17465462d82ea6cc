//! How long a leader waits for a follower to acknowledge entries. Pure.
//!
//! openraft allows as long as for a heartbeat. It would send the same entries for ever over a slow link, or to a follower with a slow
//! disk or too little CPU.

use std::time::Duration;

const SLOWEST_BYTES_PER_SECOND: f64 = 256.0 * 1024.0;
/// The timeout grows to this multiple of openraft's. A lost request delays its follower for that long.
const MAX_FACTOR: u32 = 8;

/// The timeout for one follower.
#[derive(Debug, Default)]
pub(super) struct AppendTimeout {
    /// The longest recent wait for a response.
    peak: Duration,
}

impl AppendTimeout {
    /// The timeout of a request with so many bytes of entries, for which openraft allows `base`.
    pub(super) fn of(&self, base: Duration, bytes: usize) -> Duration {
        let transfer = Duration::from_secs_f64(bytes as f64 / SLOWEST_BYTES_PER_SECOND);
        (self.peak * 2).clamp(base, base * MAX_FACTOR) + transfer
    }

    /// Records the time until a request was answered or timed out.
    pub(super) fn record(&mut self, waited: Duration) {
        self.peak = waited.max(self.peak * 3 / 4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_doubles_up_to_a_limit_and_shrinks_after_fast_responses() {
        let (mut timeout, base) = (AppendTimeout::default(), Duration::from_millis(400));
        let expired = [(); 5].map(|()| {
            let waited = timeout.of(base, 0);
            timeout.record(waited);
            waited.as_millis()
        });
        assert_eq!(expired, [400, 800, 1600, 3200, 3200]);
        (0..10).for_each(|_| timeout.record(Duration::from_millis(1)));
        assert_eq!(timeout.of(base, 256 << 10), base + Duration::from_secs(1));
    }
}
