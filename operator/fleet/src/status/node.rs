//! What is told of one node.

use std::collections::BTreeMap;

use thermocline_crds::condition::ConditionType;
use thermocline_crds::reasons::Reason;
use thermocline_crds::v1alpha1::{NodeHealthStatus, NodeState, NodeTierStatus, NodeUnfitness, StorageNode};
use thermocline_proto::v1;

use super::{Said, View, count, said};
use crate::home::{Presence, Reach};
use crate::rebalance::HealthReport;
use crate::reconcile::serves;

impl View<'_> {
    pub(super) fn node(&self, node: &mut StorageNode, reports: &BTreeMap<String, HealthReport>) {
        let name = node.metadata.name.clone().unwrap_or_default();
        let generation = node.metadata.generation;
        let (desired, observed, said_by_node) =
            (self.desired.nodes.get(&name), self.observed.get(&name), self.statuses.get(&name));
        let leaves = desired.is_some_and(|node| node.leaves);
        let status = node.status.get_or_insert_default();
        status.observed_generation = generation;
        let presence = observed.map(|seen| &seen.presence);
        status.state = match presence {
            None => NodeState::Pending,
            Some(Presence::Absent { .. } | Presence::Stopping) => NodeState::Stopped,
            Some(Presence::Running { .. }) if leaves && said_by_node.is_some_and(serves_whole) => NodeState::Draining,
            // One that only reads is not ready: it refuses writes.
            Some(Presence::Running { .. }) if said_by_node.is_some_and(serves_whole) => NodeState::Ready,
            Some(Presence::Running { .. }) if said_by_node.is_some() => NodeState::NotReady,
            // It was ready in this run: now it is silent.
            Some(Presence::Running { .. })
                if matches!(status.state, NodeState::Ready | NodeState::NotReady | NodeState::Draining) =>
            {
                NodeState::NotReady
            }
            Some(Presence::Running { .. }) => NodeState::Starting,
        };
        if let Some(desired) = desired {
            let Reach { kv, admin, http } = desired.run_as_seen(observed).reach();
            (status.kv_address, status.admin_address, status.http_address) = (Some(kv), Some(admin), Some(http));
        }
        status.health = scored(said_by_node.and_then(node_health), reports.get(&name));
        status.restarts = observed.map(|seen| i64::from(seen.restarts));
        if let Some(said_by_node) = said_by_node {
            status.version = Some(said_by_node.version.clone());
            status.replicas = Some(count(said_by_node.shards.len() as u64));
            status.policy_generation = Some(count(said_by_node.policy_generation));
            status.tiers_generation = Some(count(said_by_node.tiers_generation));
            status.tiers = said_by_node.tiers.iter().map(node_tier).collect();
        }
        let ready = self.node_ready(&name, presence, said_by_node);
        self.set(&mut status.conditions, ConditionType::Ready, ready, generation);
        let named = [(&name, desired)];
        let pending = named.iter().filter_map(|(name, node)| node.map(|node| (*name, node))).collect::<Vec<_>>();
        let progressing = match self.pending(&pending) {
            _ if leaves => {
                let why = desired.and_then(|node| node.misfit.as_ref()).map(|why| format!("{why}; "));
                said(true, Reason::Draining, format!("{}{}", why.unwrap_or_default(), given_away(said_by_node)))
            }
            Some(why) => said(true, Reason::Reconciling, why),
            None => said(false, Reason::AsDeclared, "no changes are pending"),
        };
        self.set(&mut status.conditions, ConditionType::Progressing, progressing, generation);
        let degraded = match self.trouble(&name) {
            Some((reason, trouble)) => said(true, reason, trouble),
            None => said(false, Reason::AsDeclared, "nothing needs attention"),
        };
        self.set(&mut status.conditions, ConditionType::Degraded, degraded, generation);
    }

    fn node_ready(&self, name: &str, presence: Option<&Presence>, told: Option<&v1::NodeStatus>) -> Said {
        let trouble = |unless_known: Reason| {
            let (reason, trouble) = self.trouble(name).unwrap_or((unless_known, String::new()));
            said(false, reason, trouble)
        };
        match (presence, told) {
            (Some(Presence::Running { .. }), Some(told)) if serves_whole(told) => {
                said(true, Reason::AsDeclared, "the node is serving")
            }
            (Some(Presence::Running { .. }), Some(told)) if serves(Some(told)) => trouble(Reason::NodesNotReady),
            (Some(Presence::Running { .. }), Some(told)) => {
                said(false, Reason::NodesNotReady, told.health_reason.as_str())
            }
            (Some(Presence::Running { .. }), None) => {
                said(false, Reason::Reconciling, "the node is not responding yet")
            }
            (Some(Presence::Stopping), _) => said(false, Reason::Stopped, "the node is shutting down"),
            (_, _) if self.unstarted.contains_key(name) => trouble(Reason::CannotStart),
            (Some(Presence::Absent { ended: Some(ended) }), _) if ended.asked => {
                said(false, Reason::Stopped, "the node was stopped")
            }
            (Some(Presence::Absent { ended: Some(ended) }), _) => {
                let reason = if ended.refused { Reason::Refused } else { Reason::CrashLooping };
                said(false, reason, ended.reason.as_str())
            }
            (Some(Presence::Absent { ended: None }) | None, _) => {
                said(false, Reason::Reconciling, "the node has not been started yet")
            }
        }
    }
}

/// What a node that is emptied still has.
fn given_away(told: Option<&v1::NodeStatus>) -> String {
    match told.map(|told| told.shards.len()) {
        Some(left) => format!("the node is being drained: {left} replicas are left"),
        None => "the node is being drained and is unreachable".to_owned(),
    }
}

/// Whether it takes writes too.
pub(crate) fn serves_whole(told: &v1::NodeStatus) -> bool {
    told.health() == v1::Health::Serving
}

/// Adds the controller's score to the health that a node reports, if it is reachable.
fn scored(own: Option<NodeHealthStatus>, report: Option<&HealthReport>) -> Option<NodeHealthStatus> {
    let Some(report) = report else { return own };
    let mut health = own.unwrap_or_default();
    if health.state.is_empty() {
        health.state = "Unreachable".to_owned();
    }
    (health.score, health.reason) = (Some(report.score.into()), Some(report.reason.to_owned()));
    health.details.clone_from(&report.details);
    Some(health)
}

fn node_health(told: &v1::NodeStatus) -> Option<NodeHealthStatus> {
    let state = match told.health() {
        v1::Health::Serving => "Serving",
        v1::Health::ReadOnly => "ReadOnly",
        v1::Health::NotServing => "NotServing",
        v1::Health::Draining => "Draining",
        v1::Health::Unspecified => return None,
    };
    let unfitness = |told: &v1::Unfitness| {
        let mut unfitness = NodeUnfitness::default();
        (unfitness.cause, unfitness.message) = (told.cause.clone(), told.reason.clone());
        unfitness
    };
    let mut health = NodeHealthStatus::default();
    health.state = state.to_owned();
    health.message = Some(told.health_reason.clone()).filter(|reason| !reason.is_empty());
    health.unfit = told.unfit.iter().map(unfitness).collect();
    Some(health)
}

fn node_tier(tier: &v1::TierStatus) -> NodeTierStatus {
    NodeTierStatus {
        name: tier.name.clone(),
        capacity_bytes: count(tier.capacity_bytes),
        used_bytes: count(tier.used_bytes),
        keys: count(tier.keys),
    }
}
