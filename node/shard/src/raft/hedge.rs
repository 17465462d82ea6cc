//! A witness that reads do not need gets fewer heartbeats.
//!
//! openraft sends a heartbeat to every member for each leadership confirmation, although one follower completes the quorum. If a
//! confirmation finishes before the witness responds, the leader holds back the next heartbeat for as long as others keep finishing.
//! This only delays a message, so it cannot make a read stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The heartbeat is sent once no confirmation has finished for this long.
const STEP: Duration = Duration::from_millis(3);
/// A heartbeat is held back for at most this many steps, which is a small part of its timeout.
const MAX_STEPS: u32 = 10;

/// Counts the leadership confirmations that a replica has finished. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(super) struct Confirmed(Arc<AtomicU64>);

impl Confirmed {
    pub(super) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Also returns whether a confirmation finished while `future` ran.
    async fn during<F: Future>(&self, future: F) -> (F::Output, bool) {
        let before = self.0.load(Ordering::Relaxed);
        (future.await, self.0.load(Ordering::Relaxed) != before)
    }
}

/// The heartbeats to one witness.
#[derive(Debug, Clone)]
pub(super) struct Hedge {
    confirmed: Confirmed,
    was_overtaken: bool,
    /// openraft has one client for heartbeats and one for entries. In the latter, entries would wait behind a held request.
    carries_entries: bool,
}

impl Hedge {
    pub(super) const fn new(confirmed: Confirmed) -> Self {
        Self { confirmed, was_overtaken: false, carries_entries: false }
    }

    /// Sends a request with this many entries once it is due.
    pub(super) async fn send<F: Future>(&mut self, entries: usize, request: F) -> F::Output {
        self.carries_entries |= entries > 0;
        let mut steps = 0;
        while !self.carries_entries && self.was_overtaken && steps < MAX_STEPS {
            ((), self.was_overtaken) = self.confirmed.during(tokio::time::sleep(STEP)).await;
            steps += 1;
        }
        let response;
        (response, self.was_overtaken) = self.confirmed.during(request).await;
        response
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The delay of a heartbeat while confirmations finish every millisecond, for `busy_millis`.
    async fn delay(entries_before: usize, was_overtaken: bool, busy_millis: u32) -> Duration {
        let (confirmed, begun) = (Confirmed::default(), Instant::now());
        let mut hedge = Hedge::new(confirmed.clone());
        hedge.send(entries_before, async { was_overtaken.then(|| confirmed.increment()) }).await;
        let reads = async {
            for _ in 0..busy_millis {
                sleep(Duration::from_millis(1)).await;
                confirmed.increment();
            }
        };
        tokio::join!(hedge.send(0, async { begun.elapsed() }), reads).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_witness_that_responds_first_is_not_delayed() {
        assert_eq!(delay(0, false, 100).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_client_that_replicates_entries_is_not_delayed() {
        assert_eq!(delay(1, true, 100).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slower_witness_is_asked_when_confirmations_stall_or_its_heartbeat_is_overdue() {
        assert_eq!([delay(0, true, 0).await, delay(0, true, 4).await], [STEP, 3 * STEP]);
        assert_eq!(delay(0, true, 100).await, MAX_STEPS * STEP);
    }
}
