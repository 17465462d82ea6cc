//! Judges a device by its probes. Pure.

use std::time::Duration;

use super::probe::Outcome;

/// A device hangs if one operation on one block takes this long. A slow device completes each operation sooner.
const HUNG_AFTER: Duration = Duration::from_secs(15);
/// The limit while the kernel reports that the device works through a deep queue.
const SATURATED_HUNG_AFTER: Duration = Duration::from_secs(60);
/// A single error may be a glitch.
const ERRORS_TO_FAIL: u32 = 2;
/// Rounds in a row without an error or a hang, after which a device is trusted again.
const ROUNDS_TO_HEAL: u32 = 3;

/// What the probes of one device have shown.
#[derive(Debug, Default)]
pub(super) struct Condition {
    /// How long the running operation has taken; `None` between rounds.
    waited: Option<Duration>,
    errors: u32,
    good_rounds: u32,
    fault: Option<String>,
    has_had_fault: bool,
    is_full: bool,
}

impl Condition {
    /// The probe starts an operation.
    pub(super) const fn begin(&mut self) {
        self.waited = Some(Duration::ZERO);
    }

    /// Time has passed in which the process ran.
    pub(super) fn pass(&mut self, time: Duration, is_saturated: bool) {
        self.waited = self.waited.map(|waited| waited + time);
        let limit = if is_saturated { SATURATED_HUNG_AFTER } else { HUNG_AFTER };
        if self.waited >= Some(limit) {
            self.fail(format!("hangs: an operation has not completed for over {HUNG_AFTER:?}"));
        }
    }

    /// The probe has ended a round.
    pub(super) fn end(&mut self, outcome: Outcome) {
        self.waited = None;
        match outcome {
            Outcome::Unknown => {}
            Outcome::Failed(error) => {
                (self.errors, self.good_rounds) = (self.errors.saturating_add(1), 0);
                if self.errors >= ERRORS_TO_FAIL {
                    self.fail(format!("fails: {error}"));
                }
            }
            Outcome::Works | Outcome::Full => {
                self.is_full = outcome == Outcome::Full;
                self.has_had_fault |= self.is_full;
                self.good_rounds = self.good_rounds.saturating_add(1);
                if self.good_rounds >= ROUNDS_TO_HEAL {
                    (self.errors, self.fault) = (0, None);
                }
            }
        }
    }

    /// The probe has checked the free space between two rounds.
    pub(super) const fn end_space_check(&mut self, is_under_reserve: bool) {
        self.waited = None;
        self.is_full |= is_under_reserve;
    }

    fn fail(&mut self, fault: String) {
        (self.fault, self.good_rounds, self.has_had_fault) = (Some(fault), 0, true);
    }

    /// What the device does wrong, as the predicate of a sentence.
    pub(super) fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    pub(super) const fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether it has failed or been full since the node started.
    pub(super) const fn has_had_fault(&self) -> bool {
        self.has_had_fault
    }

    /// Whether the latest round had an error that the next one has to confirm.
    pub(super) const fn is_suspect(&self) -> bool {
        self.errors > 0 && self.good_rounds == 0 && self.fault.is_none()
    }

    /// How long the running operation has taken.
    pub(super) fn waited(&self) -> Duration {
        self.waited.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_slow_device_that_completes_each_operation_never_hangs() {
        let mut device = Condition::default();
        for _ in 0..100 {
            device.begin();
            device.pass(HUNG_AFTER - SECOND, false);
        }
        device.end(Outcome::Works);
        device.pass(HUNG_AFTER * 2, false);
        assert!(device.fault().is_none() && !device.has_had_fault());
    }

    #[test]
    fn a_hang_is_a_fault_until_three_rounds_have_succeeded() {
        let mut device = Condition::default();
        device.begin();
        device.pass(HUNG_AFTER, false);
        for _ in 0..ROUNDS_TO_HEAL {
            assert!(device.fault().unwrap().starts_with("hangs"));
            device.end(Outcome::Works);
        }
        assert!(device.fault().is_none() && device.has_had_fault());
    }

    #[test]
    fn a_device_that_works_through_a_deep_queue_gets_a_minute() {
        let mut device = Condition::default();
        device.begin();
        device.pass(SATURATED_HUNG_AFTER - SECOND, true);
        assert!(device.fault().is_none());
        device.pass(SECOND, true);
        assert!(device.fault().is_some());
    }

    #[test]
    fn one_error_is_forgiven_and_intermittent_ones_are_not() {
        let (mut device, error) = (Condition::default(), || Outcome::Failed("cannot sync".to_owned()));
        device.end(error());
        assert!(device.is_suspect());
        (0..ROUNDS_TO_HEAL).for_each(|_| device.end(Outcome::Works));
        device.end(error());
        device.end(Outcome::Works);
        assert!(device.fault().is_none());
        device.end(error());
        assert_eq!(device.fault(), Some("fails: cannot sync"));
    }
}
