//! Which nodes a pool has, by their numbers. Pure.
//!
//! A node that was emptied, or whose disks are gone, is struck off, and its number is never given again: what takes its place is
//! another node. The roster outlives its pool: one that is created anew takes up the nodes whose disks hold its data.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thermocline_crds::v1alpha1::Layer;

use crate::autoscaling::Growth;

/// The nodes of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The number that is given next.
    next: u32,
    nodes: BTreeSet<u32>,
    /// Those that a person wants to go.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    offline: BTreeSet<u32>,
    /// The one that has begun to go because it held records in a tier that was taken away, with that tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    displaced: Option<(u32, String)>,
    /// The one whose turn it is to leave a host that is being drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) evacuating: Option<u32>,
    /// The layer of the nodes. `None` until the pool has been reconciled with this roster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) layer: Option<Layer>,
    /// Set while this Authority pool may hold the only copy of some values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) link: Option<Link>,
    /// The admin port of this Authority pool. It is part of the cell's membership, so it never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) admin_port: Option<u16>,
    /// Set once the pool has had `spec.autoscaling`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) growth: Option<Growth>,
}

/// The state of the link between the Active layer and its archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Link {
    /// Values may be dropped from the Active layer.
    Archiving,
    /// A user has asked for all values to be copied back.
    Recalling,
}

impl Roster {
    /// Of nodes that are there.
    #[must_use]
    pub fn of(nodes: impl IntoIterator<Item = u32>) -> Self {
        let nodes: BTreeSet<u32> = nodes.into_iter().collect();
        Self { next: nodes.last().map_or(0, |last| last + 1), nodes, ..Self::default() }
    }

    /// The numbers of the nodes.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().copied()
    }

    /// Notes whether a person wants a node to go. That holds until something else is said: a node's object may be deleted meanwhile.
    pub fn hear(&mut self, node: u32, is_offline: bool) {
        match is_offline && self.nodes.contains(&node) {
            true => self.offline.insert(node),
            false => self.offline.remove(&node),
        };
    }

    /// Whether a person wants a node to go.
    #[must_use]
    pub fn is_offline(&self, node: u32) -> bool {
        self.offline.contains(&node)
    }

    /// The node that goes for the loss of a tier, and that tier: the one that has begun to, unless its tier is declared again, else
    /// `next`. A node empties that tier by going, and must not be taken for one that can stay then.
    pub fn displace(
        &mut self,
        next: Option<(u32, String)>,
        is_declared: impl Fn(&str) -> bool,
    ) -> Option<(u32, String)> {
        self.displaced = self.displaced.take().filter(|(_, tier)| !is_declared(tier)).or(next);
        self.displaced.clone()
    }

    /// Gives the pool as many nodes as it is to have beside those that are not wanted any more. All of its nodes, each with
    /// whether it is to go: it is not wanted, or it is one of the last and there are too many.
    pub fn fill(&mut self, wanted: usize, is_unwanted: impl Fn(u32) -> bool) -> Vec<(u32, bool)> {
        let stay = self.nodes.iter().filter(|node| !is_unwanted(**node)).count();
        for _ in stay..wanted {
            self.nodes.insert(self.next);
            self.next += 1;
        }
        let mut places = wanted;
        let goes = |node: &u32| {
            let stays = !is_unwanted(*node) && places > 0;
            places -= usize::from(stays);
            (*node, !stays)
        };
        self.nodes.iter().map(goes).collect()
    }
}

/// The name of a pool's node.
#[must_use]
pub fn node_name(pool: &str, number: u32) -> String {
    format!("{pool}-{number}")
}

/// The pool that a node is of, and its number there, by its name.
#[must_use]
pub fn place_of(node: &str) -> Option<(&str, u32)> {
    let (pool, number) = node.rsplit_once('-')?;
    Some((pool, number.parse().ok()?))
}

/// The pool that a node is of, by its name.
#[must_use]
pub fn pool_of(node: &str) -> Option<&str> {
    place_of(node).map(|(pool, _)| pool)
}

/// The rosters of all pools, by name.
pub type Rosters = BTreeMap<String, Roster>;

/// Gives pools of which nothing is remembered the nodes that there are objects of.
pub fn recall<'a>(rosters: &mut Rosters, nodes: impl Iterator<Item = &'a str>) {
    let places: Vec<(&str, u32)> = nodes.filter_map(place_of).collect();
    for (pool, _) in &places {
        let numbers = places.iter().filter(|(of, _)| of == pool).map(|(_, number)| *number);
        rosters.entry((*pool).to_owned()).or_insert_with(|| Roster::of(numbers));
    }
}

