//! What the policy means for the admission filter of one tier.

use std::time::Duration;

use crate::policy::{Policy, ValidPolicy};

/// The counts of a key that is read at the policy's rate grow by at most this much between two halvings, so that 4 bits can
/// tell it from a hotter key.
const COUNTS_PER_HALVING: f64 = 4.0;
/// Halving walks the whole sketch.
const SHORTEST_HALVING: Duration = Duration::from_secs(1);
/// Above this many reads a second, counts saturate even at the shortest halving.
const HIGHEST_COUNTED_RATE: f64 = 7.0;
const SECONDS_PER_DAY: f64 = 86_400.0;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rule {
    /// False while the policy is paused, and for a tier that has no temperature.
    pub(crate) promotes: bool,
    /// The lower bound of a promoted key's read rate.
    pub(crate) least_reads_per_second: f64,
    /// The counts halve at least this often.
    pub(crate) halve_after: Duration,
    pub(crate) hysteresis: f64,
}

impl Rule {
    /// The rule of a tier, in a store whose tiers have these names.
    ///
    /// A default temperature sets no lower bound. A slow device limits how often its records can be read: a disk with
    /// 125 IOPS cannot serve more than 11,000 keys 1000 times a day, so a larger hot set would never qualify.
    pub(crate) fn of(policy: &ValidPolicy, names: &[&str], tier: usize) -> Self {
        let hysteresis = policy.hysteresis;
        let Some(temperature) = policy.temperatures.iter().find(|temperature| temperature.tier == tier) else {
            return Self {
                promotes: false,
                least_reads_per_second: 1.0,
                halve_after: Duration::from_secs(60),
                hysteresis,
            };
        };
        let is_default = Policy::for_tiers(names).temperatures.contains(&temperature.stated);
        let rate = if is_default { 0.0 } else { temperature.reads_per_day / SECONDS_PER_DAY };
        let by_rate = Duration::try_from_secs_f64(COUNTS_PER_HALVING / rate).unwrap_or(Duration::MAX);
        Self {
            promotes: !policy.paused,
            least_reads_per_second: rate,
            halve_after: temperature.stated.read_within.min(by_rate).max(SHORTEST_HALVING),
            hysteresis,
        }
    }

    /// Whether the sketch cannot tell which keys reach the lower bound.
    pub(crate) fn exceeds_sketch(&self) -> bool {
        self.least_reads_per_second > HIGHEST_COUNTED_RATE
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["hot", "warm", "cold"];

    #[test]
    fn only_a_temperature_that_differs_from_the_default_is_a_lower_bound() {
        let mut policy = Policy::default();
        policy.temperatures[0].reads = 8640.0;
        let policy = policy.validate(&NAMES).unwrap();
        let (hot, warm) = (Rule::of(&policy, &NAMES, 0), Rule::of(&policy, &NAMES, 1));
        assert_eq!((hot.least_reads_per_second, hot.halve_after), (0.1, Duration::from_secs(40)));
        assert_eq!((warm.least_reads_per_second, warm.halve_after), (0.0, Duration::from_secs(86_400)));
    }

    #[test]
    fn nothing_is_promoted_while_paused_or_to_a_tier_without_a_temperature() {
        let paused = Policy { paused: true, ..Policy::default() }.validate(&NAMES).unwrap();
        assert!(!Rule::of(&paused, &NAMES, 0).promotes);
        let mut hot_only = Policy::default();
        hot_only.temperatures.truncate(1);
        let hot_only = hot_only.validate(&NAMES).unwrap();
        assert!(Rule::of(&hot_only, &NAMES, 0).promotes && !Rule::of(&hot_only, &NAMES, 1).promotes);
    }
}
