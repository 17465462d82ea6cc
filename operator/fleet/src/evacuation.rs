//! Moves nodes off hosts that are being drained, and blocks their eviction until then. Pure.
//!
//! An eviction follows a cordon faster than any controller can react, so a pinned node is never evictable. The host's drain ends when
//! the controller stops the emptied node.

use std::collections::BTreeMap;

use thermocline_proto::v1;

use crate::desired::Desired;
use crate::home::{HostState, Protection};
use crate::reconcile::serves;
use crate::roster::Roster;

/// The nodes of a pool that leave because of their hosts. Running nodes take turns, so that one spare host is enough. A stranded one
/// does not wait, because it may be the replacement that the current turn needs.
pub(crate) fn leaving(roster: &mut Roster, state: impl Fn(u32) -> HostState) -> Vec<u32> {
    let states: Vec<(u32, HostState)> = roster.numbers().map(|number| (number, state(number))).collect();
    let having = |wanted: HostState| -> Vec<u32> {
        states.iter().filter(|(_, state)| *state == wanted).map(|(number, _)| *number).collect()
    };
    let waiting = having(HostState::AwaitsEvacuation);
    roster.evacuating = roster.evacuating.filter(|node| waiting.contains(node)).or_else(|| waiting.first().copied());
    having(HostState::Stranded).into_iter().chain(roster.evacuating).collect()
}

/// Takes the place of a [`Protection`] in a cluster with pinned nodes: a count cannot say which node may go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EvictionBan {
    /// The nodes that must not be evicted. Never empty.
    pub(crate) nodes: Vec<String>,
    /// The node that gets the one eviction which the shards can tolerate.
    exempt: Option<String>,
}

impl EvictionBan {
    /// `None` if `protection` is enough. An exemption of the `previous` ban stays with its node, which may just have been evicted.
    pub(crate) fn new(
        mut states: BTreeMap<String, HostState>,
        protection: &Protection,
        is_restarting: bool,
        previous: Option<&Self>,
    ) -> Option<Self> {
        states.retain(|node, _| !protection.uncounted.contains(node));
        if states.values().all(|state| matches!(state, HostState::Evictable | HostState::AwaitsEviction)) {
            return None;
        }
        let one_may_go = protection.staying < states.len() && !is_restarting;
        let mut candidates = previous.and_then(|ban| ban.exempt.as_ref()).into_iter().chain(states.keys());
        let exempt =
            candidates.find(|node| one_may_go && states.get(*node) == Some(&HostState::AwaitsEviction)).cloned();
        let nodes = states.keys().filter(|node| Some(*node) != exempt.as_ref()).cloned().collect();
        Some(Self { nodes, exempt })
    }
}

/// Leaves the only node that is down out of a ban if it awaits its eviction: the reboot takes nothing away, and may heal it.
pub(crate) fn omit_failed_node(states: &mut BTreeMap<String, HostState>, is_up: impl Fn(&str) -> bool) {
    if states.keys().filter(|node| !is_up(node)).count() == 1 {
        states.retain(|node, state| is_up(node) || *state != HostState::AwaitsEviction);
    }
}

