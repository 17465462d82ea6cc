//! The health of all nodes: their scores, which are impaired, and the leaderships that they get back after a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::fleet::{Node, Role, Shard};
use thermocline_planner::{FleetParts, HealthScore, Moment, NodeId, ShardId};

use super::impairment::{Impairment, RESTART_WINDOW, Signals, Symptom};
use super::{Failures, Known};

/// Leaderships return within this time of a recovery, or not at all. It outlasts the score's penalty for a young process.
const RETURN_WITHIN: Duration = Duration::from_mins(15);
/// The time that a status report may take to arrive.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// A node's health, for its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HealthReport {
    pub score: u8,
    /// The largest penalty, in one word.
    pub reason: &'static str,
    /// A sentence for each penalty.
    pub details: Vec<String>,
}

/// Tracks the nodes' health from round to round.
#[derive(Debug, Default)]
pub(crate) struct NodeHealths {
    nodes: BTreeMap<NodeId, Tracked>,
    reports: BTreeMap<String, HealthReport>,
    concerns: Vec<String>,
}

#[derive(Debug, Default)]
struct Tracked {
    impairment: Impairment,
    /// Its last reported uptime, and the start that this implies.
    run: Option<(Duration, Moment)>,
    /// The times of its restarts. A container's restart count misses a Pod that was evicted or deleted.
    uptime_resets: Vec<Moment>,
    /// When the node last led each shard. A crashing node loses its leaderships before it counts as impaired.
    led: BTreeMap<ShardId, Moment>,
    /// The leaderships that its impairment has cost it.
    displaced: BTreeSet<ShardId>,
}

impl NodeHealths {
    pub(crate) fn observe(&mut self, parts: &FleetParts, known: &Known, failures: &Failures, now: Moment) {
        self.nodes.retain(|node, _| known.contains_key(&node.0));
        for (shard, leader) in parts.shards.iter().filter_map(|shard| Some((shard.id, shard.leader()?.node))) {
            self.nodes.entry(leader).or_default().led.insert(shard, now);
        }
        let shards: BTreeMap<ShardId, &Shard> = parts.shards.iter().map(|shard| (shard.id, shard)).collect();
        let signals: Vec<Signals> = parts
            .nodes
            .iter()
            .map(|node| self.nodes.entry(node.id).or_default().signals(node, known, failures, now))
            .collect();
        let latencies = sorted(signals.iter().filter_map(|own| own.disk_latency));
        let restarts = sorted(signals.iter().map(|own| own.restarts));
        let partners = partner_latencies(parts, &signals);
        self.reports.clear();
        self.concerns.clear();
        for (node, own) in parts.nodes.iter().zip(signals) {
            let others = own.disk_latency.and_then(|own| median_of_others(&latencies, own));
            let peers = Signals {
                disk_latency: others.max(partners.get(&node.id).copied()),
                restarts: median_of_others(&restarts, own.restarts).unwrap_or_default(),
                last_restart: None,
            };
            let tracked = self.nodes.entry(node.id).or_default();
            if node.is_silent() {
                tracked.impairment.observe_silence(now);
            }
            tracked.impairment.observe(own, peers, now);
            tracked.follow_leaderships(node.id, &shards, now);
            if tracked.impairment.unusable_for(now).is_some() {
                self.concerns.push(format!(
                    "{}: its disks are much slower than those of its peers; check them, or drain the node",
                    node.name
                ));
            }
            // A node that lost its disks shares its name with its replacement.
            if !node.is_silent() || !self.reports.contains_key(&node.name) {
                self.reports.insert(node.name.clone(), report(node, tracked.impairment.symptom()));
            }
        }
    }

    /// By node name.
    pub(crate) const fn reports(&self) -> &BTreeMap<String, HealthReport> {
        &self.reports
    }

    pub(crate) fn impaired(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().filter_map(|(node, tracked)| tracked.impairment.symptom().map(|_| *node)).collect()
    }

