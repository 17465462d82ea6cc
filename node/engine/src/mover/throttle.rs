//! Throttles: a bucket of bytes that drains with time, and the state of the target tier.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;

use super::levels::SLOWEST_LEVEL0_FILES;
use super::{Interrupts, Mover};
use crate::environment::Clock;
use crate::error::Result;
use crate::guard::Guard;
use crate::storage::Storage;

/// What RocksDB still has to do for a tier. The mover waits while it is too much for the tier that data moves to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Files in level 0: each one more for a read to look into.
    pub level0_files: u64,
    /// Bytes that wait for compaction.
    pub pending_bytes: u64,
    /// Write buffers that wait for their flush.
    pub waiting_buffers: u64,
    /// Bytes a second to which RocksDB holds the writers of the whole store; 0: it does not.
    pub delayed_write_rate: u64,
}

impl Backlog {
    /// The most with which the mover goes on. Level 0: half of the files at which reads begin to suffer.
    pub(super) const LIMIT: Self =
        Self { level0_files: 24, pending_bytes: 2 << 30, waiting_buffers: 1, delayed_write_rate: 0 };

    /// The limit of a tier that batches its compactions. Its level 0 grows while a long compaction runs.
    pub(super) const BATCHED_LIMIT: Self =
        Self { level0_files: 2 * SLOWEST_LEVEL0_FILES, pending_bytes: u64::MAX, ..Self::LIMIT };

    /// The delay of a move into a tier that batches. It grows with level 0, so that the limit is approached slowly.
    fn batched_delay(self) -> Duration {
        let excess = self.level0_files.min(Self::BATCHED_LIMIT.level0_files).saturating_sub(SLOWEST_LEVEL0_FILES);
        DELAY_STEP * (excess * excess) as u32
    }

    pub(super) const fn exceeds(self, limit: Self) -> bool {
        let Self { level0_files, pending_bytes, waiting_buffers, delayed_write_rate } = limit;
        self.level0_files > level0_files
            || self.pending_bytes > pending_bytes
            || self.waiting_buffers > waiting_buffers
            || self.delayed_write_rate > delayed_write_rate
    }
}

/// A wait for the budget looks so often whether it should end ...
const SLICE: Duration = Duration::from_millis(100);
/// ... and one for the target whether it can take more.
const BUSY_SLICE: Duration = Duration::from_millis(20);
/// The delay is this times the square of the excess files: 10 s for the last file, and two minutes for all of them.
const DELAY_STEP: Duration = Duration::from_millis(10);

/// Lets so many bytes a second through. It may run into debt by one request, so no request is too large for it.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    debt: Mutex<Debt>,
}

/// Bytes, not the time that they take: what passed at a slow rate is paid for at the rate of whoever comes next.
#[derive(Debug, Default)]
struct Debt {
    /// Bytes let through and not yet paid for.
    bytes: f64,
    /// As of when, on the monotonic clock.
    at: Duration,
}

/// How fast a move may go.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace<'a> {
    /// Bytes a second.
    pub(crate) rate: u64,
    /// What the bytes are taken from. Whoever has a rate of its own has a bucket of its own: in one bucket the slower
    /// would hold up the faster.
    pub(crate) budget: &'a Bucket,
}

impl Bucket {
    /// How long to wait before `bytes` more at `rate` bytes a second.
    pub(crate) fn charge(&self, now: Duration, bytes: u64, rate: u64) -> Duration {
        let rate = rate.max(1) as f64;
        let mut debt = self.debt.lock();
        let paid = now.saturating_sub(debt.at).as_secs_f64() * rate;
        let owed = (debt.bytes - paid).max(0.0);
        *debt = Debt { bytes: owed + bytes as f64, at: now };
        Duration::try_from_secs_f64(owed / rate).unwrap_or(Duration::MAX)
    }

    /// Takes a charge back: these bytes do not pass.
    fn refund(&self, bytes: u64) {
        let mut debt = self.debt.lock();
        debt.bytes = (debt.bytes - bytes as f64).max(0.0);
    }

    /// Waits until `bytes` may pass, as a device that is busy with them would.
    pub(crate) fn pass(&self, clock: &dyn Clock, bytes: u64, rate: Option<u64>) {
        let wait = rate.map_or(Duration::ZERO, |rate| self.charge(clock.monotonic(), bytes, rate));
        if !wait.is_zero() {
            clock.sleep(wait);
        }
    }

