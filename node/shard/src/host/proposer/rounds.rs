//! Group commit across shards: a node proposes its small entries in rounds.
//!
//! Entries that start together share a log sync, a message to each peer and an apply batch, which cost more than the entries. Shards
//! that each propose at their own time share little. An idle node starts a round at once.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The next round starts after this time, even if an entry still waits for a distant or unreachable quorum.
const LONGEST_ROUND: Duration = Duration::from_millis(10);
/// With this many shards waiting, each entry has few writes. The round then waits until the timer's next tick, about a millisecond,
/// for the clients that were just answered ...
const MANY_SHARDS: usize = 5;
const COMMIT_DELAY: Duration = Duration::from_micros(1);
/// ... unless the last round was shorter than this, so that the delay would cost more than it saves.
const SHORT_ROUND: Duration = Duration::from_millis(2);

/// An entry's membership in a round. The round ends when all its tickets are dropped.
pub(super) type Ticket = mpsc::Sender<Infallible>;

/// The rounds of one node. Clones share them.
#[derive(Clone)]
pub(in crate::host) struct Rounds {
    /// A shard waits for one ticket at a time, which bounds the queue.
    waiting: mpsc::UnboundedSender<oneshot::Sender<Ticket>>,
}

impl Rounds {
    pub(in crate::host) fn start() -> Self {
        let (waiting, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(queue));
        Self { waiting }
    }

    /// Resolves when the next round starts. It fails only while the runtime shuts down.
    pub(super) fn join(&self) -> oneshot::Receiver<Ticket> {
        let (waiter, ticket) = oneshot::channel();
        drop(self.waiting.send(waiter));
        ticket
    }
}

async fn run(mut queue: mpsc::UnboundedReceiver<oneshot::Sender<Ticket>>) {
    let mut last_round = Duration::ZERO;
    while let Some(first) = queue.recv().await {
        // Other tasks that are ready to run join first.
        tokio::task::yield_now().await;
        if 1 + queue.len() >= MANY_SHARDS && last_round >= SHORT_ROUND {
            tokio::time::sleep(COMMIT_DELAY).await;
        }
        let ((ticket, mut ended), start) = (mpsc::channel(1), Instant::now());
        for waiter in std::iter::successors(Some(first), |_| queue.try_recv().ok()) {
            drop(waiter.send(ticket.clone()));
        }
        drop(ticket);
        let _ = tokio::time::timeout(LONGEST_ROUND, ended.recv()).await;
        last_round = start.elapsed();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_round_starts_when_the_last_one_has_ended_or_is_overdue() {
        let (rounds, start, soon) = (Rounds::start(), Instant::now(), LONGEST_ROUND / 2);
        let first = tokio::try_join!(rounds.join(), rounds.join()).unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
        tokio::spawn(async move {
            sleep(soon).await;
            drop(first);
        });
        let _stuck = rounds.join().await.unwrap();
        assert_eq!(start.elapsed(), soon);
        rounds.join().await.unwrap();
        assert_eq!(start.elapsed(), soon + LONGEST_ROUND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_shards_after_a_long_round_are_delayed() {
        let rounds = Rounds::start();
        for (last_round, shards, is_delayed) in [
            (SHORT_ROUND, MANY_SHARDS, true),
            (SHORT_ROUND, MANY_SHARDS - 1, false),
            (SHORT_ROUND / 2, MANY_SHARDS, false),
        ] {
            let ticket = rounds.join().await.unwrap();
            sleep(last_round).await;
            drop(ticket);
            let start = Instant::now();
            futures::future::try_join_all((0..shards).map(|_| rounds.join())).await.unwrap();
            assert_eq!(start.elapsed() > Duration::ZERO, is_delayed, "{shards} shards after {last_round:?}");
        }
    }
}
