//! Group commit across shards: a node proposes its small entries in rounds.
//!
//! Entries that start together share a log sync, a message to each peer and an apply batch, which cost more than the entries. Shards
//! that each propose at their own time share little. An idle node starts a round at once. A node that is short of CPU leaves a gap
//! between rounds, so that each carries more writes. The steps of a transaction end a gap: they follow one another, and hold locks.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::cpu_load::CpuLoad;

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
/// Up to this [contention](CpuLoad::contention), the CPUs count as unsaturated.
const LOW_CONTENTION: f64 = 0.25;
/// Above it, the gap grows by this many rounds per unit of contention, up to both of the following bounds.
const CONTENTION_GAIN: f64 = 4.0;
const MAX_GAP_ROUNDS: f64 = 3.0;
const LONGEST_GAP: Duration = Duration::from_millis(20);
/// After rounds of this many writes, the gap is at most one round. A longer one would save little, and leave the CPUs idle.
const MANY_WRITES: f64 = 32.0;
/// With CPU to spare, this many shards start a round beside the running one. More would share little more.
const MANY_SHARDS: usize = 32;

/// An entry's membership in a round. Each entry sends its number of writes. The round ends when all its tickets are dropped.
pub(super) type Ticket = mpsc::UnboundedSender<usize>;

struct Waiter {
    ticket: oneshot::Sender<Ticket>,
    is_urgent: bool,
}

/// The rounds of one node. Clones share them.
#[derive(Clone)]
pub(in crate::host) struct Rounds {
    /// A shard joins a round at most twice, which bounds the queue.
    waiting: mpsc::UnboundedSender<Waiter>,
}

impl Rounds {
    pub(in crate::host) fn start() -> Self {
        Self::with_load(CpuLoad::measure)
    }

    fn with_load(measure: impl Fn() -> CpuLoad + Send + 'static) -> Self {
        let (waiting, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(NextRound { queue, waiters: Vec::new() }, measure));
        Self { waiting }
    }

    /// Resolves when the next round starts, which an urgent entry makes it do without a gap. It fails only while the runtime shuts down.
    pub(super) fn join(&self, is_urgent: bool) -> oneshot::Receiver<Ticket> {
        let (ticket, started) = oneshot::channel();
        drop(self.waiting.send(Waiter { ticket, is_urgent }));
        started
    }
}

/// The shards that wait for a round.
struct NextRound {
    queue: mpsc::UnboundedReceiver<Waiter>,
    waiters: Vec<Waiter>,
}

impl NextRound {
    /// Takes in waiters until they meet a condition. Returns `false` once no more can come.
    async fn fill_until(&mut self, is_met: fn(&[Waiter]) -> bool) -> bool {
        while !is_met(&self.waiters) {
            if self.queue.recv_many(&mut self.waiters, MANY_SHARDS).await == 0 {
                return false;
            }
        }
        true
    }

    fn fill(&mut self) {
        self.waiters.extend(std::iter::from_fn(|| self.queue.try_recv().ok()));
    }
}

