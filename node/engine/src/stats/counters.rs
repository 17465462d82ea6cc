//! Counters of the read, write and move paths.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;

use super::MoveReason;
use super::latency::{LatencyHistogram, LatencySummary};
use super::live_keys::Changes;
use crate::batch::Mutation;
use crate::environment::Environment;
use crate::spread::SpreadCounter;

/// One in so many operations of a thread is timed: asking the clock twice costs as much as a cached read. A read starts up to
/// five timers, one of its own and one for each tier, so a larger prime gives each of them its turn.
const TIMED: u32 = 7;

/// A moment to measure from; empty for an operation that is not timed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timer(Option<Duration>);

impl Timer {
    fn start(environment: &Environment) -> Self {
        thread_local! {
            static OPERATIONS: Cell<u32> = const { Cell::new(0) };
        }
        let timed = OPERATIONS.with(|operations| {
            let number = operations.get();
            operations.set(number.wrapping_add(1));
            number % TIMED == 0
        });
        Self(timed.then(|| environment.clock.monotonic()))
    }

    fn record(self, histogram: &LatencyHistogram, environment: &Environment) {
        if let Some(started) = self.0 {
            histogram.record(environment.clock.monotonic().saturating_sub(started));
        }
    }
}

/// What moves are counted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MoveKey {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) reason: MoveReason,
}

/// Counts of moves of one kind.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MoveCount {
    pub(crate) moves: u64,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

/// Counters of the whole store.
#[derive(Default)]
pub(crate) struct Stats {
    /// Reads that the row cache did not answer; its hits it counts itself.
    pub(crate) reads: SpreadCounter,
    pub(crate) writes: SpreadCounter,
    pub(crate) deletes: SpreadCounter,
    /// Records that bulk loads, restores and installs added without a put.
    pub(crate) loaded: SpreadCounter,
    pub(crate) scans: SpreadCounter,
    read_latency: LatencyHistogram,
    write_latency: LatencyHistogram,
    pub(crate) throttled_micros: AtomicU64,
    moves: Mutex<BTreeMap<MoveKey, MoveCount>>,
}

/// Counters of one tier.
#[derive(Default)]
pub(crate) struct TierStats {
    pub(crate) reads: SpreadCounter,
    latency: LatencyHistogram,
}

impl Stats {
    pub(crate) fn read_timer(&self, environment: &Environment) -> Timer {
        Timer::start(environment)
    }

    pub(crate) fn read(&self, timer: Timer, environment: &Environment) {
        self.reads.add(1);
        timer.record(&self.read_latency, environment);
    }

    pub(crate) fn tier_timer(&self, environment: &Environment) -> Timer {
        Timer::start(environment)
    }

    pub(crate) fn write_timer(&self, environment: &Environment) -> Timer {
        Timer::start(environment)
    }

    pub(crate) fn wrote(&self, timer: Timer, delete: bool, environment: &Environment) {
        let counter = if delete { &self.deletes } else { &self.writes };
        counter.add(1);
        timer.record(&self.write_latency, environment);
    }

    /// What was written together, in one time.
    pub(crate) fn wrote_many<'a>(
        &self,
        timer: Timer,
        mutations: impl Iterator<Item = &'a Mutation>,
        environment: &Environment,
    ) {
        let (mut puts, mut deletes) = (0, 0);
        mutations.for_each(|mutation| *if mutation.value().is_some() { &mut puts } else { &mut deletes } += 1);
        self.wrote_counted(timer, puts, deletes, environment);
    }

    pub(crate) fn wrote_counted(&self, timer: Timer, puts: u64, deletes: u64, environment: &Environment) {
        self.writes.add(puts);
        self.deletes.add(deletes);
        timer.record(&self.write_latency, environment);
    }

    /// Puts and deletes.
    pub(crate) fn changes(&self) -> u64 {
        self.writes.sum() + self.deletes.sum()
    }

    pub(crate) fn changed_records(&self) -> Changes {
        let moved = self.moves.lock().values().map(|count| count.records).sum();
        Changes { added: self.writes.sum() + self.loaded.sum(), deleted: self.deletes.sum(), moved }
    }

    pub(crate) fn scanned(&self) {
        self.scans.add(1);
    }

    pub(crate) fn moved(&self, key: MoveKey, records: u64, bytes: u64) {
        let mut moves = self.moves.lock();
        let count = moves.entry(key).or_default();
        count.moves += 1;
        count.records += records;
        count.bytes += bytes;
    }

    pub(crate) fn moves(&self) -> BTreeMap<MoveKey, MoveCount> {
        self.moves.lock().clone()
    }

    pub(crate) fn read_latency(&self, now: Duration) -> LatencySummary {
        self.read_latency.summary(now)
    }

    pub(crate) fn write_latency(&self, now: Duration) -> LatencySummary {
        self.write_latency.summary(now)
    }
}

impl TierStats {
    pub(crate) fn answered(&self, reads: u64, timer: Timer, environment: &Environment) {
        self.reads.add(reads);
        timer.record(&self.latency, environment);
    }

    pub(crate) fn latency(&self, now: Duration) -> LatencySummary {
        self.latency.summary(now)
    }
}
