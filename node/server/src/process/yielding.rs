//! Lets other threads run before a busy worker sleeps.
//!
//! On saturated CPUs, a sleeping worker is woken by the first packet, preempts its sender, and handles a tiny batch. One that yields
//! first finds a larger batch, and needs no wake-up. With a CPU to spare, the yield returns at once.
//!
//! A yield to a CPU-bound thread costs a whole time slice, so a worker stops yielding while its yields take long.

use std::cell::RefCell;
use std::time::{Duration, Instant};

/// After less work than this, the load is light and latency matters more.
const MIN_WORK: Duration = Duration::from_micros(100);
/// Below the kernel's time slice on two or more CPUs.
const MAX_MEAN_YIELD: Duration = Duration::from_millis(1);
/// The pause after a long yield, as a multiple of the mean. It bounds the time that a worker loses beside CPU-bound threads.
const PAUSE_FACTOR: u32 = 50;
/// A longer yield counts as this much, so that one stall of the process is soon forgotten.
const MAX_SAMPLE: Duration = Duration::from_millis(20);

thread_local! {
    static WORKER: RefCell<Worker> = RefCell::default();
}

#[derive(Default)]
struct Worker {
    woke_at: Option<Instant>,
    mean_yield: Duration,
    paused_until: Option<Instant>,
}

impl Worker {
    fn should_yield(&self, now: Instant) -> bool {
        self.woke_at.is_some_and(|woke| now >= woke + MIN_WORK) && self.paused_until.is_none_or(|end| now >= end)
    }

    fn record_yield(&mut self, start: Instant, end: Instant) {
        self.mean_yield = (self.mean_yield * 7 + end.saturating_duration_since(start).min(MAX_SAMPLE)) / 8;
        self.paused_until = (self.mean_yield > MAX_MEAN_YIELD).then(|| end + self.mean_yield * PAUSE_FACTOR);
    }
}

pub(super) fn after_unpark() {
    WORKER.with_borrow_mut(|worker| worker.woke_at = Some(Instant::now()));
}

pub(super) fn before_park() {
    WORKER.with_borrow_mut(|worker| {
        let start = Instant::now();
        if worker.should_yield(start) {
            std::thread::yield_now();
            worker.record_yield(start, Instant::now());
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_yields_only_under_load_and_while_yields_are_short() {
        let (mut worker, mut now) = (Worker::default(), Instant::now());
        let mut yields = |work: Duration, yield_time: Duration| {
            let mut count = 0;
            for _ in 0..10_000 {
                worker.woke_at = Some(now);
                now += work;
                if worker.should_yield(now) {
                    worker.record_yield(now, now + yield_time);
                    now += yield_time;
                    count += 1;
                }
            }
            count
        };
        let (busy, short, slice) = (MIN_WORK * 5, MAX_MEAN_YIELD / 4, MAX_MEAN_YIELD * 3);
        assert_eq!(yields(MIN_WORK / 2, short), 0);
        assert_eq!(yields(busy, short), 10_000);
        assert!(yields(busy, slice) < 100);
        assert!(yields(busy, short) > 7000);
    }
}
