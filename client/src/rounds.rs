//! Keeps a busy client's write calls to different nodes in step.
//!
//! The callers that one node acknowledges send their next writes to all nodes. If the calls take turns, many of those writes just miss
//! a call and wait for the next. Calls that start together are fuller, and the nodes can sync their own and each other's entries at once.

use std::{
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering::SeqCst},
    },
};

use tokio::{sync::Notify, time::Instant};

use crate::gathering::PATIENCE;

/// The sizes of the calls that take part. With fewer writes latency matters more, and with more a call is efficient already.
const WRITES: RangeInclusive<usize> = 4..=128;
/// After this many waits in a row that timed out, one node is slower than the others, and must not set their pace.
const MAX_TIMEOUTS: u32 = 2;
/// The calls that then go without waiting.
const CALLS_OUT_OF_STEP: u32 = 32;

/// The write calls of one client. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rounds(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    in_flight: AtomicUsize,
    all_finished: Notify,
    timeouts: AtomicU32,
    calls_to_skip: AtomicU32,
}

/// A call that others wait for, until it is dropped.
pub(crate) struct Participant<'a> {
    shared: &'a Shared,
    started: Instant,
}

impl Rounds {
    /// Registers a call with this many writes, if it takes part.
    pub(crate) fn join(&self, writes: usize) -> Option<Participant<'_>> {
        let skips = || self.0.calls_to_skip.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
        if !WRITES.contains(&writes) || skips() {
            return None;
        }
        self.0.in_flight.fetch_add(1, SeqCst);
        Some(Participant { shared: &self.0, started: Instant::now() })
    }
}

impl Participant<'_> {
    /// Waits for the other calls, for at most as long as this one took. Both together stay within [`PATIENCE`].
    pub(crate) async fn finish(self) {
        // This call's callers queue their next writes before the other senders wake.
        tokio::task::yield_now().await;
        let (shared, took) = (self.shared, self.started.elapsed());
        let all_finished = shared.all_finished.notified();
        drop(self);
        if shared.in_flight.load(SeqCst) == 0 {
            return;
        }
        if tokio::time::timeout(took.min(PATIENCE.saturating_sub(took)), all_finished).await.is_ok() {
            shared.timeouts.store(0, SeqCst);
        } else if shared.timeouts.fetch_add(1, SeqCst) >= MAX_TIMEOUTS - 1 {
            shared.calls_to_skip.store(CALLS_OUT_OF_STEP, SeqCst);
        }
    }
}

impl Drop for Participant<'_> {
    fn drop(&mut self) {
        if self.shared.in_flight.fetch_sub(1, SeqCst) == 1 {
            self.shared.all_finished.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The milliseconds from the start of a call until its sender may start the next.
    async fn call(rounds: &Rounds, writes: usize, millis: u64) -> u128 {
        let (started, participant) = (Instant::now(), rounds.join(writes));
        tokio::time::sleep(Duration::from_millis(millis)).await;
        if let Some(participant) = participant {
            participant.finish().await;
        }
        started.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn busy_senders_continue_together_and_a_lone_write_waits_for_nobody() {
        let rounds = Rounds::default();
        assert_eq!(tokio::join!(call(&rounds, 30, 3), call(&rounds, 30, 5), call(&rounds, 1, 3)), (5, 5, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_node_delays_only_a_few_calls_to_the_others() {
        let rounds = Rounds::default();
        let _stalled = rounds.join(30);
        let mut times = Vec::new();
        for _ in 0..36 {
            times.push(call(&rounds, 30, 3).await);
        }
        assert_eq!(times, [&[6, 6][..], &[3; 32], &[6, 3]].concat());
    }
}