    /// Waits until `bytes` may pass, or until `interrupted` ends it. Whether it waited.
    fn pass_unless(
        &self,
        clock: &dyn Clock,
        bytes: u64,
        rate: u64,
        interrupted: &dyn Fn() -> Result<()>,
    ) -> Result<bool> {
        let wait = self.charge(clock.monotonic(), bytes, rate);
        let mut left = wait;
        while !left.is_zero() {
            interrupted().inspect_err(|_| self.refund(bytes))?;
            let slice = left.min(SLICE);
            clock.sleep(slice);
            left -= slice;
        }
        Ok(!wait.is_zero())
    }
}

/// Waits as long as a target is busy, or until `interrupted` ends it. Whether it waited.
fn wait_while(clock: &dyn Clock, is_busy: impl Fn() -> bool, interrupted: &dyn Fn() -> Result<()>) -> Result<bool> {
    let mut waited = false;
    while is_busy() {
        waited = true;
        interrupted()?;
        clock.sleep(BUSY_SLICE);
    }
    Ok(waited)
}

impl Mover {
    /// The pace of the moves that the policy asks for and of those that say none of their own.
    pub(crate) fn policy_pace(&self) -> Option<Pace<'_>> {
        let rate = self.placer.policy.load().bytes_per_second;
        rate.map(|rate| Pace { rate, budget: &self.move_budget })
    }

    /// Waits for the budget of moves and until the target can take more (rule 5: a stall anywhere stalls everything).
    pub(crate) fn throttle(
        &self,
        to: usize,
        bytes: u64,
        pace: Option<Pace<'_>>,
        interrupts: &Interrupts<'_>,
    ) -> Result<()> {
        let clock = &*self.storage.environment.clock;
        let started = clock.monotonic();
        let waited = self.wait_for_turn(to, bytes, pace, &|| self.check_interrupts(interrupts));
        if !matches!(waited, Ok(false)) {
            let micros = (clock.monotonic().saturating_sub(started)).as_micros();
            let micros = u64::try_from(micros).unwrap_or(u64::MAX);
            self.storage.stats.throttled_micros.fetch_add(micros, Ordering::Relaxed);
        }
        waited.and_then(|_| self.check_interrupts(interrupts))
    }

    /// Whether it waited.
    fn wait_for_turn(
        &self,
        to: usize,
        bytes: u64,
        pace: Option<Pace<'_>>,
        interrupted: &dyn Fn() -> Result<()>,
    ) -> Result<bool> {
        let clock = &*self.storage.environment.clock;
        let for_budget = match pace {
            Some(Pace { rate, budget }) => budget.pass_unless(clock, bytes, rate, interrupted)?,
            None => false,
        };
        let started = clock.monotonic();
        let is_delayed = || {
            self.storage.takes_batches(to)
                && clock.monotonic().saturating_sub(started) < self.storage.batched_backlog(to).batched_delay()
        };
        let is_busy = || Guard::TargetBacklog.on() && (self.storage.target_is_busy(to) || is_delayed());
        // What only a compaction could relieve, and none does, would be waited for for ever.
        let for_target = wait_while(clock, is_busy, &|| interrupted().and_then(|()| self.storage.check_damage(to)))?;
        Ok(for_budget || for_target)
    }
}

impl Storage {
    fn check_damage(&self, to: usize) -> Result<()> {
        match self.database.damage(to) {
            Some(detail) => Err(self.tier_damaged("tier moves are refused", to, &detail)),
            None => Ok(()),
        }
    }

    /// Whether moves into a tier would be refused for its damage.
    pub(crate) fn is_blocked_by_damage(&self, to: usize) -> bool {
        self.check_damage(to).is_err() && self.target_is_busy(to)
    }

    fn takes_batches(&self, to: usize) -> bool {
        to + 1 == self.tiers.len() && self.database.is_batching(to)
    }

    fn target_is_busy(&self, to: usize) -> bool {
        if self.takes_batches(to) {
            self.batched_backlog(to).exceeds(Backlog::BATCHED_LIMIT)
        } else {
            self.backlog(to).exceeds(Backlog::LIMIT)
        }
    }

    /// The slowest tier's backlog without the extra files of an import, which must not delay evictions.
    pub(super) fn batched_backlog(&self, slowest: usize) -> Backlog {
        let (backlog, extra) = (self.backlog(slowest), self.extra_level0_files.load(Ordering::Relaxed));
        Backlog { level0_files: backlog.level0_files.saturating_sub(extra), ..backlog }
    }

