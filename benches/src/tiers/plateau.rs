//! Decisions on a time series: when a warm-up is over, and when throughput has recovered.

use serde::{Deserialize, Serialize};

/// A plateau compares the last two windows of so many points. The last window is also the phase's result.
pub const WINDOW: usize = 5;
/// A change between two windows under this ratio counts as flat.
const FLAT: f64 = 1.03;
/// Throughput has recovered when the mean of so many points reaches the target.
const RECOVERY_WINDOW: usize = 3;

/// One second of a phase.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Point {
    /// The end of the interval, from the start of the phase.
    pub seconds: f64,
    /// Operations per second.
    pub throughput: f64,
    /// The share of the engine's reads that did not reach the slowest tier.
    pub hit_share: Option<f64>,
    /// The size of the fast device's directory.
    pub fast_bytes: u64,
}

/// The levels below which a flat series is no plateau. Promotion starts slowly, so a cold store looks flat too.
#[derive(Debug, Clone, Copy)]
pub struct Goal {
    pub hit_share: f64,
    pub throughput: f64,
}

fn mean(points: &[Point], value: impl Fn(&Point) -> f64) -> f64 {
    points.iter().map(value).sum::<f64>() / points.len() as f64
}

/// Whether the goal is reached, and neither throughput nor the hit share still improves.
pub fn has_plateaued(series: &[Point], goal: Goal) -> bool {
    let Some(start) = series.len().checked_sub(2 * WINDOW) else { return false };
    let (before, last) = series[start..].split_at(WINDOW);
    let throughput = |points| mean(points, |point| point.throughput);
    let misses = |points| mean(points, |point| 1.0 - point.hit_share.unwrap_or(0.0));
    let reached = 1.0 - misses(last) >= goal.hit_share && throughput(last) >= goal.throughput;
    reached && throughput(last) <= FLAT * throughput(before) && misses(before) <= FLAT * misses(last)
}

/// The time at which throughput first sustains `target`.
pub fn seconds_to_reach(series: &[Point], target: f64) -> Option<f64> {
    let reached = series.windows(RECOVERY_WINDOW).find(|points| mean(points, |point| point.throughput) >= target)?;
    reached.last().map(|point| point.seconds)
}

#[cfg(test)]
pub mod tests {
    use super::*;

    const GOAL: Goal = Goal { hit_share: 0.9, throughput: 0.0 };

    /// Stretches of (seconds, throughput, hit share).
    pub fn series(stretches: &[(usize, f64, f64)]) -> Vec<Point> {
        let seconds = stretches.iter().flat_map(|&(length, rate, hits)| std::iter::repeat_n((rate, hits), length));
        let point = |(second, (throughput, hits))| Point {
            seconds: f64::from(second),
            throughput,
            hit_share: Some(hits),
            fast_bytes: 0,
        };
        (1..).zip(seconds).map(point).collect()
    }

    #[test]
    fn a_flat_cold_start_is_no_plateau() {
        assert!(!has_plateaued(&series(&[(60, 11e3, 0.1)]), GOAL));
    }

    #[test]
    fn a_plateau_needs_two_flat_windows() {
        assert!(!has_plateaued(&series(&[(9, 80e3, 0.95)]), GOAL));
        assert!(!has_plateaued(&series(&[(20, 70e3, 0.95), (5, 80e3, 0.95)]), GOAL));
        assert!(has_plateaued(&series(&[(20, 11e3, 0.1), (10, 80e3, 0.95)]), GOAL));
    }

    #[test]
    fn falling_misses_are_no_plateau_at_flat_throughput() {
        assert!(!has_plateaued(&series(&[(5, 80e3, 0.92), (5, 80e3, 0.94)]), GOAL));
    }

    #[test]
    fn a_plateau_below_the_required_throughput_does_not_count() {
        assert!(!has_plateaued(&series(&[(20, 80e3, 0.95)]), Goal { throughput: 90e3, ..GOAL }));
    }

    #[test]
    fn one_fast_second_is_no_recovery() {
        let series = series(&[(4, 10.0, 0.1), (1, 100.0, 0.1), (5, 10.0, 0.1), (5, 100.0, 0.9)]);
        assert_eq!(seconds_to_reach(&series, 90.0), Some(13.0));
        assert_eq!(seconds_to_reach(&series, 101.0), None);
    }
}
