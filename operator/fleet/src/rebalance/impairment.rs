//! Decides when one node is impaired, and when it has recovered.
//!
//! A node is compared with its peers, so a fault that all of them share impairs none. Each relapse prolongs the next recovery, so
//! a node that is slow only under a leader's load does not oscillate.

use std::time::Duration;

use thermocline_planner::Moment;

/// A slow node's disk probes take longer than this, and [`SLOW_FACTOR`] times as long as its peers'.
const SLOW_PROBE: Duration = Duration::from_millis(50);
const SLOW_FACTOR: u32 = 4;
/// A shorter slowdown may be a compaction.
const SLOW_FOR: Duration = Duration::from_secs(20);
/// A slow node whose probes take longer than this is too slow to keep its replicas, ...
const UNUSABLE_PROBE: Duration = Duration::from_millis(250);
/// ... unless it recovers within this time, in which it loses its leaderships.
const UNUSABLE_AFTER: Duration = Duration::from_mins(2);
/// A node keeps restarting if it had [`RESTARTS`] more than its peers within this time.
pub(super) const RESTART_WINDOW: Duration = Duration::from_mins(10);
const RESTARTS: usize = 3;
/// Restarts are a symptom until this long after the last one.
const RESTART_LINGERS: Duration = Duration::from_secs(90);
/// The time without symptoms after which a node has recovered, by its number of relapses.
const RECOVERY: [Duration; 4] =
    [Duration::from_secs(30), Duration::from_mins(2), Duration::from_mins(8), Duration::from_mins(30)];
/// An impairment is a relapse if it starts within this time of a recovery.
const RELAPSE_WITHIN: Duration = Duration::from_hours(1);

/// One node's measurements, or the median of its peers'.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Signals {
    pub disk_latency: Option<Duration>,
    /// Within [`RESTART_WINDOW`].
    pub restarts: usize,
    pub last_restart: Option<Moment>,
}

/// Why a node is impaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    SlowDisk { latency: Duration, peers: Duration },
    Restarting { restarts: usize },
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Impairment {
    slow_since: Option<Moment>,
    unusable_since: Option<Moment>,
    /// While the node is impaired: the last symptom, and when it was seen.
    symptom: Option<(Symptom, Moment)>,
    recovered: Option<Moment>,
    relapses: usize,
}

impl Impairment {
    pub fn observe(&mut self, own: Signals, peers: Signals, now: Moment) {
        let slow = self.slow_disk(own, peers);
        self.slow_since = slow.map(|_| self.slow_since.unwrap_or(now));
        let is_unusable = slow.is_some() && own.disk_latency > Some(UNUSABLE_PROBE);
        self.unusable_since = slow.and(self.unusable_since).or_else(|| is_unusable.then_some(now));
        let lasts = self.symptom.is_some() || now.left_of(SLOW_FOR, self.slow_since).is_none();
        let keeps_restarting =
            own.restarts >= peers.restarts + RESTARTS && now.left_of(RESTART_LINGERS, own.last_restart).is_some();
        let restarting = keeps_restarting.then_some(Symptom::Restarting { restarts: own.restarts });
        match (slow.filter(|_| lasts).or(restarting), self.symptom) {
            (Some(symptom), None) => {
                let is_relapse = now.left_of(RELAPSE_WITHIN, self.recovered.take()).is_some();
                self.relapses = if is_relapse { (self.relapses + 1).min(RECOVERY.len() - 1) } else { 0 };
                self.symptom = Some((symptom, now));
            }
            (Some(symptom), Some(_)) => self.symptom = Some((symptom, now)),
            (None, Some((_, seen))) if now.since(seen) >= RECOVERY[self.relapses] => {
                (self.symptom, self.recovered) = (None, Some(now));
            }
            (None, _) => {}
        }
    }

    /// An unreachable node does not recover.
    pub fn observe_silence(&mut self, now: Moment) {
        self.slow_since = None;
        self.symptom = self.symptom.map(|(symptom, _)| (symptom, now));
    }

    fn slow_disk(&self, own: Signals, peers: Signals) -> Option<Symptom> {
        let (latency, peers) = own.disk_latency.zip(peers.disk_latency)?;
        let hysteresis = if self.symptom.is_some() { 2 } else { 1 };
        let limit = SLOW_PROBE.max(peers.saturating_mul(SLOW_FACTOR)) / hysteresis;
        (latency > limit).then_some(Symptom::SlowDisk { latency, peers })
    }

    pub fn symptom(&self) -> Option<Symptom> {
        self.symptom.map(|(symptom, _)| symptom)
    }

    /// For how long the node has been too slow to keep its replicas. Zero while it still has time to recover.
    pub fn unusable_for(&self, now: Moment) -> Option<Duration> {
        self.symptom.and(self.unusable_since).map(|since| now.since(since).saturating_sub(UNUSABLE_AFTER))
    }

    /// When the last impairment ended; `None` during one.
    pub const fn recovered(&self) -> Option<Moment> {
        self.recovered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probes(millis: u64) -> Signals {
        Signals { disk_latency: Some(Duration::from_millis(millis)), ..Signals::default() }
    }

    /// The seconds of one hour at which a node becomes impaired or recovers. `own` gets the second and whether it is impaired.
    fn transitions(peers: Signals, own: impl Fn(u64, bool) -> Signals) -> Vec<u64> {
        let mut impairment = Impairment::default();
        let changes = |second: &u64| {
            let was = impairment.symptom().is_some();
            impairment.observe(own(*second, was), peers, Moment(second * 1000));
            impairment.symptom().is_some() != was
        };
        (0..3600).filter(changes).collect()
    }

    #[test]
    fn only_a_lasting_slowdown_that_the_peers_do_not_share_impairs() {
        let slow_until = |end| move |second, _| probes(if second <= end { 450 } else { 2 });
        assert_eq!(transitions(probes(2), slow_until(100)), [20, 130]);
        assert!(transitions(probes(2), slow_until(15)).is_empty());
        assert!(transitions(probes(400), slow_until(100)).is_empty());
        assert!(transitions(probes(1), |_, _| probes(30)).is_empty());
    }

    #[test]
    fn a_node_that_is_slow_only_while_it_leads_is_retried_ever_later() {
        let changes = transitions(probes(2), |_, impaired| probes(if impaired { 2 } else { 450 }));
        assert_eq!(changes, [20, 50, 71, 191, 212, 692, 713, 2513, 2534]);
    }

    #[test]
    fn only_a_very_slow_disk_costs_a_node_its_replicas() {
        let unusable_for = |millis, seconds: u64| {
            let mut impairment = Impairment::default();
            (0..=seconds).for_each(|second| impairment.observe(probes(millis), probes(2), Moment(second * 1000)));
            impairment.unusable_for(Moment(seconds * 1000)).map(|time| time.as_secs())
        };
        assert_eq!([10, 100, 150].map(|seconds| unusable_for(450, seconds)), [None, Some(0), Some(30)]);
        assert_eq!(unusable_for(100, 3600), None);
    }

    #[test]
    fn three_more_restarts_than_the_peers_impair_for_two_minutes() {
        let restarted = |restarts| Signals { restarts, last_restart: Some(Moment(0)), ..Signals::default() };
        assert_eq!(transitions(restarted(0), |_, _| restarted(3)), [0, 119]);
        assert!(transitions(restarted(1), |_, _| restarted(3)).is_empty());
    }
}
