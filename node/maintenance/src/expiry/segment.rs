//! A summary of consecutive records, from which the time of their next sweep follows. Pure.
//!
//! Work is measured as *weight*: one unit per record and one per KiB.

pub(super) use thermocline_kv::range::SWEEP_WEIGHT;
use thermocline_kv::range::Survey;

/// The bounds of the time for which known garbage waits.
const MIN_DELAY_MS: u64 = 1000;
pub(super) const MAX_DELAY_MS: u64 = 24 * 3600 * 1000;
/// A sweep that may wait this long gains little, and is routine.
const ROUTINE_DELAY_MS: u64 = 3600 * 1000;
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    /// The weight of its live records at the last sweep.
    pub(super) weight: u64,
    deadline_ms: u64,
    /// The time of a sweep that yields to urgent ones.
    routine_ms: u64,
    /// The writes since then that may become garbage, and the earliest time at which one does.
    writes: u64,
    earliest_ms: u64,
    /// No record expires before this time.
    pub(super) first_expiry_ms: u64,
}

impl Segment {
    pub(super) const UNKNOWN: Self = Self { routine_ms: 0, ..Self::due_at(NEVER) };

    pub(super) const fn due_at(deadline_ms: u64) -> Self {
        Self { weight: 0, deadline_ms, routine_ms: NEVER, writes: 0, earliest_ms: NEVER, first_expiry_ms: NEVER }
    }

    /// Summarises live records. `expiring` has the expiry and the weight of those that expire.
    pub(super) fn of(weight: u64, mut expiring: Vec<(u64, u64)>) -> Self {
        expiring.sort_unstable();
        let first_expiry_ms = expiring.first().map_or(NEVER, |(expires_at_ms, _)| *expires_at_ms);
        let (mut segment, mut garbage) = (Self { weight, first_expiry_ms, ..Self::due_at(NEVER) }, 0);
        for (expires_at_ms, more) in expiring {
            garbage += more;
            segment = segment.with_garbage(expires_at_ms, garbage);
        }
        segment
    }

    fn with_garbage(mut self, garbage_at_ms: u64, garbage: u64) -> Self {
        let delay_ms = delay_ms(self.weight, garbage);
        let due_ms = if delay_ms < ROUTINE_DELAY_MS { &mut self.deadline_ms } else { &mut self.routine_ms };
        *due_ms = garbage_at_ms.saturating_add(delay_ms).min(*due_ms);
        self
    }

    /// The summary of the records that remain after a sweep.
    pub(super) fn remaining(survey: &Survey, now_ms: u64) -> Self {
        let mut segment = Self::of(survey.live_weight, survey.expiring.clone());
        // The schedule may forget a head, and a reclaim skips keys that a transaction has locked.
        let has_garbage = !(survey.expired.is_empty()
            && survey.orphans.is_empty()
            && survey.trimmed.is_empty()
            && survey.due_hashes.is_empty());
        if has_garbage || !survey.heads.is_empty() {
            segment.sweep_routinely_by(now_ms.saturating_add(MAX_DELAY_MS));
        }
        segment
    }

    pub(super) fn note_write(&mut self, garbage_at_ms: u64) {
        self.writes += 1;
        self.earliest_ms = self.earliest_ms.min(garbage_at_ms);
    }

    pub(super) fn note_expiry(&mut self, expires_at_ms: u64) {
        self.first_expiry_ms = self.first_expiry_ms.min(expires_at_ms);
    }

    /// A hash has so many fields with a deadline, the first of which is `earliest_ms`.
    pub(super) fn note_fields(&mut self, earliest_ms: u64, fields: u64) {
        *self = self.with_garbage(earliest_ms, fields);
        self.note_write(earliest_ms);
        self.note_expiry(earliest_ms);
    }

    pub(super) fn sweep_by(&mut self, deadline_ms: u64) {
        self.deadline_ms = self.deadline_ms.min(deadline_ms);
    }

    pub(super) fn sweep_routinely_by(&mut self, routine_ms: u64) {
        self.routine_ms = self.routine_ms.min(routine_ms);
    }

    pub(super) const fn is_unknown(&self) -> bool {
        self.routine_ms == 0
    }

    pub(super) fn absorb(&mut self, other: Self) {
        self.weight += other.weight;
        self.writes += other.writes;
        self.earliest_ms = self.earliest_ms.min(other.earliest_ms);
        self.note_expiry(other.first_expiry_ms);
        self.sweep_by(other.deadline_ms);
        self.sweep_routinely_by(other.routine_ms);
    }

    pub(super) fn due_ms(&self) -> u64 {
        let Self { deadline_ms, routine_ms, .. } = self.with_garbage(self.earliest_ms, self.writes);
        deadline_ms.min(routine_ms)
    }

    pub(super) fn urgent_ms(&self) -> u64 {
        self.with_garbage(self.earliest_ms, self.writes).deadline_ms
    }
}

/// The less a sweep gains for its reads, the longer it waits: in a full segment, 100 s for a tenth and 3 h for a hundredth.
fn delay_ms(weight: u64, garbage: u64) -> u64 {
    let read_per_gain = weight as f64 / garbage.max(1) as f64;
    let seconds = read_per_gain.powi(2) * weight as f64 / SWEEP_WEIGHT as f64;
    ((seconds * 1000.0) as u64).clamp(MIN_DELAY_MS, MAX_DELAY_MS)
}