/// The roster of a pool, whose next node has a number that none of any pool has had: a home may make an address of it.
pub fn of_pool<'a>(rosters: &'a mut Rosters, pool: &str) -> &'a mut Roster {
    let next = rosters.values().map(|roster| roster.next).max().unwrap_or_default();
    let roster = rosters.entry(pool.to_owned()).or_default();
    roster.next = next;
    roster
}

/// The nodes on all rosters.
pub fn listed(rosters: &Rosters) -> impl Iterator<Item = String> {
    rosters.iter().flat_map(|(pool, roster)| roster.numbers().map(|number| node_name(pool, number)))
}

/// Whether a node belongs to an Active pool, or to one whose layer is unknown.
pub(crate) fn is_active(rosters: &Rosters, node: &str) -> bool {
    pool_of(node).and_then(|pool| rosters.get(pool)?.layer).is_none_or(|layer| layer.is_active())
}

/// Whether a node was on its pool's roster and never will be again.
#[must_use]
pub fn is_struck_off(rosters: &Rosters, node: &str) -> bool {
    let roster = place_of(node).and_then(|(pool, number)| Some((rosters.get(pool)?, number)));
    roster.is_some_and(|(roster, number)| number < roster.next && !roster.nodes.contains(&number))
}

/// Strikes a node off its pool's roster; whether it was there.
pub fn strike_off(rosters: &mut Rosters, node: &str) -> bool {
    let roster = place_of(node).and_then(|(pool, number)| Some((rosters.get_mut(pool)?, number)));
    roster.is_some_and(|(roster, number)| {
        roster.offline.remove(&number);
        roster.displaced.take_if(|(node, _)| *node == number);
        roster.nodes.remove(&number)
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const fn all_wanted(_: u32) -> bool {
        false
    }

    #[test]
    fn what_takes_the_place_of_a_node_that_is_gone_has_a_name_that_none_had_before() {
        let mut rosters: Rosters = [("main".to_owned(), Roster::default())].into();
        let fill = |rosters: &mut Rosters| rosters.entry("main".to_owned()).or_default().fill(3, all_wanted);
        assert_eq!(fill(&mut rosters), [(0, false), (1, false), (2, false)]);
        assert!(strike_off(&mut rosters, "main-2") && listed(&rosters).eq(["main-0", "main-1"]));
        let struck_off = |node| is_struck_off(&rosters, node);
        assert!(struck_off("main-2") && !struck_off("main-1") && !struck_off("main-3") && !struck_off("other-0"));
        assert_eq!(fill(&mut rosters), [(0, false), (1, false), (3, false)]);
        assert!(!strike_off(&mut rosters, "main-2") && !strike_off(&mut rosters, "other-0"));
    }

    #[test]
    fn a_node_that_is_not_wanted_goes_once_there_is_another_one_and_stays_instead_of_it_where_it_is_wanted_again() {
        let mut roster = Roster::of([0, 1, 2]);
        assert_eq!(roster.fill(3, |node| node == 1), [(0, false), (1, true), (2, false), (3, false)]);
        assert_eq!(roster.fill(3, all_wanted), [(0, false), (1, false), (2, false), (3, true)]);
    }

    #[test]
    fn what_a_person_wants_of_a_node_holds_until_something_else_is_said_or_it_is_gone() {
        let mut rosters: Rosters = [("main".to_owned(), Roster::of([0, 1]))].into();
        let mut hear = |node, offline| {
            let roster = rosters.get_mut("main").unwrap();
            roster.hear(node, offline);
            [0, 1, 2].map(|node| roster.is_offline(node))
        };
        assert_eq!(hear(1, true), [false, true, false]);
        assert_eq!(hear(2, true), [false, true, false], "there is no such node");
        assert_eq!(hear(1, false), [false; 3]);
        hear(0, true);
        strike_off(&mut rosters, "main-0");
        assert_eq!(rosters["main"], Roster { next: 2, ..Roster::of([1]) });
    }

    #[test]
    fn of_a_pool_that_becomes_smaller_the_last_nodes_go_and_none_takes_the_place_of_one_that_is_not_wanted() {
        let mut roster = Roster::of([0, 1, 2, 3]);
        assert_eq!(roster.fill(2, all_wanted), [(0, false), (1, false), (2, true), (3, true)]);
        assert_eq!(roster.fill(3, |node| node == 0), [(0, true), (1, false), (2, false), (3, false)]);
    }
}
