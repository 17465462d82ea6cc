//! The typical duration of a device's probes.

use std::collections::VecDeque;
use std::time::Duration;

/// Probes of about ten seconds.
const WINDOW: usize = 5;

#[derive(Debug, Default)]
pub(super) struct ProbeLatency(VecDeque<Duration>);

impl ProbeLatency {
    pub(super) fn record(&mut self, latency: Duration) {
        self.0.truncate(WINDOW - 1);
        self.0.push_front(latency);
    }

    pub(super) fn median(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_a_spike_and_follows_a_lasting_change() {
        let mut latency = ProbeLatency::default();
        let medians = [1, 1, 1, 1, 900, 1, 400, 400].map(|millis| {
            latency.record(Duration::from_millis(millis));
            latency.median().map_or(0, |median| median.as_millis())
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 1, 1, 400]);
    }
}
