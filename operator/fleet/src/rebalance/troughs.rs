//! The lowest recent disk usage of each node. Overwritten records take space until a compaction drops them, so usage under a steady
//! load is a sawtooth, and its trough is the best available measure of the live data.

use std::collections::VecDeque;
use std::time::Duration;

use thermocline_planner::Moment;

/// Samples are merged into buckets of this length, which bounds the memory.
const BUCKET: Duration = Duration::from_secs(60);

/// The minimum of each of several series over a sliding window.
#[derive(Debug, Default)]
pub(super) struct Troughs {
    /// When each bucket began, and the minimum of each series in it. Oldest first.
    buckets: VecDeque<(Moment, Vec<u64>)>,
}

impl Troughs {
    /// Adds one sample of each series, and returns their minima over `window`.
    pub(super) fn observe(&mut self, used: &[u64], window: Duration, now: Moment) -> Vec<u64> {
        self.buckets.retain(|(began, _)| now.since(*began) < window);
        match self.buckets.back_mut().filter(|(began, _)| now.since(*began) < BUCKET) {
            Some((_, minima)) => lower(minima, used),
            None => self.buckets.push_back((now, used.to_vec())),
        }
        let mut troughs = used.to_vec();
        self.buckets.iter().for_each(|(_, minima)| lower(&mut troughs, minima));
        troughs
    }
}

fn lower(minima: &mut [u64], samples: &[u64]) {
    minima.iter_mut().zip(samples).for_each(|(minimum, sample)| *minimum = (*minimum).min(*sample));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trough_is_remembered_for_the_window_and_then_forgotten() {
        let (mut troughs, window) = (Troughs::default(), Duration::from_secs(300));
        let mut at = |second: u64, used: [u64; 2]| troughs.observe(&used, window, Moment(second * 1000));
        assert_eq!(at(0, [9, 5]), [9, 5]);
        assert_eq!(at(10, [3, 6]), [3, 5]);
        assert_eq!(at(299, [8, 7]), [3, 5]);
        assert_eq!(at(300, [9, 9]), [8, 7]);
    }
}
