//! Estimates the remaining time of an operation from its percentage. Pure.

use std::time::Duration;

#[derive(Default)]
pub(super) struct TimeLeft {
    /// The first observation of this pass. A resumed operation does not start at zero.
    first: Option<(Duration, u8)>,
    percent: u8,
    estimate: Option<Duration>,
}

impl TimeLeft {
    /// `None` until the percentage has grown. A lower one starts a new pass.
    pub(super) fn observe(&mut self, now: Duration, percent: u8) -> Option<Duration> {
        match self.first {
            Some((since, first)) if percent > self.percent => {
                let per_percent = now.saturating_sub(since) / u32::from(percent - first);
                self.estimate = Some(per_percent * u32::from(100_u8.saturating_sub(percent)));
            }
            Some(_) if percent == self.percent => {}
            _ => (self.first, self.estimate) = (Some((now, percent)), None),
        }
        self.percent = percent;
        self.estimate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_progress_of_the_current_pass_counts() {
        let mut left = TimeLeft::default();
        for (second, percent, expected) in
            [(5, 50, None), (25, 60, Some(80)), (26, 60, Some(80)), (30, 0, None), (40, 10, Some(90))]
        {
            assert_eq!(left.observe(Duration::from_secs(second), percent), expected.map(Duration::from_secs));
        }
    }
}
