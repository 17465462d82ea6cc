//! Holds a leader's puts back while key eviction makes room on one of its shards' nodes.
//!
//! The `throttle` paces writes to this node's demotions. This gate knows nothing of the tiers: its owner grants it a number of bytes
//! for each interval. Deletes always pass.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use thermocline_shard::waits::{Stage, Wait};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{ErrorKind, Result};

const OPEN: i64 = i64::MAX;
const POLL: Duration = Duration::from_millis(4);
/// A write without a deadline is refused after this long.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Open until its owner limits it.
#[derive(Debug)]
pub struct WriteGate {
    /// The bytes that may still pass. A write of any size passes while this is positive.
    allowance: AtomicI64,
    /// Waiting writes pass in their order.
    queue: Mutex<()>,
    has_waiters: AtomicBool,
}

impl Default for WriteGate {
    fn default() -> Self {
        Self { allowance: AtomicI64::new(OPEN), queue: Mutex::new(()), has_waiters: AtomicBool::new(false) }
    }
}

impl WriteGate {
    /// Replaces the bytes that may pass. `None` opens the gate.
    pub fn allow(&self, bytes: Option<u64>) {
        self.allowance.store(bytes.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(OPEN), Ordering::Relaxed);
    }

    /// Whether a write has waited since the last call.
    pub fn take_has_waiters(&self) -> bool {
        self.has_waiters.swap(false, Ordering::Relaxed)
    }

    /// Charges a write of so many bytes, unless it has to wait.
    pub(crate) fn try_pass(&self, bytes: usize) -> bool {
        let charge = |left: i64| (left > 0 && left != OPEN).then(|| left.saturating_sub_unsigned(bytes as u64));
        bytes == 0
            || matches!(self.allowance.try_update(Ordering::Relaxed, Ordering::Relaxed, charge), Ok(_) | Err(OPEN))
    }

    /// Waits until the write may pass. After an error, nothing was written.
    pub(crate) async fn pass(&self, bytes: usize, deadline: Option<Instant>) -> Result<()> {
        let (_waiting, latest) = (Wait::start(Stage::Queue), Instant::now() + LONGEST_WAIT);
        let passed = async {
            let _turn = self.queue.lock().await;
            while !self.try_pass(bytes) {
                self.has_waiters.store(true, Ordering::Relaxed);
                sleep(POLL).await;
            }
        };
        let late = "key eviction did not make room in time; nothing was written, retry later";
        let passed = timeout_at(deadline.map_or(latest, |deadline| deadline.min(latest)), passed).await;
        passed.map_err(|_| ErrorKind::Overloaded.error(late).without_effect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn puts_wait_once_the_allowance_is_spent_and_deletes_never_do() {
        let gate = WriteGate::default();
        assert!(gate.try_pass(usize::MAX));
        gate.allow(Some(100));
        assert_eq!([60, 60, 1, 0].map(|bytes| gate.try_pass(bytes)), [true, true, false, true]);
        assert!(!gate.take_has_waiters());

        let late = gate.pass(1, Some(Instant::now() + POLL * 3)).await;
        assert!(late.is_err_and(|error| error.kind() == ErrorKind::Overloaded && error.had_no_effect()));
        assert_eq!([gate.take_has_waiters(), gate.take_has_waiters()], [true, false]);
        let (passed, ()) = tokio::join!(gate.pass(1, None), async { gate.allow(Some(1)) });
        assert!(passed.is_ok() && !gate.try_pass(1));
    }
}
