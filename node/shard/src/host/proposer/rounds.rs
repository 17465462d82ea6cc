//! Group commit across shards: a node proposes its small entries in rounds.
//!
//! Entries that start together share a log sync, a message to each peer and an apply batch, which cost more than the entries. Shards
//! that each propose at their own time share little. An idle node starts a round at once. A node that is short of CPU leaves a gap
//! between rounds, so that each carries more writes.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The next round starts after this time, even if an entry still waits for a distant or unreachable quorum.
const LONGEST_ROUND: Duration = Duration::from_millis(10);
/// The timer's resolution. It rounds every deadline up.
const TICK: Duration = Duration::from_millis(1);
/// After a round of this length, the next one waits half as long, which lets the clients that were just answered join.
const LONG_ROUND: Duration = Duration::from_millis(2);
/// The bound of that wait on a node that has CPU to spare.
const REJOIN: Duration = Duration::from_millis(3);
const UNTIL_NEXT_TICK: Duration = Duration::from_micros(1);
/// A longer gap opens when the workers are busy for this many times as long as they are idle.
const IDLE_WEIGHT: u32 = 3;
/// Rounds of fewer writes cost mostly their syncs and messages.
const FEW_WRITES: f64 = 8.0;
/// Rounds that carry more writes on average have several clients.
const ONE_CLIENT: f64 = 1.2;

/// An entry's membership in a round. Each entry sends its number of writes. The round ends when all its tickets are dropped.
pub(super) type Ticket = mpsc::UnboundedSender<usize>;

/// The rounds of one node. Clones share them.
#[derive(Clone)]
pub(in crate::host) struct Rounds {
    /// A shard waits for one ticket at a time, which bounds the queue.
    waiting: mpsc::UnboundedSender<oneshot::Sender<Ticket>>,
}

impl Rounds {
    pub(in crate::host) fn start() -> Self {
        Self::with_busy_time(worker_busy_time)
    }

    fn with_busy_time(busy_time: impl Fn() -> Duration + Send + 'static) -> Self {
        let (waiting, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(queue, busy_time));
        Self { waiting }
    }

    /// Resolves when the next round starts. It fails only while the runtime shuts down.
    pub(super) fn join(&self) -> oneshot::Receiver<Ticket> {
        let (waiter, ticket) = oneshot::channel();
        drop(self.waiting.send(waiter));
        ticket
    }
}

/// The time that the average runtime worker has spent running tasks. It is zero on a single-threaded runtime, which keeps simulations
/// deterministic.
fn worker_busy_time() -> Duration {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
        return Duration::ZERO;
    }
    let metrics = runtime.metrics();
    let total: Duration = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
    total.div_f64(metrics.num_workers() as f64)
}

/// The next gap, from the workers' busy time in the last cycle of gap and round. It tends to their busy time less [`IDLE_WEIGHT`] times
/// their idle time, so a gap that leaves them idle shrinks. It at most doubles a cycle.
fn next_gap(gap: Duration, round: Duration, cycle: Duration, busy: Duration) -> Duration {
    let idle = cycle.saturating_sub(busy);
    ((IDLE_WEIGHT * gap + busy).saturating_sub(IDLE_WEIGHT * idle) / (IDLE_WEIGHT + 1)).min(round)
}

/// The gap between rounds of few writes is the workers' busy time in a cycle. It is long on a node that is busy with reads, and
/// short where only these writes keep it busy.
fn sparse_gap(mean_busy: Duration, mean_writes: f64) -> Duration {
    if mean_writes < ONE_CLIENT {
        return Duration::ZERO;
    }
    mean_busy.mul_f64((FEW_WRITES / mean_writes).powi(2).min(1.0))
}

async fn run(mut queue: mpsc::UnboundedReceiver<oneshot::Sender<Ticket>>, busy_time: impl Fn() -> Duration) {
    let (mut gap, mut last_round) = (Duration::ZERO, Duration::ZERO);
    let (mut last_end, mut last_busy) = (Instant::now(), busy_time());
    let (mut mean_busy, mut mean_writes) = (Duration::ZERO, 0.0);
    while let Some(first) = queue.recv().await {
        // Other tasks that are ready to run join first.
        tokio::task::yield_now().await;
        let rest = gap.max(REJOIN.min(last_round / 2)).checked_sub(last_end.elapsed() + TICK);
        let least = (last_round >= LONG_ROUND && last_end.elapsed() < last_round).then_some(UNTIL_NEXT_TICK);
        // With one shard waiting there may be only one client, and a delay would add latency without batching.
        let shared = rest.max(least).filter(|_| !queue.is_empty());
        if let Some(wait) = shared.max(sparse_gap(mean_busy, mean_writes).checked_sub(last_end.elapsed() + TICK)) {
            tokio::time::sleep(wait).await;
        }
        let ((ticket, mut ended), start) = (mpsc::unbounded_channel(), Instant::now());
        for waiter in std::iter::successors(Some(first), |_| queue.try_recv().ok()) {
            drop(waiter.send(ticket.clone()));
        }
        drop(ticket);
        let mut writes = 0_usize;
        let round = async {
            while let Some(more) = ended.recv().await {
                writes += more;
            }
        };
        let _ = tokio::time::timeout(LONGEST_ROUND, round).await;
        let (end, busy) = (Instant::now(), busy_time());
        last_round = LONGEST_ROUND.min(end - start);
        gap = next_gap(gap, last_round, end - last_end, busy.saturating_sub(last_busy));
        mean_busy = (3 * mean_busy + LONGEST_ROUND.min(busy.saturating_sub(last_busy))) / 4;
        mean_writes = (3.0 * mean_writes + writes as f64) / 4.0;
        (last_end, last_busy) = (end, busy);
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
    async fn several_shards_wait_after_a_long_round_and_longer_on_a_busy_node() {
        let long = LONGEST_ROUND / 2;
        for (utilization, round, shards, gap) in [
            (1.0, long, 2, long.saturating_sub(TICK)),
            (1.0, long, 1, Duration::ZERO),
            (0.7, long, 2, 2 * TICK),
            (0.7, LONG_ROUND, 2, TICK),
            (0.7, TICK, 2, Duration::ZERO),
        ] {
            let boot = Instant::now();
            let rounds = Rounds::with_busy_time(move || boot.elapsed().mul_f64(utilization));
            let mut waited = Duration::MAX;
            for _ in 0..10 {
                let start = Instant::now();
                let _tickets = futures::future::try_join_all((0..shards).map(|_| rounds.join())).await.unwrap();
                waited = start.elapsed();
                sleep(round).await;
            }
            assert_eq!(waited, gap, "{shards} shards at {utilization}");
        }
    }

    #[test]
    fn few_writes_of_several_clients_wait_as_long_as_the_node_works() {
        assert_eq!([1.0, 3.0, 16.0].map(|writes| sparse_gap(8 * TICK, writes)), [Duration::ZERO, 8 * TICK, 2 * TICK]);
    }
}
