//! A rate limiter: a bucket of bytes that drains with time.

use std::time::Duration;

use parking_lot::Mutex;

use crate::environment::Clock;

/// Lets so many bytes a second through. It may run into debt by one request, so no request is too large for it.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    debt: Mutex<Debt>,
}

/// Bytes, not the time that they take: what passed at a slow rate is paid for at the rate of whoever comes next.
#[derive(Debug, Default)]
struct Debt {
    /// Bytes let through and not yet paid for.
    bytes: f64,
    /// As of when, on the monotonic clock.
    at: Duration,
}

impl Bucket {
    /// How long to wait before `bytes` more at `rate` bytes a second.
    pub(crate) fn charge(&self, now: Duration, bytes: u64, rate: u64) -> Duration {
        let rate = rate.max(1) as f64;
        let mut debt = self.debt.lock();
        let paid = now.saturating_sub(debt.at).as_secs_f64() * rate;
        let owed = (debt.bytes - paid).max(0.0);
        *debt = Debt { bytes: owed + bytes as f64, at: now };
        Duration::try_from_secs_f64(owed / rate).unwrap_or(Duration::MAX)
    }

    /// Takes a charge back: these bytes do not pass.
    pub(crate) fn refund(&self, bytes: u64) {
        let mut debt = self.debt.lock();
        debt.bytes = (debt.bytes - bytes as f64).max(0.0);
    }

    /// Waits until `bytes` may pass, as a device that is busy with them would.
    pub(crate) fn pass(&self, clock: &dyn Clock, bytes: u64, rate: Option<u64>) {
        let wait = rate.map_or(Duration::ZERO, |rate| self.charge(clock.monotonic(), bytes, rate));
        if !wait.is_zero() {
            clock.sleep(wait);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_lets_its_rate_through_and_no_more() {
        let bucket = Bucket::default();
        let second = Duration::from_secs(1);
        assert_eq!(bucket.charge(Duration::ZERO, 100, 100), Duration::ZERO);
        assert_eq!(bucket.charge(Duration::ZERO, 50, 100), second);
        assert_eq!(bucket.charge(second, 100, 100), second / 2);
        assert_eq!(bucket.charge(second * 60, 100, 100), Duration::ZERO);
    }

    #[test]
    fn what_passed_at_a_slow_rate_is_paid_for_at_the_next_one() {
        let bucket = Bucket::default();
        assert_eq!(bucket.charge(Duration::ZERO, 8 << 20, 1), Duration::ZERO);
        assert_eq!(bucket.charge(Duration::ZERO, 1, 8 << 20), Duration::from_secs(1));
        assert_eq!(bucket.charge(Duration::from_secs(2), 1, 8 << 20), Duration::ZERO);
    }
}