    /// The nodes that are too slow to keep their replicas, and for how long they have been.
    pub(crate) fn slow_nodes(&self, now: Moment) -> BTreeMap<NodeId, Duration> {
        self.nodes.iter().filter_map(|(node, tracked)| Some((*node, tracked.impairment.unusable_for(now)?))).collect()
    }

    /// A sentence on each of those nodes, for the condition `Degraded`.
    pub(crate) fn concerns(&self) -> &[String] {
        &self.concerns
    }

    pub(crate) fn recoveries(&self) -> BTreeMap<NodeId, Moment> {
        self.nodes.iter().filter_map(|(node, tracked)| Some((*node, tracked.impairment.recovered()?))).collect()
    }

    pub(crate) fn returning_leaders(&self) -> BTreeMap<ShardId, NodeId> {
        let recovered = self.nodes.iter().filter(|(_, tracked)| tracked.impairment.symptom().is_none());
        recovered.flat_map(|(node, tracked)| tracked.displaced.iter().map(|shard| (*shard, *node))).collect()
    }
}

impl Tracked {
    fn signals(&mut self, node: &Node, known: &Known, failures: &Failures, now: Moment) -> Signals {
        let micros = known.get(&node.id.0).filter(|_| !node.is_silent()).map(|heard| heard.status.disk_latency_micros);
        if let Some(heard) = known.get(&node.id.0).filter(|_| !node.is_silent()) {
            let uptime = node.signals.uptime;
            let started = now - heard.ago - uptime;
            // A late report also implies a later start, but none after the previous report.
            let is_new_run =
                |(before, start): (Duration, Moment)| uptime < before || started > start + before.max(REPORT_DELAY);
            if self.run.replace((uptime, started)).is_some_and(is_new_run) {
                self.uptime_resets.push(now);
            }
        }
        let is_recent = |restart: &Moment| now.since(*restart) < RESTART_WINDOW;
        self.uptime_resets.retain(is_recent);
        let exits = failures.times(&node.name);
        Signals {
            disk_latency: micros.filter(|micros| *micros > 0).map(Duration::from_micros),
            restarts: exits.iter().copied().filter(is_recent).count().max(self.uptime_resets.len()),
            last_restart: exits.last().max(self.uptime_resets.last()).copied(),
        }
    }

    fn follow_leaderships(&mut self, node: NodeId, shards: &BTreeMap<ShardId, &Shard>, now: Moment) {
        let was_moved = |shard: &ShardId, led| shards.get(shard).is_some_and(|shard| shard.times.last_move > Some(led));
        self.led.retain(|shard, led| now.since(*led) < RESTART_WINDOW && !was_moved(shard, *led));
        if self.impairment.symptom().is_some() {
            self.displaced.extend(self.led.keys());
            return;
        }
        let is_due = now.left_of(RETURN_WITHIN, self.impairment.recovered()).is_some();
        let follows = |shard: &&Shard| shard.members(Role::Data).any(|replica| replica.node == node && !replica.leader);
        self.displaced.retain(|shard| is_due && shards.get(shard).is_some_and(follows));
    }
}

/// For each node, the median disk latency of its shards' other data replicas. A load that queues its disks queues theirs too.
fn partner_latencies(parts: &FleetParts, signals: &[Signals]) -> BTreeMap<NodeId, Duration> {
    let measured: BTreeMap<NodeId, Duration> =
        parts.nodes.iter().zip(signals).filter_map(|(node, own)| Some((node.id, own.disk_latency?))).collect();
    let mut partners: BTreeMap<NodeId, Vec<Duration>> = BTreeMap::new();
    for shard in &parts.shards {
        for replica in shard.members(Role::Data) {
            let others = shard.members(Role::Data).filter(|other| other.node != replica.node);
            partners.entry(replica.node).or_default().extend(others.filter_map(|other| measured.get(&other.node)));
        }
    }
    let median = |mut latencies: Vec<Duration>| {
        latencies.sort_unstable();
        latencies.get(latencies.len() / 2).copied()
    };
    partners.into_iter().filter_map(|(node, latencies)| Some((node, median(latencies)?))).collect()
}

