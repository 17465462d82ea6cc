//! Decides when a queue of brief jobs gets another thread, and when their results are delivered.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Divided by the number of cores, the time that a result waits for further ones. More cores can afford more wake-ups.
const LINGER: Duration = Duration::from_millis(1);
const MAX_BATCH: usize = 32;

/// The queued jobs `J`, and the results `R` that await delivery.
pub(super) struct Lane<J, R> {
    cores: usize,
    jobs: VecDeque<J>,
    /// This many of the first jobs have waited behind stalled threads, and get a thread each.
    overdue: usize,
    results: Vec<R>,
    deliver_at: Option<Instant>,
    tick: usize,
    /// The running jobs that started in this tick, and in the previous one. Older ones are stalled, and nothing waits for them.
    running: [usize; 2],
    is_waking: bool,
    is_watched: bool,
}

/// The caller's duties after a change to a lane.
pub(super) struct Actions<R> {
    pub(super) wake_thread: bool,
    pub(super) start_watchdog: bool,
    pub(super) deliver: Vec<R>,
}

impl<J, R> Lane<J, R> {
    pub(super) const fn new(cores: usize) -> Self {
        Self {
            cores,
            jobs: VecDeque::new(),
            overdue: 0,
            results: Vec::new(),
            deliver_at: None,
            tick: 0,
            running: [0; 2],
            is_waking: false,
            is_watched: false,
        }
    }

    pub(super) fn push(&mut self, job: J) {
        self.jobs.push_back(job);
    }

    pub(super) const fn thread_woke(&mut self) {
        self.is_waking = false;
    }

    /// The next job, and the tick to [`finish`](Self::finish) it with.
    pub(super) fn start(&mut self) -> Option<(J, usize)> {
        let job = self.jobs.pop_front()?;
        self.overdue = self.overdue.saturating_sub(1);
        self.running[0] += 1;
        Some((job, self.tick))
    }

    pub(super) fn finish(&mut self, started: usize, result: Option<R>, now: Instant) {
        if let Some(running) = self.running.get_mut(self.tick.wrapping_sub(started)) {
            *running -= 1;
        }
        self.results.extend(result);
        self.deliver_at.get_or_insert_with(|| now + LINGER / self.cores as u32);
    }

    /// Ages the running jobs. Returns whether the watchdog has to go on.
    pub(super) fn tick(&mut self) -> bool {
        if self.running[0] == 0 && self.running[1] > 0 {
            self.overdue = self.jobs.len();
        }
        (self.tick, self.running) = (self.tick.wrapping_add(1), [0, self.running[0]]);
        self.is_watched = !self.jobs.is_empty() || !self.results.is_empty();
        self.is_watched
    }

    pub(super) fn actions(&mut self, now: Instant) -> Actions<R> {
        let running = self.running[0] + self.running[1];
        // Threads grow with the square root of the backlog, so each serves more jobs per wake-up as the load rises.
        let is_behind = self.overdue > 0 || self.jobs.len() * self.cores > 2 * running * running;
        let wake_thread = is_behind && !std::mem::replace(&mut self.is_waking, true);
        let mut deliver = Vec::new();
        if running == 0 || self.results.len() >= MAX_BATCH || self.deliver_at.is_some_and(|due| due <= now) {
            (deliver, self.deliver_at) = (std::mem::take(&mut self.results), None);
        }
        let waits_for_running = !self.results.is_empty() || (!self.jobs.is_empty() && !self.is_waking);
        let start_watchdog = waits_for_running && !std::mem::replace(&mut self.is_watched, true);
        Actions { wake_thread, start_watchdog, deliver }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a job on each thread that the lane asks for, and returns their number.
    fn wake_threads(lane: &mut Lane<usize, usize>, now: Instant) -> usize {
        let mut threads = 0;
        while lane.actions(now).wake_thread {
            lane.thread_woke();
            lane.start().unwrap();
            threads += 1;
        }
        threads
    }

    #[test]
    fn a_lone_job_waits_for_nothing_and_needs_no_timer() {
        let (mut lane, now) = (Lane::new(2), Instant::now());
        lane.push(0);
        assert_eq!(wake_threads(&mut lane, now), 1);
        lane.finish(0, Some(7), now);
        assert_eq!((lane.actions(now).deliver, lane.is_watched), (vec![7], false));
    }

    #[test]
    fn a_burst_shares_threads_and_one_delivery() {
        let (mut lane, now) = (Lane::new(2), Instant::now());
        (0..12).for_each(|job| lane.push(job));
        assert_eq!(wake_threads(&mut lane, now), 3);
        for job in 0..12 {
            lane.finish(0, Some(job), now);
            lane.start();
            assert_eq!(lane.actions(now).deliver.len(), if job == 11 { 12 } else { 0 });
        }
    }

    #[test]
    fn stalled_threads_hold_back_neither_results_nor_jobs() {
        let (mut lane, now) = (Lane::new(2), Instant::now());
        (0..12).for_each(|job| lane.push(job));
        wake_threads(&mut lane, now);
        lane.finish(0, Some(0), now);
        lane.start();
        assert_eq!(lane.actions(now + LINGER).deliver, [0]);
        assert!(lane.is_watched && lane.tick() && lane.tick());
        assert_eq!(wake_threads(&mut lane, now), 8);
        assert!(!lane.tick());
    }
}
