//! The trend of a tier's size.

use std::time::Duration;

const SAMPLES: usize = 128;
/// The interval between samples doubles whenever the history is full, until that spans a week.
const FIRST_INTERVAL: Duration = Duration::from_secs(37);
const LAST_INTERVAL: Duration = FIRST_INTERVAL.saturating_mul(128);
const MIN_HISTORY: Duration = Duration::from_secs(300);
const SECONDS_PER_DAY: f64 = 86_400.0;

pub(super) struct Growth {
    history: Vec<(Duration, u64)>,
    interval: Duration,
    bytes_per_day: Option<f64>,
}

impl Growth {
    pub(super) const fn new() -> Self {
        Self { history: Vec::new(), interval: FIRST_INTERVAL, bytes_per_day: None }
    }

    /// Takes a sample if one is due. Returns the growth in bytes per day, once the history is long enough.
    pub(super) fn update(&mut self, used_bytes: u64, now: Duration) -> Option<f64> {
        if self.history.last().is_some_and(|(at, _)| now < *at + self.interval) {
            return self.bytes_per_day;
        }
        if self.history.len() == SAMPLES && self.interval < LAST_INTERVAL {
            self.history = self.history.iter().copied().step_by(2).collect();
            self.interval *= 2;
        } else if self.history.len() == SAMPLES {
            self.history.remove(0);
        }
        self.history.push((now, used_bytes));
        self.bytes_per_day = (now >= self.history[0].0 + MIN_HISTORY).then(|| self.median_slope() * SECONDS_PER_DAY);
        self.bytes_per_day
    }

    /// The Theil-Sen estimator, which discounts compactions and an initial load. Needs two samples.
    fn median_slope(&self) -> f64 {
        let mut slopes = Vec::new();
        for (index, &(end, after)) in self.history.iter().enumerate() {
            for &(start, before) in &self.history[..index] {
                slopes.push((after as f64 - before as f64) / (end - start).as_secs_f64());
            }
        }
        let middle = slopes.len() / 2;
        *slopes.select_nth_unstable_by(middle, f64::total_cmp).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 1440;

    fn after(minutes: u64, used: impl Fn(u64) -> u64) -> Option<f64> {
        let mut growth = Growth::new();
        (0..=minutes).fold(None, |_, minute| growth.update(used(minute), Duration::from_secs(60 * minute)))
    }

    #[test]
    fn a_short_history_has_no_trend_and_an_initial_load_is_no_growth() {
        assert_eq!(after(4, |minute| minute), None);
        assert_eq!(after(60, |minute| minute.min(10) << 30), Some(0.0));
    }

    #[test]
    fn the_trend_is_that_of_the_last_week_despite_compactions() {
        let trend = after(20 * DAY, |minute| minute.saturating_sub(12 * DAY) + minute % 200 * 3).unwrap();
        assert!((trend / DAY as f64 - 1.0).abs() < 0.05, "{trend}");
    }
}
