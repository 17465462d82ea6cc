//! How often nodes ended by themselves within the last hour: a home counts that from the beginning, and does not say when it was.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::Moment;
use thermocline_planner::fleet::Node;

use crate::home::Observed;

const HOUR: Duration = Duration::from_hours(1);

/// The ends of nodes.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    /// By name: how many were counted, and when those of the last hour were.
    ends: BTreeMap<String, (u32, Vec<Moment>)>,
}

impl Failures {
    /// Takes in what the home has counted by now.
    pub fn observe(&mut self, observed: &BTreeMap<String, Observed>, now: Moment) {
        self.ends.retain(|node, _| observed.contains_key(node));
        for (node, seen) in observed {
            // What was counted before this was first looked at may be long ago.
            let (counted, moments) = self.ends.entry(node.clone()).or_insert_with(|| (seen.restarts, Vec::new()));
            moments.retain(|moment| now.since(*moment) < HOUR);
            moments.extend((*counted..seen.restarts).map(|_| now));
            *counted = seen.restarts;
        }
    }

    /// When a node failed in the last hour, oldest first.
    pub(super) fn times(&self, node: &str) -> &[Moment] {
        self.ends.get(node).map_or(&[], |(_, moments)| moments)
    }

    /// Says of each node how often it failed.
    pub fn tell(&self, nodes: &mut [Node]) {
        for node in nodes {
            node.signals.failures = self.times(&node.name).len() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::Presence;

    #[test]
    fn ends_of_the_last_hour_count_and_those_from_before_a_supervisor_began_do_not() {
        let mut failures = Failures::default();
        let mut counted = |restarts: u32, minute: u64| {
            let seen = Observed { presence: Presence::Stopping, restarts, listen: None, hindrance: None };
            failures.observe(&[("main-0".to_owned(), seen)].into(), Moment(minute * 60_000));
            failures.ends["main-0"].1.len()
        };
        let counts = [(7, 0), (7, 1), (9, 10), (10, 40), (10, 69), (10, 70), (10, 100), (0, 101), (1, 102)];
        assert_eq!(counts.map(|(restarts, minute)| counted(restarts, minute)), [0, 0, 2, 3, 3, 1, 0, 0, 1]);
    }
}