/// Describes an evacuation that has nowhere to go. `no_target` is the planner's refusal, if it finds no node with room.
pub(crate) fn blockage(
    desired: &Desired,
    statuses: &BTreeMap<String, v1::NodeStatus>,
    state: impl Fn(&str) -> HostState,
    cannot_start: impl Fn(&str) -> bool,
    no_target: Option<&String>,
) -> Option<String> {
    let active = || desired.nodes.iter().filter(|(_, node)| node.run.layer().is_active());
    let (name, node) = active().find(|(name, node)| node.leaves && state(name) == HostState::AwaitsEvacuation)?;
    if desired.paused {
        return Some(format!("{name} blocks the drain of its host until the cluster's spec.pause is unset"));
    }
    let staying = active().filter(|(_, node)| !node.leaves).map(|(name, _)| name.as_str());
    let (up, down): (Vec<&str>, Vec<&str>) = staying.partition(|name| serves(statuses.get(*name)));
    // A replacement that is starting brings room.
    if !down.into_iter().all(cannot_start) {
        return None;
    }
    let why = if up.len() < node.replication.voters() { "too few other nodes can start" } else { no_target?.as_str() };
    Some(format!(
        "{name} blocks the drain of its host, because no other host has room for its replicas ({why}): add a host, or uncordon this one"
    ))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use thermocline_crds::v1alpha1::ValidatedPool;

    use super::*;
    use crate::home::HostState::{AwaitsEvacuation, AwaitsEviction, Evictable, Pinned, Stranded};
    use crate::home::{Place, Placement};
    use crate::local::OneMachine;
    use crate::revision::Memory;
    use crate::roster::place_of;

    const MANIFESTS: &str = "
{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot}, spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}
---
{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main}, spec: {cluster: demo, tiers: [{name: hot}]}}
";

    /// The states of the first nodes. The others are pinned.
    struct Hosts<'a>(&'a [HostState]);

    impl Placement for Hosts<'_> {
        fn place(&self, node: &str, number: u32, pool: &ValidatedPool) -> Place {
            OneMachine { first_address: Ipv4Addr::LOCALHOST, nodes_folder: "/nodes".into() }.place(node, number, pool)
        }

        fn host_state(&self, node: &str) -> HostState {
            self.0.get(place_of(node).unwrap().1 as usize).copied().unwrap_or(Pinned)
        }
    }

    fn three_nodes() -> Memory {
        Memory { rosters: [("main".to_owned(), Roster::of([0, 1, 2]))].into(), ..Memory::default() }
    }

    fn desired(states: &[HostState], memory: &mut Memory) -> Desired {
        let objects = thermocline_crds::validate::manifest(MANIFESTS).unwrap();
        let objects: Vec<_> = objects.into_iter().map(|located| located.object).collect();
        crate::desired::desired(&objects, &Hosts(states), memory)
    }

    fn leavers(desired: &Desired) -> Vec<&str> {
        desired.nodes.iter().filter(|(_, node)| node.leaves).map(|(name, _)| name.as_str()).collect()
    }

    fn ban(
        states: &[HostState],
        staying: usize,
        is_restarting: bool,
        previous: Option<&EvictionBan>,
    ) -> Option<EvictionBan> {
        let states = ["a", "b", "c", "unneeded"].map(str::to_owned).into_iter().zip(states.iter().copied());
        let protection = Protection { staying, uncounted: vec!["unneeded".to_owned()] };
        EvictionBan::new(states.collect(), &protection, is_restarting, previous)
    }

    #[test]
    fn nodes_leave_in_turn_and_an_uncordon_cancels_that() {
        let mut memory = three_nodes();
        let first = desired(&[AwaitsEviction, AwaitsEvacuation], &mut memory);
        assert_eq!((first.nodes.len(), leavers(&first)), (4, vec!["main-1"]));
        let mut both = desired(&[AwaitsEvacuation; 2], &mut memory);
        assert_eq!(leavers(&both), ["main-1"]);
        both.release(&mut memory.rosters, |_| true, |node| node != "main-3");
        assert_eq!(leavers(&desired(&[AwaitsEvacuation; 2], &mut memory)), ["main-0"]);
        assert_eq!(leavers(&desired(&[], &mut memory)), ["main-4"]);
    }

    #[test]
    fn a_stranded_node_does_not_wait_for_its_turn() {
        let desired = desired(&[AwaitsEvacuation, Stranded], &mut three_nodes());
        assert_eq!((desired.nodes.len(), leavers(&desired)), (5, vec!["main-0", "main-1"]));
    }

    #[test]
    fn pinned_nodes_are_not_evictable_even_before_a_cordon() {
        assert_eq!(ban(&[Pinned; 4], 2, false, None).unwrap().nodes, ["a", "b", "c"]);
        assert_eq!(ban(&[AwaitsEvacuation; 3], 2, false, None).unwrap().nodes, ["a", "b", "c"]);
        assert_eq!(ban(&[Evictable, AwaitsEviction, Evictable], 2, false, None), None);
    }

    #[test]
    fn one_host_reboots_at_a_time_and_only_while_the_shards_can_spare_it() {
        let first = ban(&[Evictable, AwaitsEviction, Pinned], 2, false, None);
        let both = [AwaitsEviction, AwaitsEviction, Pinned];
        assert_eq!(ban(&both, 2, false, first.as_ref()).unwrap().nodes, ["a", "c"]);
        assert_eq!(ban(&both, 3, false, first.as_ref()).unwrap().nodes, ["a", "b", "c"]);
        assert_eq!(ban(&both, 2, true, first.as_ref()).unwrap().nodes, ["a", "b", "c"]);
    }

    #[test]
    fn a_failed_node_may_reboot_while_all_others_serve() {
        for (up, remaining) in [("ab", 2), ("b", 1), ("a", 2), ("", 2)] {
            let mut states = BTreeMap::from([("a".to_owned(), AwaitsEviction), ("b".to_owned(), AwaitsEvacuation)]);
            omit_failed_node(&mut states, |node| up.contains(node));
            assert_eq!(states.len(), remaining, "{up}");
        }
    }

    #[test]
    fn a_lack_of_room_is_reported_unless_the_replacement_is_starting() {
        let desired = desired(&[AwaitsEvacuation], &mut three_nodes());
        let full = "all are full".to_owned();
        let report = |serving: usize, cannot_start: bool, is_full: bool| {
            let status = v1::NodeStatus { health: v1::Health::Serving.into(), ..v1::NodeStatus::default() };
            let statuses = desired.nodes.keys().take(serving).map(|name| (name.clone(), status.clone())).collect();
            blockage(&desired, &statuses, |_| AwaitsEvacuation, |_| cannot_start, is_full.then_some(&full))
        };
        assert_eq!((report(3, false, true), report(4, false, false)), (None, None));
        assert!(report(3, true, false).unwrap().starts_with("main-0 blocks the drain"));
        assert!(report(4, false, true).unwrap().contains(&full));
    }
}
