//! Throttles moves by their budget and by the backlog of the target tier.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Interrupts, Mover};
use crate::bucket::Bucket;
use crate::environment::Clock;
use crate::error::Result;
use crate::guard::Guard;

/// A wait for the budget looks so often whether it should end ...
const SLICE: Duration = Duration::from_millis(100);
/// ... and one for the target whether it can take more.
const BUSY_SLICE: Duration = Duration::from_millis(20);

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

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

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
}