fn sorted<T: Ord>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    values
}

/// The upper median of `sorted` without one occurrence of `own`.
fn median_of_others<T: Ord + Copy>(sorted: &[T], own: T) -> Option<T> {
    let middle = sorted.len().checked_sub(1)? / 2;
    sorted.get(middle + usize::from(own <= sorted[middle])).copied()
}

fn report(node: &Node, symptom: Option<Symptom>) -> HealthReport {
    let score = HealthScore::of(node);
    let mut details: Vec<String> = score.parts.iter().map(|part| part.why.clone()).collect();
    let (reason, detail) = match symptom {
        None => return HealthReport { score: score.points, reason: score.reason(), details },
        Some(Symptom::SlowDisk { latency, peers }) => {
            ("SlowDisk", format!("its disk probes took {latency:.0?}, and those of its peers {peers:.0?}"))
        }
        Some(Symptom::Restarting { restarts }) => {
            ("Restarting", format!("it restarted {restarts} times in 10 minutes"))
        }
    };
    details.insert(0, detail);
    HealthReport { score: score.points_if_impaired(), reason, details }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::test_fleet::{NOW, desired, heard, named, shard};
    use crate::rebalance::{Moves, fleet_parts};

    fn observe<const N: usize>(healths: &mut NodeHealths, second: u64, leader: u64, probe_millis: [u64; N]) {
        let members = [(11, 1, false), (12, 2, false), (13, 3, true)];
        let nodes = (1..).zip(probe_millis).map(|(node, millis)| {
            let mut heard = heard(node, 0, vec![shard(1, 10 + node, node == leader, &members)]);
            heard.status.disk_latency_micros = millis * 1000;
            heard
        });
        let (known, now) = (named(nodes.collect()), NOW + Duration::from_secs(second));
        healths.observe(&fleet_parts(&desired(3), &known, &Moves::default(), now), &known, &Failures::default(), now);
    }

    #[test]
    fn a_slow_leader_is_reported_and_gets_its_shard_back_once() {
        let mut healths = NodeHealths::default();
        for (second, leader) in [(0, 1), (20, 1), (1000, 2)] {
            observe(&mut healths, second, leader, [450, 2, 1]);
        }
        let reports: Vec<_> = healths.reports().values().map(|report| (report.score, report.reason)).collect();
        assert_eq!(reports, [(40, "SlowDisk"), (100, "Healthy"), (100, "Healthy")]);
        assert_eq!((healths.impaired(), healths.returning_leaders()), ([NodeId(1)].into(), [].into()));

        observe(&mut healths, 1030, 2, [2, 2, 1]);
        assert_eq!((healths.impaired(), healths.returning_leaders()), ([].into(), [(ShardId(1), NodeId(1))].into()));
        observe(&mut healths, 1031, 1, [2, 2, 1]);
        observe(&mut healths, 1032, 2, [2, 2, 1]);
        assert!(healths.returning_leaders().is_empty());
    }

    #[test]
    fn a_load_that_slows_both_copies_of_a_shard_impairs_neither_node() {
        let mut healths = NodeHealths::default();
        for second in [0, 60] {
            observe(&mut healths, second, 1, [450, 300, 1, 1, 1]);
        }
        assert!(healths.impaired().is_empty());
    }

    #[test]
    fn a_node_is_not_its_own_peer() {
        assert_eq!([1, 2, 9].map(|own| median_of_others(&[1, 2, 9], own)), [Some(9), Some(9), Some(2)]);
        assert_eq!([median_of_others(&[1, 9], 9), median_of_others(&[9], 9)], [Some(1), None]);
    }
}
