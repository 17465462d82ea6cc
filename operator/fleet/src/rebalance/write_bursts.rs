//! Which nodes are in a short burst of writes that bypass their faster tiers, as an import's do.
//!
//! The rate is taken from disk usage, because shards report no size while they split, and they split often in a burst.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::{Moment, NodeId};

/// The time constant of the moving average.
const SMOOTHING: Duration = Duration::from_secs(4);
/// A burst starts above the first rate and ends below the second, in bytes per second.
const START_RATE: f64 = (8 << 20) as f64;
const END_RATE: f64 = START_RATE / 2.0;
/// A longer burst is a steady load.
const LONGEST: Duration = Duration::from_mins(2);
/// After that, the node has no further burst for this long, so that a fluctuating load cannot hold up moves.
const COOLDOWN: Duration = Duration::from_mins(10);

/// Tracks the nodes' disk usage from round to round.
#[derive(Debug, Default)]
pub(crate) struct WriteBursts(BTreeMap<NodeId, Usage>);

#[derive(Debug, Clone, Copy)]
struct Usage {
    faster: u64,
    slowest: u64,
    at: Moment,
    rate: f64,
    is_fast: bool,
    /// The start of the first burst since the last cooldown.
    started: Option<Moment>,
}

impl Usage {
    fn next(self, faster: u64, slowest: u64, now: Moment) -> Self {
        let decay = (-now.since(self.at).div_duration_f64(SMOOTHING)).exp();
        // Evicted bytes pass through the faster tiers, and sampling misses about half of that turnover.
        let bypassed = slowest as f64 - self.slowest as f64 - 2.0 * faster.abs_diff(self.faster) as f64;
        let rate = self.rate.mul_add(decay, bypassed / SMOOTHING.as_secs_f64());
        let is_fast = rate > if self.is_fast { END_RATE } else { START_RATE };
        let started = self.started.filter(|started| now.since(*started) < LONGEST + COOLDOWN);
        Self { faster, slowest, at: now, rate, is_fast, started: started.or_else(|| is_fast.then_some(now)) }
    }

    fn is_burst(&self) -> bool {
        self.is_fast && self.at.left_of(LONGEST, self.started).is_some()
    }
}

impl WriteBursts {
    /// Takes each node's used bytes by tier, fastest first, and returns the nodes that are in a burst.
    pub(crate) fn observe(
        &mut self,
        used: impl IntoIterator<Item = (NodeId, Vec<u64>)>,
        now: Moment,
    ) -> BTreeSet<NodeId> {
        let next = used.into_iter().map(|(node, mut tiers)| {
            let slowest = tiers.pop().unwrap_or_default();
            let faster = tiers.iter().sum();
            let first = Usage { faster, slowest, at: now, rate: 0.0, is_fast: false, started: None };
            (node, self.0.get(&node).map_or(first, |usage| usage.next(faster, slowest, now)))
        });
        self.0 = next.collect();
        self.0.iter().filter(|(_, usage)| usage.is_burst()).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::test_fleet::NOW;

    /// The first and the last second of a burst in ten minutes, for a write rate in MiB/s.
    fn burst(rate_at: impl Fn(u64) -> u64) -> Option<(u64, u64)> {
        let (mut bursts, mut bytes, mut seconds) = (WriteBursts::default(), 1 << 40, Vec::new());
        for second in 0..600 {
            bytes += rate_at(second) << 20;
            if !bursts.observe([(NodeId(1), vec![0, bytes])], NOW + Duration::from_secs(second)).is_empty() {
                seconds.push(second);
            }
        }
        seconds.first().copied().zip(seconds.last().copied())
    }

    #[test]
    fn a_burst_ends_soon_after_its_writes() {
        assert_eq!(burst(|second| if second <= 40 { 20 } else { 0 }), Some((2, 46)));
        assert_eq!(burst(|_| 5), None);
    }

    #[test]
    fn evictions_are_no_burst() {
        let mut bursts = WriteBursts::default();
        for second in 0..60 {
            let written = second * (16 << 20);
            let faster = written % (30 << 20);
            let used = [(NodeId(1), vec![faster, written - faster])];
            assert!(bursts.observe(used, NOW + Duration::from_secs(second)).is_empty(), "after {second} s");
        }
    }

    #[test]
    fn a_steady_or_fluctuating_load_is_a_burst_only_at_first() {
        assert_eq!(burst(|_| 20), Some((2, 121)));
        assert_eq!(burst(|second| if second % 100 < 80 { 20 } else { 0 }), Some((2, 121)));
    }
}
