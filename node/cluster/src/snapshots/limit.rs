//! How fast snapshots are sent: each by the rate of its job, all of a node together by its limit.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Senders may be this far ahead of the node's limit. Timers overshoot shorter waits, which would keep them well below it.
const BURST: Duration = Duration::from_millis(5);

/// When what was sent so far is paid for, at a rate.
#[derive(Debug, Default)]
pub(crate) struct Account(Mutex<Option<Instant>>);

impl Account {
    /// How long to wait before so many bytes are sent at a rate, in bytes a second; 0: as fast as it goes.
    pub(crate) fn wait(&self, bytes: usize, rate: u64) -> Duration {
        if rate == 0 {
            return Duration::ZERO;
        }
        let now = Instant::now();
        let mut paid = self.0.lock();
        let from = paid.filter(|paid| *paid > now).unwrap_or(now);
        *paid = Some(from + Duration::from_secs_f64(bytes as f64 / rate as f64));
        from - now
    }

    /// What was sent so far costs nothing any more.
    pub(super) fn settle(&self) {
        *self.0.lock() = None;
    }
}

/// What snapshots of a node may take together, in bytes a second.
#[derive(Debug)]
pub struct Limit {
    bytes_per_second: u64,
    account: Account,
}

impl Limit {
    /// At most so many bytes a second; 0: as fast as it goes.
    pub const fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, account: Account(Mutex::new(None)) }
    }

    /// How long to wait before so many bytes are sent.
    pub(crate) fn wait(&self, bytes: usize) -> Duration {
        self.account.wait(bytes, self.bytes_per_second).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: usize = 256 << 10;
    /// Longer than any machine takes between two lines.
    const LONG: Duration = Duration::from_secs(200);

    #[test]
    fn a_copy_that_is_slow_on_request_holds_up_no_other() {
        let limit = Limit::new(64 << 20);
        let (slow, other) = (Account::default(), Account::default());
        let wait = |own: &Account, rate| limit.wait(PART).max(own.wait(PART, rate));
        assert_eq!(wait(&slow, 1 << 10), Duration::ZERO, "the first part is paid for afterwards");
        assert!(wait(&slow, 1 << 10) > LONG);
        assert!(wait(&other, 0) < Duration::from_secs(1), "they share the node's limit alone");
    }

    #[test]
    fn parts_that_only_coincide_do_not_wait() {
        let limit = Limit::new(256 << 20);
        assert_eq!([PART; 4].map(|bytes| limit.wait(bytes)), [Duration::ZERO; 4]);
    }

    #[test]
    fn copies_share_what_the_node_allows() {
        let limit = Limit::new(1 << 10);
        assert_eq!(limit.wait(PART), Duration::ZERO);
        assert!(limit.wait(PART) > LONG);
        assert_eq!(Limit::new(0).wait(PART), Duration::ZERO);
    }
}
