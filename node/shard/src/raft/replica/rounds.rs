//! Concurrent reads share one ReadIndex round, and are released together.
//!
//! A round covers the reads that arrived before it started. A read that arrives later waits for the next one, because another leader
//! may have committed a write in between.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// The rounds of one replica, which run one at a time.
#[derive(Debug)]
pub(super) struct Rounds<T> {
    /// Receives the outcome of the round that has not started yet. `None` once no more rounds run.
    next: Mutex<Option<watch::Sender<Option<T>>>>,
    wanted: Notify,
}

/// Releases the waiters when the task that runs the rounds ends.
struct Running<T>(Arc<Rounds<T>>);

impl<T> Drop for Running<T> {
    fn drop(&mut self) {
        *self.0.next.lock() = None;
    }
}

impl<T: Clone> Rounds<T> {
    pub(super) fn new() -> Self {
        Self { next: Mutex::new(Some(watch::Sender::new(None))), wanted: Notify::new() }
    }

    /// Requests a round without waiting for it.
    pub(super) fn request(&self) {
        self.wanted.notify_one();
    }

    /// The outcome of a round that started after this call. `None` if no more rounds run.
    pub(super) async fn join(&self) -> Option<T> {
        let mut outcome = {
            let next = self.next.lock();
            let next = next.as_ref()?;
            if next.is_closed() {
                self.request();
            }
            next.subscribe()
        };
        outcome.changed().await.ok()?;
        outcome.borrow().clone()
    }

    /// Runs the requested rounds until the future is dropped.
    pub(super) fn run<F: Future<Output = T>>(
        self: Arc<Self>,
        mut round: impl FnMut() -> F,
    ) -> impl Future<Output = ()> {
        let running = Running(self);
        async move {
            loop {
                running.0.wanted.notified().await;
                let Some(waiters) = running.0.next.lock().replace(watch::Sender::new(None)) else { return };
                // Boxed, so that an idle replica does not keep the memory.
                waiters.send_replace(Some(Box::pin(round()).await));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures::poll;

    use super::*;

    const ROUND: Duration = Duration::from_millis(10);

    /// Each round has its number as its outcome.
    fn numbered() -> (Arc<Rounds<u32>>, tokio::task::JoinHandle<()>) {
        let (rounds, mut number) = (Arc::new(Rounds::new()), 0);
        let task = tokio::spawn(Arc::clone(&rounds).run(move || {
            number += 1;
            async move {
                tokio::time::sleep(ROUND).await;
                number
            }
        }));
        (rounds, task)
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_arrive_during_a_round_share_the_next_one_and_do_not_wait_for_each_other() {
        let (rounds, _task) = numbered();
        let (mut first, mut second, mut third) = (pin!(rounds.join()), pin!(rounds.join()), pin!(rounds.join()));
        assert!(poll!(&mut first).is_pending());
        tokio::time::sleep(ROUND / 2).await;
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending());
        assert_eq!([third.await, second.await, first.await], [Some(2), Some(2), Some(1)]);
        tokio::time::sleep(ROUND * 5).await;
        assert_eq!(rounds.join().await, Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_outlives_the_read_that_requested_it() {
        let (rounds, _task) = numbered();
        let (mut cancelled, mut other) = (Box::pin(rounds.join()), pin!(rounds.join()));
        assert!(poll!(&mut cancelled).is_pending() && poll!(&mut other).is_pending());
        drop(cancelled);
        assert_eq!(other.await, Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_end_when_the_replica_stops() {
        let (rounds, task) = numbered();
        task.abort();
        assert_eq!([rounds.join().await, rounds.join().await], [None, None]);
    }
}
