//! The part of a round that tells others of the nodes: clients, whoever starts a node, and whoever clears machines.

use std::collections::BTreeMap;

use thermocline_planner::RefusalKind;
use thermocline_proto::v1;

use super::Controller;
use crate::copies;
use crate::desired::{Desired, fingerprint};
use crate::evacuation::{self, EvictionBan};
use crate::home::{Home, HostState, NodeRun, Observed, Presence, Protection};
use crate::reconcile::{Action, Plan, serves};

/// What this supervisor has told those who clear machines.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Told {
    Nothing,
    /// A write that failed may have been made all the same.
    Unknown,
    So(Protection, Option<EvictionBan>),
}

impl<H: Home> Controller<H> {
    /// Keeps the routing and what nodes are started with as declared, as far as they may have it now.
    pub(super) async fn publish(
        &mut self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        plan: &Plan,
    ) -> Result<(), H::Error> {
        // Nodes go on as they are, and clients must go on finding them.
        if desired.paused {
            return Ok(());
        }
        for (name, node) in desired.nodes.iter().filter(|(name, _)| !plan.held.contains_key(*name)) {
            let wanted = digest(&node.run);
            if self.prepared.get(name) != Some(&wanted) {
                self.home.prepare(&node.run).await?;
                self.prepared.insert(name.clone(), wanted);
            }
        }
        self.prepared.retain(|name, _| desired.nodes.contains_key(name));
        // Of nodes whose pool cannot be followed it is not known what to write; the routing stays.
        let runs: Vec<NodeRun> =
            desired.nodes.iter().map(|(name, node)| node.run_as_seen(observed.get(name))).collect();
        let digests: Vec<String> = runs.iter().map(digest).collect();
        if (digests != self.published || !self.home.is_published()) && desired.unfollowed.is_empty() {
            self.home.publish(&runs).await?;
            self.published = digests;
        }
        Ok(())
    }

    /// Keeps machines from being cleared while a shard lacks a copy; also while the cluster is paused.
    pub(super) async fn protect(
        &mut self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        plan: &Plan,
    ) -> Result<(), H::Error> {
        let statuses = self.watches.latest();
        let are_complete = copies::are_complete(desired, &statuses);
        // What another supervisor told stands until this one has heard the leaders.
        if are_complete.is_none() && self.protected == Told::Nothing && self.home.is_published() {
            return Ok(());
        }
        let told = copies::protection(desired.nodes.keys(), &statuses, are_complete == Some(true));
        let is_restarting = plan.actions.iter().any(|action| matches!(action, Action::Replace(_)))
            || observed
                .iter()
                .any(|(name, seen)| seen.presence == Presence::Stopping && desired.nodes.contains_key(name));
        let mut states: BTreeMap<_, _> =
            desired.nodes.keys().map(|name| (name.clone(), self.home.host_state(name))).collect();
        evacuation::omit_failed_node(&mut states, |node| serves(statuses.get(node)));
        let previous = if let Told::So(_, ban) = &self.protected { ban.as_ref() } else { None };
        let ban = EvictionBan::new(states, &told, is_restarting, previous);
        let is_current = matches!(&self.protected, Told::So(known, banned) if *known == told && *banned == ban);
        if !is_current || !self.home.is_published() {
            self.protected = Told::Unknown;
            match &ban {
                Some(ban) => self.home.forbid_eviction(&ban.nodes).await?,
                None => self.home.protect(&told).await?,
            }
            self.protected = Told::So(told, ban);
        }
        Ok(())
    }

    /// Whether a restart would let the drain of a node's host finish before its replicas have moved.
    pub(super) fn holds_up_host_drain(&self, node: &str) -> bool {
        self.home.host_state(node) == HostState::AwaitsEvacuation && serves(self.watches.latest().get(node))
    }

    /// Describes a drain of a host that cannot finish.
    pub(super) fn blocked_host_drain(
        &self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) -> Option<String> {
        let cannot_start = |node: &str| {
            self.unstarted.contains_key(node) || observed.get(node).is_some_and(|seen| seen.hindrance.is_some())
        };
        let no_target = self.migrations.refusals.get(&RefusalKind::NoTarget);
        evacuation::blockage(desired, statuses, |node| self.home.host_state(node), cannot_start, no_target)
    }
}

/// Of everything that a node is run with: kept in the place of a copy, which has kilobytes.
fn digest(run: &NodeRun) -> String {
    fingerprint(&format!("{run:?}"))
}
