//! The last report of each node, also of those that have fallen silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use thermocline_proto::v1;
use tokio::time::Instant;

use crate::rebalance::{self, Heard, Known, LoadAverage};

/// A silent node that has no members is forgotten after so long.
const FORGOTTEN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Reports {
    /// By a node's number: its name, what it said last, and when.
    heard: BTreeMap<u64, (String, Arc<v1::NodeStatus>, Instant)>,
    averages: BTreeMap<u64, LoadAverage>,
    /// From when to when nodes were last silent.
    away: BTreeMap<u64, (Instant, Instant)>,
}

impl Reports {
    pub(super) fn hear(&mut self, heard: impl IntoIterator<Item = (String, (Arc<v1::NodeStatus>, Instant))>) {
        for (name, (status, at)) in heard {
            self.average(&status, at);
            if let Some((_, _, before)) = self.heard.get(&status.node_id)
                && rebalance::was_away(at.saturating_duration_since(*before))
            {
                self.away.insert(status.node_id, (*before, at));
            }
            self.heard.insert(status.node_id, (name, status, at));
        }
        self.forget_fenced_replicas();
        let now = Instant::now();
        // From now on they are waited for.
        for stranger in rebalance::strangers(&self.known()) {
            let status = v1::NodeStatus { node_id: stranger, ..v1::NodeStatus::default() };
            self.heard.insert(stranger, (format!("node {stranger}"), Arc::new(status), now));
        }
        let involved = rebalance::involved(self.heard.values().map(|(_, status, _)| &**status));
        self.heard.retain(|node, (_, _, at)| involved.contains(node) || at.elapsed() < FORGOTTEN);
        self.averages.retain(|node, _| self.heard.contains_key(node));
        self.away.retain(|node, _| self.heard.contains_key(node));
    }

    /// A fenced leader's last report would outrank a recreated meta shard, whose terms start again.
    fn forget_fenced_replicas(&mut self) {
        let fenced = self.heard.values().flat_map(|(_, status, _)| &status.fenced_nodes);
        let fenced: BTreeSet<u64> = fenced.map(|fenced| fenced.node).collect();
        for (_, (_, status, _)) in self.heard.iter_mut().filter(|(node, _)| fenced.contains(*node)) {
            Arc::make_mut(status).shards.clear();
        }
    }

    fn average(&mut self, status: &v1::NodeStatus, at: Instant) {
        let Some(load) = status.load.as_ref() else { return };
        let before = self.heard.get(&status.node_id).map(|(_, _, before)| *before);
        let average = match (self.averages.get(&status.node_id), before) {
            (Some(average), Some(before)) => average.and(load, at.saturating_duration_since(before)),
            _ => LoadAverage::beginning(load),
        };
        self.averages.insert(status.node_id, average);
    }

    /// Whether a node was emptied.
    pub(super) fn is_empty(&self, node: &str, lost_after: Duration) -> bool {
        rebalance::is_empty(&self.known(), node, lost_after)
    }

    /// Whether a shard may have a member on a node.
    pub(super) fn is_counted_on(&self, node: &str) -> bool {
        rebalance::is_counted_on(&self.known(), node)
    }

    /// Whether every node that is silent has been so for this long, to the other nodes too. Not by name: one that was gone before the
    /// fleet began is known by its number alone.
    pub(super) fn are_the_silent_lost(&self, after: Duration) -> bool {
        let known = self.known();
        known.iter().all(|(node, heard)| heard.is_fresh() || rebalance::is_lost(&known, *node, after))
    }

    /// The name and the last status of each node that was ever heard and still matters.
    pub(super) fn last_statuses(&self) -> impl Iterator<Item = (&str, &v1::NodeStatus)> {
        let heard = self.heard.values().filter(|(_, status, _)| !status.tiers.is_empty());
        heard.map(|(name, status, _)| (name.as_str(), &**status))
    }

    pub(super) fn known(&self) -> Known {
        let known = self.heard.iter().map(|(node, (name, status, at))| {
            let away = self.away.get(node).map(|(gone, back)| (gone.elapsed(), back.elapsed()));
            let mut status = (**status).clone();
            if let Some((load, average)) = status.load.as_mut().zip(self.averages.get(node)) {
                average.tell(load);
            }
            (*node, Heard { name: name.clone(), status, ago: at.elapsed(), away, is_gone: false })
        });
        known.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_hangs_on_an_open_stream_is_silent_since_it_last_spoke() {
        let (mut reports, spoke) = (Reports::default(), Instant::now());
        tokio::time::sleep(Duration::from_secs(12)).await;
        let status = v1::NodeStatus { node_id: 1, ..v1::NodeStatus::default() };
        reports.hear([("main-0".to_owned(), (Arc::new(status), spoke))]);
        assert_eq!(reports.known()[&1].ago, Duration::from_secs(12));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_lost_when_the_policy_says_so_and_no_other_node_hears_it() {
        let (mut reports, seconds) = (Reports::default(), Duration::from_secs);
        let says = |node_id, round_trips| {
            let status = v1::NodeStatus { node_id, round_trips, ..v1::NodeStatus::default() };
            [(format!("main-{node_id}"), (Arc::new(status), Instant::now()))]
        };
        reports.hear(says(1, Vec::new()));
        tokio::time::sleep(seconds(40)).await;
        assert_eq!([30, 3600].map(|after| reports.are_the_silent_lost(seconds(after))), [true, false]);
        reports.hear(says(2, vec![v1::RoundTrip { node: 1, ..v1::RoundTrip::default() }]));
        assert!(!reports.are_the_silent_lost(seconds(30)));
    }
}
