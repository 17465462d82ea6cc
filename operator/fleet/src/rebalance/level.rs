//! Which pools had level disks of late. What is overwritten takes room until it is compacted, on each node at another time: under a
//! steady load disks drift apart and come together again, and a move for that would be for nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::{FleetState, Moment, NodeId, Policies, Policy, PoolName, imbalance};

/// Disks that were level for so long are so not by chance.
const PROVEN: Duration = Duration::from_secs(30);
/// An imbalance that lasts for so long is one.
const LASTING: Duration = Duration::from_secs(300);

/// What is remembered of the pools' disks.
#[derive(Debug, Default)]
pub struct LevelDisks(BTreeMap<PoolName, Level>);

#[derive(Debug, Default)]
struct Level {
    nodes: Vec<NodeId>,
    /// When the disks of these nodes were first and last seen level.
    seen: Option<(Moment, Moment)>,
}

impl LevelDisks {
    /// Takes in how the disks are now; the pools whose imbalance may pass by itself.
    pub fn wavering(&mut self, fleet: &FleetState, policies: &Policies, now: Moment) -> Vec<PoolName> {
        self.0.retain(|pool, _| fleet.pools().contains(pool));
        let wavers = |pool: &&PoolName| {
            let nodes = fleet.nodes().iter().filter(|node| node.pool == **pool).map(|node| node.id).collect();
            let level = self.0.entry((*pool).clone()).or_default();
            level.wavers(nodes, imbalance(fleet, pool).disk.percent, policies.of(pool), now)
        };
        fleet.pools().iter().filter(wavers).cloned().collect()
    }
}

impl Level {
    fn wavers(&mut self, nodes: Vec<NodeId>, percent: f64, policy: &Policy, now: Moment) -> bool {
        if nodes != self.nodes {
            *self = Self { nodes, seen: None };
        }
        let allowed = policy.triggers.imbalance_percent;
        if percent <= allowed {
            self.seen = Some((self.seen.map_or(now, |(first, _)| first), now));
            return false;
        }
        let is_slight = percent <= allowed * policy.hysteresis;
        self.seen =
            self.seen.filter(|(first, last)| is_slight && last.since(*first) >= PROVEN && now.since(*last) < LASTING);
        self.seen.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether disks waver after these looks, each a second, a number of nodes and an imbalance.
    fn wavers(looks: &[(u64, u64, f64)]) -> bool {
        let (mut level, mut wavers) = (Level::default(), false);
        for (second, nodes, percent) in looks {
            wavers =
                level.wavers((0..*nodes).map(NodeId).collect(), *percent, &Policy::default(), Moment(second * 1000));
        }
        wavers
    }

    #[test]
    fn disks_that_were_level_are_given_five_minutes_to_be_so_again() {
        assert!(wavers(&[(0, 3, 5.0), (60, 3, 5.0), (359, 3, 33.0)]));
        assert!(!wavers(&[(0, 3, 5.0), (60, 3, 5.0), (360, 3, 33.0)]));
        assert!(wavers(&[(0, 3, 5.0), (60, 3, 5.0), (200, 3, 33.0), (201, 3, 5.0), (400, 3, 33.0)]));
    }

    #[test]
    fn nothing_waits_where_disks_differ_much_a_node_has_come_or_they_were_level_in_passing() {
        assert!(!wavers(&[(0, 3, 5.0), (60, 3, 5.0), (61, 3, 41.0), (62, 3, 33.0)]));
        assert!(!wavers(&[(0, 3, 5.0), (60, 3, 5.0), (61, 4, 33.0)]));
        assert!(!wavers(&[(0, 3, 5.0), (5, 3, 5.0), (6, 3, 33.0)]));
    }
}
