//! The progress and the lag of replication.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The lag in time is exact to this, or to a part in [`PRECISION`] of itself. That bounds the samples.
const RESOLUTION: Duration = Duration::from_millis(50);
const PRECISION: u32 = 64;

/// What an import that follows its source is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// The source prepares and sends its snapshot.
    #[default]
    Receiving,
    /// The snapshot is being written to the cluster.
    Loading,
    /// The source's writes are being applied.
    Following,
    /// The cluster is being compared with the source.
    Comparing,
}

/// A sample of the progress.
#[derive(Debug, Clone, Copy, Default)]
pub struct Status {
    /// The current work.
    pub phase: Phase,
    /// Whether the source's writes are arriving. If not, the real lag may be larger.
    pub is_linked: bool,
    /// The part of the snapshot that has arrived.
    pub snapshot_bytes: u64,
    /// The writes that have arrived and are not applied.
    pub lag_bytes: u64,
    /// How long the oldest of them has waited.
    pub lag: Duration,
}

#[derive(Default)]
struct State {
    status: Status,
    received: u64,
    applied: u64,
    /// Offsets, each with the time at which the bytes after it began to arrive.
    arrivals: VecDeque<(u64, Instant)>,
}

impl State {
    fn lag(&self, now: Instant) -> Duration {
        self.arrivals.front().map_or(Duration::ZERO, |(_, at)| now - *at)
    }
}

/// Shares the progress with other tasks.
#[derive(Clone, Default)]
pub struct Monitor(Arc<Mutex<State>>);

impl Monitor {
    /// The progress now.
    pub fn status(&self) -> Status {
        let state = self.0.lock();
        Status {
            lag_bytes: state.received.saturating_sub(state.applied),
            lag: state.lag(Instant::now()),
            ..state.status
        }
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.0.lock().status);
    }

    /// Starts over with a snapshot at this offset.
    pub(super) fn restart(&self, offset: u64) {
        *self.0.lock() = State { received: offset, applied: offset, ..State::default() };
    }

    pub(super) fn received(&self, offset: u64) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let (start, interval) = (state.received, RESOLUTION.max(state.lag(now) / PRECISION));
        if offset > state.applied && state.arrivals.back().is_none_or(|(_, at)| now - *at >= interval) {
            state.arrivals.push_back((start, now));
        }
        state.received = offset;
    }

    pub(super) fn applied(&self, offset: u64) {
        let mut state = self.0.lock();
        state.applied = offset;
        while !state.arrivals.is_empty() && state.arrivals.get(1).map_or(state.received, |(start, _)| *start) <= offset
        {
            state.arrivals.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_lag_is_the_age_of_the_oldest_unapplied_byte() {
        let monitor = Monitor::default();
        monitor.restart(100);
        for offset in [110, 120, 130] {
            monitor.received(offset);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        for (applied, expected) in [(100, (30, 3)), (105, (25, 3)), (120, (10, 1)), (130, (0, 0))] {
            monitor.applied(applied);
            assert_eq!((monitor.status().lag_bytes, monitor.status().lag.as_secs()), expected);
        }
    }
}
