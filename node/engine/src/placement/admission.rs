//! The promotion threshold: the count at which a record is clearly hotter than the alternatives. A pure decision.
//!
//! A count is a noisy measurement: under a uniform load, too, some keys are read three times in a row. The threshold is the
//! lowest count that chance does not explain, given how often an average record below the tier is read and how often the
//! records are read that a promotion would evict. A lower, early threshold applies while measured reuse shows that it pays.

use super::histogram::{Histogram, at_least, exactly};
use super::reuse::{Rate, Reuse};
use super::sketch::MAX_COUNT;

/// A threshold that no count reaches.
pub(super) const NEVER: u8 = MAX_COUNT + 1;
/// One read proves nothing: a scan reads every key once.
const LOWEST: u8 = 2;
/// A count is proof by itself from this many reads on, if chance produces it at most this often.
pub(super) const LOWEST_BY_ITSELF: u8 = 4;
const CHANCE: f64 = 0.002;
/// A lower count is proof if the recent misses show it this many times as often as chance would, in this many misses.
const EXCESS: f64 = 4.0;
const ENOUGH_MISSES: u64 = 32;
/// A measured rate must be this many times that of a uniform load, which rests on an estimated number of records.
const OVER_CHANCE: f64 = 2.0;
/// A copy costs writes even if it displaces nothing, so it must earn hits at this rate.
const HITS_PER_TURNOVER: f64 = 0.5;

/// The measurements that set a tier's threshold.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    /// Recent reads that a slower tier served, by their key's count before the read.
    pub(super) misses: Histogram,
    /// The expected count of a record below the tier if reads were uniform, collisions included.
    pub(super) background: f64,
    /// The expected count of the records that a promotion would evict; 0 while the tier has room.
    pub(super) victims: f64,
    /// The policy's factor between a promoted and an evicted record.
    pub(super) hysteresis: f64,
    /// The count that the policy's read rate amounts to.
    pub(super) floor: f64,
}

/// The lowest count, the current read included, at which a record is promoted.
pub(super) fn threshold(evidence: &Evidence) -> u8 {
    let Evidence { misses, background, victims, hysteresis, floor } = *evidence;
    let expected = background.max(victims);
    let is_proof = |count: &u8| {
        let before = count - 1;
        let seen = misses.0[usize::from(before)];
        let rare = *count >= LOWEST_BY_ITSELF && at_least(expected, before) <= CHANCE;
        let frequent =
            seen >= ENOUGH_MISSES && seen as f64 >= EXCESS * exactly(expected, before) * misses.total() as f64;
        f64::from(before) > expected && (rare || frequent)
    };
    let proven = (LOWEST..=MAX_COUNT).find(is_proof).unwrap_or(NEVER);
    let required = (floor.floor() + 1.0).max((victims * hysteresis).ceil());
    proven.max(required.min(f64::from(NEVER)) as u8)
}

/// The lowest count after which keys are measured to be read sooner than the victims, and soon enough to pay for the copy.
pub(super) fn early_threshold(reuse: &Reuse, evidence: &Evidence) -> u8 {
    let victims = reuse.victims.map_or(0.0, Rate::expected);
    let certain = victims.max(reuse.chance * OVER_CHANCE);
    let required = (victims * evidence.hysteresis).max(reuse.turnover * HITS_PER_TURNOVER);
    let pays = |count: &u8| {
        let rate = reuse.missed[usize::from(*count)];
        f64::from(*count) > evidence.floor.ceil() && rate.at_least() > certain && rate.expected() > required
    };
    (reuse.least_count..=MAX_COUNT).find(pays).unwrap_or(NEVER)
}

/// Whether a saturated count means more than that the whole store is read often. `mean` is the count of an average record.
pub(super) fn saturation_is_rare(mean: f64) -> bool {
    at_least(mean, MAX_COUNT) <= CHANCE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evidence(misses: Histogram, background: f64, victims: f64) -> Evidence {
        Evidence { misses, background, victims, hysteresis: 2.0, floor: 0.0 }
    }

    fn poisson(mean: f64) -> Histogram {
        Histogram::default().with_poisson(mean, 10_000)
    }

    #[test]
    fn a_uniform_load_promotes_next_to_nothing() {
        for mean in [0.01, 0.3, 2.0, 5.0, 20.0] {
            let threshold = threshold(&evidence(poisson(mean), mean, 0.0));
            assert!(
                threshold == NEVER || 1.0 - poisson(mean).share_below(threshold - 1) < 0.003,
                "{mean}: {threshold}"
            );
        }
    }

    #[test]
    fn a_hot_set_is_promoted_at_its_second_read() {
        assert_eq!(threshold(&evidence(poisson(0.2), 0.01, 0.0)), 2);
    }

    #[test]
    fn a_single_hot_key_is_promoted_without_a_crowd() {
        assert_eq!(threshold(&evidence(Histogram::default(), 0.0, 0.0)), LOWEST_BY_ITSELF);
    }

    #[test]
    fn records_that_are_read_as_often_as_the_residents_do_not_replace_them() {
        let threshold = threshold(&evidence(poisson(0.8), 0.04, 0.8));
        assert!(1.0 - poisson(0.8).share_below(threshold - 1) < 0.003, "{threshold}");
    }

    #[test]
    fn misses_that_are_colder_than_the_residents_are_no_evidence() {
        assert!(threshold(&evidence(poisson(1.0), 0.1, 6.0)) >= 12);
    }

    #[test]
    fn the_early_threshold_is_the_lowest_count_that_beats_every_alternative() {
        let rate = |hits| Rate { hits, exposure: 1000.0, shortfall: 0.0 };
        let missed = std::array::from_fn(|count| rate(100.0 * count as f64));
        let reuse = Reuse { missed, victims: Some(rate(10.0)), chance: 0.01, turnover: 0.1, least_count: 1 };
        let policy = evidence(Histogram::default(), 0.0, 0.0);
        assert_eq!(early_threshold(&reuse, &policy), 1);
        assert_eq!(early_threshold(&Reuse { victims: Some(rate(70.0)), ..reuse }, &policy), 2);
        assert_eq!(early_threshold(&Reuse { chance: 0.1, ..reuse }, &policy), 3);
        assert_eq!(early_threshold(&Reuse { turnover: 0.7, ..reuse }, &policy), 4);
        assert_eq!(early_threshold(&Reuse { missed: Default::default(), ..reuse }, &policy), NEVER);
        assert_eq!(early_threshold(&reuse, &Evidence { floor: 5.0, ..policy }), 6);
        assert_eq!(early_threshold(&reuse, &Evidence { hysteresis: 1000.0, ..policy }), NEVER);
    }

    #[test]
    fn the_policy_sets_a_lower_bound() {
        let skewed = evidence(poisson(0.2), 0.01, 0.0);
        assert_eq!(threshold(&Evidence { floor: 5.0, ..skewed }), 6);
        assert_eq!(threshold(&Evidence { floor: 500.0, ..skewed }), NEVER);
        assert_eq!(threshold(&Evidence { hysteresis: 1000.0, victims: 0.1, ..skewed }), NEVER);
    }
}