fn has_urgent(waiters: &[Waiter]) -> bool {
    waiters.iter().any(|waiter| waiter.is_urgent)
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

/// The gap while other threads compete for the CPUs. They use the time, and the gap closes as they stop queueing.
fn contended_gap(round: Duration, contention: f64, mean_writes: f64) -> Duration {
    let longest = (MANY_WRITES / mean_writes).clamp(1.0, MAX_GAP_ROUNDS);
    let rounds = (CONTENTION_GAIN * (contention - LOW_CONTENTION)).min(longest).min(mean_writes - ONE_CLIENT);
    round.mul_f64(rounds.max(0.0)).min(LONGEST_GAP)
}

async fn run(mut next: NextRound, measure: impl Fn() -> CpuLoad) {
    let (mut gap, mut last_round) = (Duration::ZERO, Duration::ZERO);
    let (mut last_end, mut last_load) = (Instant::now(), measure());
    let (mut mean_busy, mut mean_writes) = (Duration::ZERO, 0.0);
    while next.fill_until(|waiters| !waiters.is_empty()).await {
        // Other tasks that are ready to run join first.
        tokio::task::yield_now().await;
        next.fill();
        let contended = contended_gap(last_round, last_load.contention, mean_writes);
        let has_spare_cpu = gap.is_zero() && contended.is_zero();
        let rest = gap.max(REJOIN.min(last_round / 2)).checked_sub(last_end.elapsed() + TICK);
        let least = (last_round >= LONG_ROUND && last_end.elapsed() < last_round).then_some(UNTIL_NEXT_TICK);
        // With one shard waiting there may be only one client, and a delay would add latency without batching.
        let shared = rest.max(least).filter(|_| next.waiters.len() > 1);
        let loaded = contended.max(sparse_gap(mean_busy, mean_writes)).checked_sub(last_end.elapsed() + TICK);
        if let Some(wait) = shared.max(loaded).filter(|_| !has_spare_cpu || next.waiters.len() < MANY_SHARDS) {
            let _ = timeout(wait, next.fill_until(has_urgent)).await;
            next.fill();
        }
        let ((ticket, mut ended), start) = (mpsc::unbounded_channel(), Instant::now());
        let is_urgent = has_urgent(&next.waiters);
        next.waiters.drain(..).for_each(|waiter| drop(waiter.ticket.send(ticket.clone())));
        drop(ticket);
        let mut writes = 0_usize;
        let round = async {
            while let Some(more) = ended.recv().await {
                writes += more;
            }
        };
        tokio::select! {
            biased;
            _ = timeout(LONGEST_ROUND, round) => {}
            _ = next.fill_until(|waiters| waiters.len() >= MANY_SHARDS), if has_spare_cpu => {}
        }
        let (end, load) = (Instant::now(), measure());
        let busy = load.busy.saturating_sub(last_load.busy);
        last_round = LONGEST_ROUND.min(end - start);
        gap = next_gap(gap, last_round, end - last_end, busy);
        mean_busy = (3 * mean_busy + LONGEST_ROUND.min(busy)) / 4;
        // The parts of a transaction are no sign of several clients.
        if !is_urgent {
            mean_writes = (3.0 * mean_writes + writes as f64) / 4.0;
        }
        (last_end, last_load) = (end, load);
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
        let first = tokio::try_join!(rounds.join(false), rounds.join(false)).unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
        tokio::spawn(async move {
            sleep(soon).await;
            drop(first);
        });
        let _stuck = rounds.join(false).await.unwrap();
        assert_eq!(start.elapsed(), soon);
        rounds.join(false).await.unwrap();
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
            let rounds =
                Rounds::with_load(move || CpuLoad { busy: boot.elapsed().mul_f64(utilization), contention: 0.0 });
            let mut waited = Duration::MAX;
            for _ in 0..10 {
                let start = Instant::now();
                let _tickets = futures::future::try_join_all((0..shards).map(|_| rounds.join(false))).await.unwrap();
                waited = start.elapsed();
                sleep(round).await;
            }
            assert_eq!(waited, gap, "{shards} shards at {utilization}");
        }
    }

    /// Rounds that have just carried so many writes each, for half of [`LONGEST_ROUND`].
    async fn after_rounds(contention: f64, writes: usize) -> Rounds {
        let rounds = Rounds::with_load(move || CpuLoad { busy: Duration::ZERO, contention });
        for _ in 0..10 {
            let ticket = rounds.join(false).await.unwrap();
            ticket.send(writes).unwrap();
            sleep(LONGEST_ROUND / 2).await;
        }
        rounds
    }

    #[tokio::test(start_paused = true)]
    async fn contended_cpus_delay_several_clients_but_never_a_single_one() {
        for (contention, writes, waits) in [(9.0, 20, true), (9.0, 1, false), (LOW_CONTENTION, 20, false)] {
            let (rounds, start) = (after_rounds(contention, writes).await, Instant::now());
            rounds.join(false).await.unwrap();
            assert_eq!(!start.elapsed().is_zero(), waits, "{writes} writes at {contention}");
            assert!(start.elapsed() <= LONGEST_GAP);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_urgent_entry_ends_the_gap_for_all_shards() {
        let (rounds, start) = (after_rounds(9.0, 20).await, Instant::now());
        let waiting = rounds.join(false);
        sleep(TICK).await;
        tokio::try_join!(waiting, rounds.join(true)).unwrap();
        assert_eq!(start.elapsed(), TICK);
    }

    #[tokio::test(start_paused = true)]
    async fn many_shards_overlap_the_running_round_unless_cpus_are_contended() {
        for (contention, overlaps) in [(0.0, true), (9.0, false)] {
            let rounds = after_rounds(contention, 20).await;
            let (_running, start) = (rounds.join(false).await.unwrap(), Instant::now());
            futures::future::try_join_all((0..MANY_SHARDS).map(|_| rounds.join(false))).await.unwrap();
            assert_eq!(start.elapsed().is_zero(), overlaps);
        }
    }

    #[test]
    fn fuller_rounds_have_shorter_gaps() {
        let gaps = [0.0, 6.0, 16.0, 100.0].map(|writes| contended_gap(4 * TICK, 9.0, writes));
        assert_eq!(gaps, [0, 12, 8, 4].map(Duration::from_millis));
    }

    #[test]
    fn few_writes_of_several_clients_wait_as_long_as_the_node_works() {
        assert_eq!([1.0, 3.0, 16.0].map(|writes| sparse_gap(8 * TICK, writes)), [Duration::ZERO, 8 * TICK, 2 * TICK]);
    }
}
