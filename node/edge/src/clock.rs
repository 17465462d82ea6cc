//! Time on an edge. No timestamp of another host is ever compared with it: only durations cross the network.

use std::time::Duration;

/// The rates of two clocks differ by at most one part in this many. NTP slews each by up to 500 ppm.
const DRIFT: u32 = 1000;

/// Returns the time since an arbitrary instant. It must be monotonic, and go on while the host is suspended.
pub type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// The earliest local time at which a server can have measured `millis` since it received a request.
pub(crate) fn earliest(sent: Duration, millis: u64) -> Duration {
    // The server may have rounded up.
    let measured = Duration::from_millis(millis.saturating_sub(1));
    sent.saturating_add(measured - measured / DRIFT)
}

/// An upper bound in milliseconds on the time between two local instants, by any clock. It is never 0, which means "linearizable".
pub(crate) fn age_ms(since: Duration, now: Duration) -> u64 {
    let age = now.saturating_sub(since);
    u64::try_from((age + age / DRIFT).as_millis() + 1).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_and_drift_only_make_data_older() {
        let second = Duration::from_secs(1);
        assert_eq!(earliest(second, 0), second);
        assert_eq!(earliest(second, 10_001), Duration::from_millis(10_990));
        assert_eq!(age_ms(second, second), 1);
        assert_eq!(age_ms(second, 11 * second), 10_011);
    }
}
