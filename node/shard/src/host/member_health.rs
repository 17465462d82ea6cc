//! A leader's judgement of whether a member of its group can serve. Pure.
//!
//! Log retention, the status, the gauges and the planner's repairs all use this one judgement. Lag is measured against the committed
//! log, so slowness that a quorum shares is no member's fault.

use std::time::Duration;

use crate::fitness::Cause;

/// A member that has responded, or has received a committed entry, within this time is on time.
const ON_TIME: Duration = Duration::from_secs(3);
/// Silence or lag is a fault once it has lasted this long.
const FAULT_AFTER: Duration = Duration::from_secs(10);
/// A lagging member is slow if clients write this many times as fast as it replicates. Under full load, some replica is always a
/// little slower than the quorum.
const SLOW_FACTOR: f64 = 2.0;
/// A member that lags by this time is slow at any write rate. A slow member may also be silent for this long, because it stops
/// responding during a long sync.
const LONGEST_LAG: Duration = Duration::from_secs(60);
/// A slow member has recovered after this time without symptoms. It exceeds [`FAULT_AFTER`], so a snapshot does not hide the fault.
const RECOVERY: Duration = Duration::from_secs(15);

/// Why a member cannot serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// A device of its node hangs or returns errors.
    DiskFailed,
    /// A device that its writes need is full.
    DiskFull,
    /// It does not respond to the leader.
    Unreachable,
    /// It responds, but does not keep up with the log.
    Slow,
}

/// A member's current fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberFault {
    /// The latest symptom.
    pub kind: FaultKind,
    /// The time from the first symptom of any kind to the latest one.
    pub lasted: Duration,
}

/// What the leader knows of a member at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// The time since the previous sample.
    pub(super) elapsed: Duration,
    /// Whether the leader held writes back during that time.
    pub(super) was_throttled: bool,
    /// The leader's applied index.
    pub(super) applied: u64,
    pub(super) matched: u64,
    pub(super) silent: Duration,
    pub(super) unfit: Option<Cause>,
    pub(super) is_witness: bool,
    /// It is joining or needs a snapshot with records, so its lag does not show its speed.
    pub(super) is_rebuilding: bool,
}

/// A period in which a member has received no entry on time.
#[derive(Debug, Default)]
struct Lag {
    first_applied: u64,
    first_matched: u64,
    lasted: Duration,
    /// The part of the period in which the member responded.
    responsive: Duration,
    /// The part in which clients could write freely.
    unthrottled: Duration,
    /// A committed index whose arrival is being timed.
    timed_index: u64,
    delay: Duration,
    previous_delay: Duration,
}

impl Lag {
    fn starting_at(sample: &Sample) -> Self {
        let Sample { applied, matched, .. } = *sample;
        Self { first_applied: applied, first_matched: matched, timed_index: applied, ..Self::default() }
    }

    fn observe(&mut self, sample: &Sample) {
        self.lasted += sample.elapsed;
        self.delay += sample.elapsed;
        if sample.silent < ON_TIME {
            self.responsive += sample.elapsed;
        }
        if !sample.was_throttled {
            self.unthrottled += sample.elapsed;
        }
        let has_arrived = sample.matched >= self.timed_index;
        if sample.is_rebuilding || (has_arrived && self.delay < ON_TIME) {
            *self = Self::starting_at(sample);
        } else if has_arrived {
            (self.timed_index, self.previous_delay) = (sample.applied, std::mem::take(&mut self.delay));
        }
    }

    fn is_slow(&self, sample: &Sample) -> bool {
        let replicated = sample.matched.saturating_sub(self.first_matched) as f64;
        let written = sample.applied.saturating_sub(self.first_applied) as f64;
        let demand = written / self.unthrottled.max(sample.elapsed).as_secs_f64();
        let is_outpaced = replicated / self.lasted.as_secs_f64() * SLOW_FACTOR <= demand;
        // A witness stores no records, so no load explains its lag.
        let limit = if sample.is_witness { FAULT_AFTER } else { LONGEST_LAG };
        self.responsive >= FAULT_AFTER && (is_outpaced || self.delay.max(self.previous_delay) >= limit)
    }
}

/// Tracks one member during one term.
#[derive(Debug, Default)]
pub(super) struct MemberHealth {
    /// For how long it has been sampled.
    age: Duration,
    lag: Lag,
    fault: Option<MemberFault>,
    since_symptom: Duration,
}

impl MemberHealth {
    pub(super) fn observe(&mut self, sample: &Sample) {
        self.age += sample.elapsed;
        self.since_symptom += sample.elapsed;
        self.lag.observe(sample);
        match self.symptom(sample) {
            Some((kind, lasted)) => {
                let gap = std::mem::take(&mut self.since_symptom);
                self.fault = Some(MemberFault { kind, lasted: self.fault.map_or(lasted, |fault| fault.lasted + gap) });
                if kind != FaultKind::Slow {
                    self.lag = Lag::starting_at(sample);
                }
            }
            None if self.is_slow() && self.since_symptom < RECOVERY => {}
            None => self.fault = None,
        }
    }

    pub(super) const fn fault(&self) -> Option<MemberFault> {
        self.fault
    }

    pub(super) fn is_slow(&self) -> bool {
        self.fault.is_some_and(|fault| fault.kind == FaultKind::Slow)
    }

    /// The worst symptom, and for how long it is known to have lasted.
    fn symptom(&self, sample: &Sample) -> Option<(FaultKind, Duration)> {
        match sample.unfit {
            Some(Cause::DiskFailed) => return Some((FaultKind::DiskFailed, Duration::ZERO)),
            Some(Cause::DiskFull) => return Some((FaultKind::DiskFull, Duration::ZERO)),
            // These replicas still take entries, and a damaged one is repaired in place.
            Some(Cause::TierFull | Cause::Clock | Cause::Damaged) | None => {}
        }
        let silent = sample.silent.min(self.age);
        if silent >= if self.is_slow() { LONGEST_LAG } else { FAULT_AFTER } {
            return Some((FaultKind::Unreachable, silent));
        }
        let is_slow = if sample.is_rebuilding { self.is_slow() } else { self.lag.is_slow(sample) };
        is_slow.then_some((FaultKind::Slow, self.lag.lasted))
    }
}

#[cfg(test)]
#[path = "member_health_test.rs"]
mod tests;