    pub(crate) fn backlog(&self, tier: usize) -> Backlog {
        let property = |name| self.database.property(tier, name);
        Backlog {
            level0_files: property("rocksdb.num-files-at-level0"),
            pending_bytes: property("rocksdb.estimate-pending-compaction-bytes"),
            waiting_buffers: property("rocksdb.num-immutable-mem-table"),
            delayed_write_rate: property("rocksdb.actual-delayed-write-rate"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EngineError;

    /// A clock that says how long it was slept on, and in one piece at most.
    #[derive(Default)]
    struct Slept(Mutex<(Duration, Duration)>);

    impl Clock for Slept {
        fn wall(&self) -> Duration {
            Duration::ZERO
        }

        fn monotonic(&self) -> Duration {
            self.0.lock().0
        }

        fn sleep(&self, duration: Duration) {
            let mut slept = self.0.lock();
            *slept = (slept.0 + duration, slept.1.max(duration));
        }
    }

    #[test]
    fn the_mover_waits_for_each_thing_that_its_target_has_too_much_of() {
        let limit = Backlog::LIMIT;
        assert!(!Backlog::default().exceeds(Backlog::LIMIT) && !limit.exceeds(Backlog::LIMIT));
        for more in [
            Backlog { level0_files: limit.level0_files + 1, ..limit },
            Backlog { pending_bytes: limit.pending_bytes + 1, ..limit },
            Backlog { waiting_buffers: limit.waiting_buffers + 1, ..limit },
            Backlog { delayed_write_rate: limit.delayed_write_rate + 1, ..limit },
        ] {
            assert!(more.exceeds(Backlog::LIMIT), "{more:?}");
        }
    }

    #[test]
    fn a_busy_target_is_waited_for_until_it_has_caught_up_or_the_wait_is_interrupted() {
        let clock = Slept::default();
        let second = Duration::from_secs(1);
        assert!(matches!(wait_while(&clock, || false, &|| Ok(())), Ok(false)));
        assert!(matches!(wait_while(&clock, || clock.monotonic() < second, &|| Ok(())), Ok(true)));
        assert_eq!(clock.monotonic(), second);
        let cancelled = || if clock.monotonic() > second { Err(EngineError::Cancelled) } else { Ok(()) };
        assert!(matches!(wait_while(&clock, || true, &cancelled), Err(EngineError::Cancelled)));
    }

    #[test]
    fn a_long_wait_is_slept_in_slices_and_ends_when_it_is_interrupted() {
        let (bucket, clock) = (Bucket::default(), Slept::default());
        assert!(matches!(bucket.pass_unless(&clock, 1000, 100, &|| Ok(())), Ok(false)));
        assert!(matches!(bucket.pass_unless(&clock, 5000, 100, &|| Ok(())), Ok(true)));
        let (all, longest) = *clock.0.lock();
        assert_eq!((all, longest), (Duration::from_secs(10), SLICE));
        let after = |end: Duration| if clock.monotonic() < end { Ok(()) } else { Err(EngineError::Cancelled) };
        let interrupted = bucket.pass_unless(&clock, 7000, 100, &|| after(Duration::from_secs(11)));
        assert!(matches!(interrupted, Err(EngineError::Cancelled)));
        assert!(clock.monotonic() <= Duration::from_secs(11) + SLICE);
        // What was not let through is not paid for.
        assert_eq!(bucket.charge(Duration::from_secs(60), 0, 100), Duration::ZERO);
    }

    #[test]
    fn a_bucket_lets_its_rate_through_and_no_more() {
        let bucket = Bucket::default();
        let second = Duration::from_secs(1);
        assert_eq!(bucket.charge(Duration::ZERO, 100, 100), Duration::ZERO);
        assert_eq!(bucket.charge(Duration::ZERO, 50, 100), second);
        assert_eq!(bucket.charge(second, 100, 100), second / 2);
        assert_eq!(bucket.charge(second * 60, 100, 100), Duration::ZERO);
    }

    #[test]
    fn what_passed_at_a_slow_rate_is_paid_for_at_the_next_one() {
        let bucket = Bucket::default();
        assert_eq!(bucket.charge(Duration::ZERO, 8 << 20, 1), Duration::ZERO);
        assert_eq!(bucket.charge(Duration::ZERO, 1, 8 << 20), Duration::from_secs(1));
        assert_eq!(bucket.charge(Duration::from_secs(2), 1, 8 << 20), Duration::ZERO);
    }

    #[test]
    fn the_delay_of_a_batching_tier_begins_with_its_compaction_and_is_bounded() {
        let delay = |level0_files| Backlog { level0_files, ..Backlog::default() }.batched_delay().as_millis();
        assert_eq!([0, 32, 33, 42, 64, 1000].map(delay), [0, 0, 10, 1000, 10_240, 10_240]);
    }
}
