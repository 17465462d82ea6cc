//! The reads of each tier and of the row cache within one recent window, from counters that run since each node started. Pure.
//!
//! The window is the last minute in which there were reads, and is the same for all nodes and tiers of a cluster.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use thermocline_proto::v1;
use tokio::time::Instant;

/// The window advances in steps of this length ...
const STEP: Duration = Duration::from_secs(10);
/// ... and spans this many.
const STEPS: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    RowCache,
    Tier { rank: u32 },
}

/// Reads since a node's start.
type Counters = Vec<(Source, u64)>;

/// The read counters of a cluster's nodes at the start of each step.
#[derive(Debug, Default)]
pub(crate) struct ReadWindow {
    nodes: BTreeMap<String, NodeReads>,
    stepped: Option<Instant>,
}

#[derive(Debug, Default)]
struct NodeReads {
    uptime_ms: u64,
    latest: Counters,
    /// Oldest first. The window of a node that has fewer than [`STEPS`] begins at its start.
    steps: VecDeque<Counters>,
}

impl ReadWindow {
    /// Replaces each tier's reads and the row cache's hits by those within the window. Nodes that do not `exist` are forgotten.
    pub(crate) fn narrow(
        &mut self,
        statuses: &mut BTreeMap<String, v1::NodeStatus>,
        exists: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        self.nodes.retain(|name, _| exists(name));
        let has_reads = statuses.iter().any(|(name, status)| {
            self.nodes
                .get(name)
                .is_some_and(|node| counters_of(status).any(|(source, reads)| reads > counter(&node.latest, source)))
        });
        // An idle cluster keeps its last window.
        if has_reads && self.stepped.is_none_or(|at| now.saturating_duration_since(at) >= STEP) {
            self.stepped = Some(now);
            self.nodes.values_mut().for_each(NodeReads::step);
        }
        for (name, status) in statuses.iter_mut().filter(|(name, _)| exists(name)) {
            self.nodes.entry(name.clone()).or_default().narrow(status);
        }
    }
}

impl NodeReads {
    fn step(&mut self) {
        if self.steps.len() == STEPS {
            self.steps.pop_front();
        }
        self.steps.push_back(self.latest.clone());
    }

    fn narrow(&mut self, status: &mut v1::NodeStatus) {
        let has_restarted = status.uptime_ms < self.uptime_ms
            || counters_of(status).any(|(source, reads)| reads < counter(&self.latest, source));
        if has_restarted {
            self.steps.iter_mut().for_each(Vec::clear);
        }
        self.uptime_ms = status.uptime_ms;
        self.latest = counters_of(status).collect();
        if let Some(start) = self.steps.front().filter(|_| self.steps.len() == STEPS) {
            for tier in &mut status.tiers {
                tier.reads = tier.reads.saturating_sub(counter(start, Source::Tier { rank: tier.rank }));
            }
            if let Some(cache) = &mut status.row_cache {
                cache.hits = cache.hits.saturating_sub(counter(start, Source::RowCache));
            }
        }
    }
}

fn counter(counters: &Counters, source: Source) -> u64 {
    counters.iter().find(|(of, _)| *of == source).map_or(0, |(_, reads)| *reads)
}

fn counters_of(status: &v1::NodeStatus) -> impl Iterator<Item = (Source, u64)> {
    let tiers = status.tiers.iter().map(|tier| (Source::Tier { rank: tier.rank }, tier.reads));
    tiers.chain(status.row_cache.map(|cache| (Source::RowCache, cache.hits)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reads of the hot and the cold tier within the window, `step` steps after `start`.
    fn report(window: &mut ReadWindow, start: Instant, step: u32, [hot, cold]: [u64; 2]) -> Vec<u64> {
        let tier = |rank, reads| v1::TierStatus { rank, reads, ..v1::TierStatus::default() };
        let status = v1::NodeStatus { tiers: vec![tier(0, hot), tier(20, cold)], ..v1::NodeStatus::default() };
        let mut statuses = BTreeMap::from([("main-0".to_owned(), status)]);
        window.narrow(&mut statuses, |_| true, start + STEP * step);
        statuses["main-0"].tiers.iter().map(|tier| tier.reads).collect()
    }

    #[test]
    fn reads_from_memory_advance_the_window() {
        let (mut window, start) = (ReadWindow::default(), Instant::now());
        let mut statuses = BTreeMap::new();
        for step in 0..=8_u32 {
            let tiers = vec![v1::TierStatus { reads: 9000, ..v1::TierStatus::default() }];
            let row_cache = Some(v1::CacheStatus { hits: u64::from(step) * 10, ..v1::CacheStatus::default() });
            statuses.insert("main-0".to_owned(), v1::NodeStatus { tiers, row_cache, ..v1::NodeStatus::default() });
            window.narrow(&mut statuses, |_| true, start + STEP * step);
        }
        let last = &statuses["main-0"];
        assert_eq!((last.row_cache.unwrap_or_default().hits, last.tiers[0].reads), (60, 0));
    }

    #[test]
    fn old_reads_leave_the_window_and_an_idle_cluster_keeps_the_last_one() {
        let (mut window, start) = (ReadWindow::default(), Instant::now());
        assert_eq!(report(&mut window, start, 0, [0, 9000]), [0, 9000]);
        let reads: Vec<_> =
            (1..=8).map(|step| report(&mut window, start, step, [u64::from(step) * 10, 9000])).collect();
        assert_eq!((&reads[0], &reads[7]), (&vec![10, 9000], &vec![60, 0]));
        for step in 9..30 {
            assert_eq!(report(&mut window, start, step, [80, 9000]), [60, 0]);
        }
        assert_eq!(report(&mut window, start, 30, [3, 4]), [3, 4], "the node has restarted");
    }
}
