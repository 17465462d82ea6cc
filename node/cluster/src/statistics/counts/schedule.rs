//! When a replica is counted again. Pure.

use std::time::Duration;

use thermocline_engine::RangeSize;
use tokio::time::Instant;

/// A replica is resized once its stored bytes or records have changed by one part in so many.
const RESIZED: u64 = 32;
/// A count may have waited for a stalled disk, which says nothing about the next one.
const MAX_REST: Duration = Duration::from_secs(60);
/// Rests add up to this before one is taken, so that many small replicas are counted together.
const BURST: Duration = Duration::from_secs(1);

/// The reason for a count, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// Its range has not been counted.
    First,
    /// Writes have resized it, and have ended.
    Settled,
    /// Writes have resized it, and go on.
    Resizing,
    /// It has had writes, or its count has failed.
    Routine,
}

/// The state of a replica, as far as it is known without reading records.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub(super) applied: u64,
    pub(super) size: RangeSize,
}

impl Need {
    /// Tier moves and compactions change no count, so a replica without writes needs none.
    pub(super) fn since(counted: &Observation, now: &Observation, is_quiet: bool) -> Option<Self> {
        let differs = |then: u64, now: u64| then.abs_diff(now) > then / RESIZED;
        let is_resized =
            differs(counted.size.bytes(), now.size.bytes()) || differs(counted.size.records, now.size.records);
        (now.applied != counted.applied).then_some(match (is_resized, is_quiet) {
            (true, true) => Self::Settled,
            (true, false) => Self::Resizing,
            (false, _) => Self::Routine,
        })
    }

    fn is_urgent(self) -> bool {
        self <= Self::Settled
    }
}

/// Urgent counts take a tenth of the time, and the others a hundredth.
pub(super) struct Pacer {
    /// Indexed by urgency.
    rests_until: [Instant; 2],
}

impl Pacer {
    pub(super) const fn new(now: Instant) -> Self {
        Self { rests_until: [now; 2] }
    }

    pub(super) fn allows(&self, need: Need, now: Instant) -> bool {
        self.rests_until[usize::from(need.is_urgent())] <= now + BURST
    }

    pub(super) fn charge(&mut self, need: Need, took: Duration, now: Instant) {
        let until = &mut self.rests_until[usize::from(need.is_urgent())];
        let rest = took * if need.is_urgent() { 10 } else { 100 };
        *until = now.max(*until) + rest.min(MAX_REST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_cause_another_count() {
        let at =
            |applied, bytes, records| Observation { applied, size: RangeSize { tier_bytes: vec![bytes], records } };
        for (case, now, is_quiet, need) in [
            ("promotion", at(1, 2000, 200), true, None),
            ("a few writes", at(2, 1010, 101), true, Some(Need::Routine)),
            ("tombstones", at(2, 1010, 150), true, Some(Need::Settled)),
            ("an import", at(2, 2000, 200), false, Some(Need::Resizing)),
        ] {
            assert_eq!(Need::since(&at(1, 1000, 100), &now, is_quiet), need, "{case}");
        }
    }

    #[test]
    fn the_rest_after_a_routine_count_delays_no_urgent_one() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let mut pacer = Pacer::new(now);
        pacer.charge(Need::Routine, second / 2, now);
        assert!(pacer.allows(Need::First, now));
        assert!(!pacer.allows(Need::Resizing, now + 40 * second));
        assert!(pacer.allows(Need::Resizing, now + 50 * second));
    }
}
