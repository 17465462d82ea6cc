//! Load shedding for a slow tier: which waiting read starts next, and whether another may wait.
//!
//! A long queue alone is no overload, because patient clients keep one too. A queue is overloaded while callers abandon it. FIFO would
//! then start each read just before its caller gives up, so the queue turns to LIFO and refuses the excess.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A caller that leaves sooner has not timed out in this queue.
const MIN_TIMEOUT: Duration = Duration::from_millis(50);
/// The time constant of the decaying counts.
const DECAY: Duration = Duration::from_secs(1);
/// Overload takes this many abandoned reads, and this many for each started one.
const MIN_ABANDONED: f64 = 8.0;
const MIN_ABANDONED_RATIO: f64 = 0.125;
/// The length limit under overload. It leaves a node of 256 MiB a third of its Redis connections.
const OVERLOADED_LIMIT: usize = 288;
/// Under overload, a read that has waited this long is passed over at most `MAX_OVERTAKES` times once it is the oldest.
const STARVATION: Duration = Duration::from_secs(2);
const MAX_OVERTAKES: u32 = 4;

/// An adaptive LIFO queue. The caller bounds its length outside overload.
#[derive(Debug)]
pub(crate) struct SheddingQueue<T> {
    /// By id, in the order of arrival.
    waiters: BTreeMap<u64, (Instant, T)>,
    next_id: u64,
    overtakes: u32,
    started: f64,
    abandoned: f64,
    decayed_at: Option<Instant>,
}

impl<T> Default for SheddingQueue<T> {
    fn default() -> Self {
        Self { waiters: BTreeMap::new(), next_id: 0, overtakes: 0, started: 0.0, abandoned: 0.0, decayed_at: None }
    }
}

impl<T> SheddingQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Returns the waiter's id, or `None` if it is shed. Old waiters stay, because they show whether callers still give up.
    pub(crate) fn push(&mut self, waiter: T, now: Instant) -> Option<u64> {
        self.decay(now);
        if self.is_overloaded() && self.waiters.len() >= OVERLOADED_LIMIT {
            return None;
        }
        self.next_id += 1;
        self.waiters.insert(self.next_id, (now, waiter));
        Some(self.next_id)
    }

    /// The waiter that starts next.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<T> {
        self.decay(now);
        let oldest = self.waiters.values().next()?.0;
        let is_starving = now - oldest >= STARVATION && self.overtakes >= MAX_OVERTAKES;
        let next = if self.is_overloaded() && !is_starving {
            self.overtakes = self.overtakes.saturating_add(1);
            self.waiters.pop_last()
        } else {
            self.overtakes = 0;
            self.waiters.pop_first()
        };
        self.started += 1.0;
        next.map(|(_, (_, waiter))| waiter)
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.waiters.remove(&id);
    }

    /// Counts a caller that gave up. Its read may have started: under slight overload, FIFO starts nearly all, but too late.
    pub(crate) fn abandon(&mut self, waited: Duration, now: Instant) {
        if waited >= MIN_TIMEOUT {
            self.decay(now);
            self.abandoned += 1.0;
        }
    }

    fn is_overloaded(&self) -> bool {
        self.abandoned >= MIN_ABANDONED.max(self.started * MIN_ABANDONED_RATIO)
    }

    fn decay(&mut self, now: Instant) {
        let elapsed = now - self.decayed_at.replace(now).unwrap_or(now);
        let factor = (-elapsed.div_duration_f64(DECAY)).exp();
        self.started *= factor;
        self.abandoned *= factor;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The waiters 0 to 999, and the time at which `abandoned` further ones gave up after `wait`.
    fn backlog(abandoned: usize, wait: Duration) -> (SheddingQueue<usize>, Instant) {
        let (mut queue, start) = (SheddingQueue::default(), Instant::now());
        let ids = Vec::from_iter((0..1000 + abandoned).map(|waiter| queue.push(waiter, start).unwrap()));
        for id in &ids[1000..] {
            queue.remove(*id);
            queue.abandon(wait, start + wait);
        }
        (queue, start + wait)
    }

    #[test]
    fn patient_callers_are_served_in_order_despite_rare_or_early_cancellations() {
        for (abandoned, wait) in [(0, 60 * SECOND), (3, SECOND), (100, Duration::ZERO)] {
            let (mut queue, now) = backlog(abandoned, wait);
            assert!(queue.push(1000, now).is_some());
            assert!(std::iter::from_fn(|| queue.pop(now)).eq(0..=1000));
        }
    }

    #[test]
    fn shedding_lasts_only_while_callers_give_up() {
        let (mut queue, now) = backlog(100, SECOND);
        assert_eq!((queue.push(1000, now), queue.pop(now)), (None, Some(999)));
        assert!(queue.push(1000, now + 3 * SECOND).is_some());
        assert_eq!(queue.pop(now + 3 * SECOND), Some(0));
    }

    #[test]
    fn old_waiters_do_not_starve_under_overload() {
        let (mut queue, now) = backlog(100, STARVATION);
        assert_eq!([(); 10].map(|()| queue.pop(now).unwrap()), [999, 998, 997, 996, 0, 995, 994, 993, 992, 1]);
    }

    #[test]
    fn an_open_loop_completes_most_reads_in_time() {
        const TICK: Duration = Duration::from_millis(10);
        for percent in [105, 200, 500] {
            let (mut queue, start, mut served) = (SheddingQueue::default(), Instant::now(), 0);
            let mut callers = BTreeMap::new();
            // The device starts one read a tick, which takes 10 ticks. Callers wait for 100.
            for tick in 0..10_000 {
                let now = start + TICK * tick;
                for caller in tick * percent / 100..(tick + 1) * percent / 100 {
                    callers.extend(queue.push(caller, now).map(|id| (caller, (id, tick + 100))));
                }
                while let Some(expired) = callers.first_entry().filter(|first| first.get().1 <= tick) {
                    queue.remove(expired.remove().0);
                    queue.abandon(SECOND, now);
                }
                if let Some(caller) = queue.pop(now).filter(|caller| callers[caller].1 >= tick + 10) {
                    callers.remove(&caller);
                    served += 1;
                }
            }
            assert!(served >= 9500, "{served} of 10000 at {percent} % of the capacity");
        }
    }
}
