//! What is told in the objects' status. Pure: the same view twice gives the same status, so that nothing is written.

mod figures;
mod filters;
mod links;
mod moves;
mod node;
mod proposals;
mod tier;
mod trouble;
mod unfollowed;
mod version;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use thermocline_crds::condition::{self, ConditionType, Verdict};
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::reasons::Reason;
use thermocline_crds::v1alpha1::{
    LAYER_LABEL, Layer, MigrationStatus, StorageCluster, StorageNode, StorageNodeSpec, StoragePool,
};
use thermocline_crds::{Kind, Object};
use thermocline_node_config::memory_shortfall;
use thermocline_planner::RefusalKind;
use thermocline_proto::v1;

use crate::copies;
use crate::desired::{Desired, DesiredNode};
use crate::home::{Observed, Presence};
use crate::layers::nodes::QUORUM;
use crate::migration::Step;
use crate::rebalance::{Balance, HealthReport};
use crate::reconcile::{Plan, serves};

pub use figures::{is_material, is_urgent};
pub(crate) use node::serves_whole;
pub use unfollowed::unfollowed;

/// Everything that statuses are made of.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// What should be.
    pub desired: &'a Desired,
    /// What the home sees.
    pub observed: &'a BTreeMap<String, Observed>,
    /// What the nodes say.
    pub statuses: &'a BTreeMap<String, v1::NodeStatus>,
    /// Nodes that cannot be started, and why.
    pub unstarted: &'a BTreeMap<String, String>,
    /// What is to be done and what is held back.
    pub plan: &'a Plan,
    /// How far migrations between media are that are not over.
    pub migrations: &'a BTreeMap<String, Step>,
    /// What is told of migrations between nodes that are not over.
    pub shard_moves: &'a BTreeMap<String, MigrationStatus>,
    /// How balanced the nodes are; none until it was judged.
    pub balance: Option<Balance>,
    /// What the planner would do and must not, as far as that lasts.
    pub refusals: &'a BTreeMap<RefusalKind, String>,
    /// What the home finds to be otherwise than declared.
    pub concerns: &'a [String],
    /// Now.
    pub now: Timestamp,
}

/// The objects with the status they should have, those that differ alone; StorageNodes that are missing are made.
#[must_use]
pub fn told(objects: &[Object], view: View<'_>) -> Vec<Object> {
    told_with(objects, view, None, &BTreeMap::new())
}

/// As [`told`], where `outage` names the unavailable shards and the nodes that they need, and `reports` has each node's health.
pub(crate) fn told_with(
    objects: &[Object],
    view: View<'_>,
    outage: Option<&str>,
    reports: &BTreeMap<String, HealthReport>,
) -> Vec<Object> {
    let mut changed = Vec::new();
    for object in objects {
        let mut new = object.clone();
        match &mut new {
            Object::StorageCluster(cluster) => view.cluster(cluster, objects, outage),
            Object::StorageTier(tier) => view.tier(tier),
            Object::StoragePool(pool) => view.pool(pool, outage),
            Object::StorageNode(node) => view.node(node, reports),
            Object::MigrationPolicy(policy) => view.policy(policy),
            Object::Migration(migration) => view.migration(migration),
        }
        if new != *object {
            changed.push(new);
        }
    }
    for (name, node) in &view.desired.nodes {
        let exists = objects.iter().any(|object| object.kind() == Kind::StorageNode && object.name() == name);
        if !exists {
            let mut new = new_node(name, node);
            view.node(&mut new, reports);
            changed.push(Object::StorageNode(new));
        }
    }
    changed
}

/// Edits the new status of each object of a kind. `changed` has the objects whose status differs from the `stored` one.
pub(crate) fn amend(kind: Kind, stored: &[Object], changed: &mut Vec<Object>, edit: impl Fn(&mut Object)) {
    for old in stored.iter().filter(|object| object.kind() == kind) {
        let index = changed.iter().position(|new| new.kind() == kind && new.name() == old.name());
        let mut new = index.map_or_else(|| old.clone(), |index| changed.remove(index));
        edit(&mut new);
        if new != *old {
            changed.insert(index.unwrap_or_default(), new);
        }
    }
}

fn new_node(name: &str, node: &DesiredNode) -> StorageNode {
    let layer = Some(node.run.layer()).filter(|layer| !layer.is_active());
    let labels = layer.map(|layer| [(LAYER_LABEL.to_owned(), format!("{layer:?}"))].into());
    StorageNode {
        metadata: ObjectMeta { name: Some(name.to_owned()), labels, ..ObjectMeta::default() },
        spec: StorageNodeSpec {
            cluster: node.run.config.cluster.clone(),
            pool: node.pool.clone(),
            // Its object may have been deleted while it was to go.
            offline: node.offline,
        },
        status: None,
    }
}

fn count(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl View<'_> {
    fn nodes_of(&self, pool: &str) -> Vec<(&String, &DesiredNode)> {
        self.desired.nodes.iter().filter(|(_, node)| node.pool == pool).collect()
    }

    fn serving<'n>(&self, nodes: &[(&'n String, &DesiredNode)]) -> (Vec<&'n str>, Vec<&'n str>) {
        nodes.iter().map(|(name, _)| name.as_str()).partition(|name| serves(self.statuses.get(*name)))
    }

    /// How many do all that they are for: reads and writes.
    fn whole(&self, nodes: &[(&String, &DesiredNode)]) -> usize {
        nodes.iter().filter(|(name, _)| self.statuses.get(*name).is_some_and(serves_whole)).count()
    }

    fn set(&self, to: &mut Vec<Condition>, about: ConditionType, said: Said, generation: Option<i64>) {
        condition::set(to, about, said.verdict, said.reason, said.message, generation, self.now);
    }

    /// The four conditions of a group of nodes.
    fn group(
        &self,
        to: &mut Vec<Condition>,
        nodes: &[(&String, &DesiredNode)],
        (invalid, extra): (Option<&str>, Option<String>),
        outage: Option<&str>,
        generation: Option<i64>,
    ) {
        // The Active pools share all keys.
        let outage = outage.filter(|_| nodes.iter().any(|(_, node)| node.run.layer().is_active()));
        let (up, down) = self.serving(nodes);
        let pending = self.pending(nodes);
        let refusing: Vec<(&str, (Reason, String))> =
            up.iter().filter_map(|name| Some((*name, self.refusing_writes(name)?))).collect();
        let ready = match (invalid, down.as_slice()) {
            (Some(reason), _) => said(false, Reason::InvalidSpec, reason),
            (None, []) if nodes.is_empty() => {
                said(false, Reason::ReferenceNotFound, "the cluster has no nodes: apply a StoragePool")
            }
            (None, []) if let Some((_, (reason, _))) = refusing.first() => {
                let each = refusing.iter().map(|(name, (_, why))| format!("{name}: {why}"));
                said(false, *reason, each.collect::<Vec<_>>().join("; "))
            }
            (None, []) if let Some(why) = outage => said(false, Reason::NodesNotReady, why),
            (None, []) => match &pending {
                None => said(true, Reason::AsDeclared, format!("{} of {} nodes are serving", up.len(), nodes.len())),
                Some(why) => said(false, Reason::Reconciling, why.as_str()),
            },
            (None, down) => said(false, Reason::NodesNotReady, format!("nodes not serving: {}", down.join(", "))),
        };
        self.set(to, ConditionType::Ready, ready, generation);
        let available = if up.is_empty() {
            said(false, Reason::NoNodeReady, "no node is serving")
        } else if let Some(why) = self.outage(nodes).or(outage) {
            said(false, Reason::NodesNotReady, why)
        } else {
            said(true, Reason::AsDeclared, format!("{} of {} nodes are serving", up.len(), nodes.len()))
        };
        self.set(to, ConditionType::Available, available, generation);
        let progressing = match pending {
            _ if self.desired.paused => {
                said(false, Reason::Paused, "reconciliation is paused by the cluster's spec.pause")
            }
            Some(why) => said(true, Reason::Reconciling, why),
            None => said(false, Reason::AsDeclared, "no changes are pending"),
        };
        self.set(to, ConditionType::Progressing, progressing, generation);
        let mut troubles: Vec<String> =
            nodes.iter().filter_map(|(name, _)| Some(format!("{name}: {}", self.trouble(name)?.1))).collect();
        troubles.extend(outage.filter(|_| !up.is_empty()).map(str::to_owned));
        let reason = if troubles.is_empty() {
            Reason::NotAsDeclared
        } else if up.iter().any(|name| self.tiers_full(name).is_some()) {
            Reason::OutOfSpace
        } else if down.is_empty() && up.iter().any(|name| self.broken_links(name).is_some()) {
            Reason::LinkBroken
        } else {
            Reason::NodesNotReady
        };
        troubles.extend(extra.into_iter().chain(self.concerns.iter().cloned()));
        let degraded = if troubles.is_empty() {
            said(false, Reason::AsDeclared, "nothing needs attention")
        } else {
            said(true, reason, troubles.join("; "))
        };
        self.set(to, ConditionType::Degraded, degraded, generation);
        self.filters_fit(to, nodes, generation);
    }

    /// Why a group of nodes is unavailable although some of them serve.
    fn outage(&self, nodes: &[(&String, &DesiredNode)]) -> Option<&'static str> {
        let serving = |layer| {
            let of_layer: Vec<_> = nodes.iter().copied().filter(|(_, node)| node.run.layer() == layer).collect();
            (!of_layer.is_empty()).then(|| self.serving(&of_layer).0.len())
        };
        match (serving(Layer::Active), serving(Layer::Authority)) {
            (Some(0), _) => Some("no Active node is serving"),
            (None, Some(..QUORUM)) => Some("fewer than 3 validators are serving"),
            _ => None,
        }
    }

    fn runs_as_declared(&self, name: &str, node: &DesiredNode) -> bool {
        let presence = self.observed.get(name).map(|seen| &seen.presence);
        matches!(presence, Some(Presence::Running { fingerprint, .. }) if *fingerprint == node.run.fingerprint)
    }

    /// What is still to be done for these nodes.
    fn pending(&self, nodes: &[(&String, &DesiredNode)]) -> Option<String> {
        let mut waiting = Vec::new();
        for (name, node) in nodes {
            if node.leaves {
                let no_room =
                    [RefusalKind::TooFewNodes, RefusalKind::NoTarget].iter().find_map(|kind| self.refusals.get(kind));
                waiting.push(match no_room {
                    Some(why) => {
                        format!("{name} cannot be drained until the other nodes have room for its replicas: {why}")
                    }
                    None => format!("{name} is being drained"),
                });
                continue;
            }
            if let Some(held) = self.plan.held.get(*name) {
                waiting.push(held.clone());
                continue;
            }
            if let Some(wait) = self.plan.waits.get(*name) {
                waiting.push(format!("{name} will restart with the new configuration once that is safe: {wait}"));
                continue;
            }
            let confirmed = self.statuses.get(*name).is_some_and(|status| {
                let applied = (status.policy_generation, status.tiers_generation);
                applied == (node.policy.generation, node.tiers.generation) || !node.run.layer().is_active()
            });
            if !self.runs_as_declared(name, node) || !confirmed {
                waiting.push(format!("{name} is being reconciled with the spec"));
            }
        }
        // Until the cluster has begun nobody takes a key.
        let is_led = self.statuses.values().flat_map(|status| &status.shards).any(|shard| shard.leads);
        let needs_no_shards = !nodes.is_empty() && nodes.iter().all(|(_, node)| !node.run.layer().is_active());
        let serving = copies::serving(self.statuses);
        let lacking = nodes.iter().map(|(name, node)| copies::lacking(node, self.statuses.get(*name), &serving));
        let lacking: usize = lacking.sum();
        match (is_led, lacking) {
            _ if !waiting.is_empty() || needs_no_shards => {}
            (false, _) => waiting.push("no shard has a leader yet".to_owned()),
            (true, 0) => {}
            (true, 1) => waiting.push("a shard has fewer replicas than declared".to_owned()),
            (true, _) => waiting.push(format!("{lacking} shards have fewer replicas than declared")),
        }
        (!waiting.is_empty()).then(|| waiting.join("; "))
    }

    fn cluster(&self, cluster: &mut StorageCluster, objects: &[Object], outage: Option<&str>) {
        let nodes: Vec<_> = self.desired.nodes.iter().collect();
        let generation = cluster.metadata.generation;
        let pools: Vec<&str> = objects.iter().filter(|one| one.kind() == Kind::StoragePool).map(Object::name).collect();
        let status = cluster.status.get_or_insert_default();
        status.observed_generation = generation;
        status.cluster_id = cluster.metadata.uid.clone();
        status.nodes = Some(format!("{}/{}", self.whole(&nodes), nodes.len()));
        let active = nodes.iter().filter(|(_, node)| node.run.layer().is_active());
        let reached = active.map(|(name, node)| node.run_as_seen(self.observed.get(*name)).reach().kv);
        status.endpoints = reached.collect();
        status.pools = Some(count(pools.len() as u64));
        status.proposals = proposals::waiting(objects);
        if let Some(balance) = self.balance {
            // Rounded up: what is over a bound must not look as if it kept to it.
            status.imbalance_percent = Some(balance.imbalance_percent.ceil() as i64);
            status.moves_back = Some(count(balance.moves_back));
        }
        let of_pools = || pools.iter().find_map(|pool| self.desired.why_invalid(Kind::StoragePool, pool));
        let name = cluster.metadata.name.as_deref().unwrap_or_default();
        let invalid = self.desired.why_invalid(Kind::StorageCluster, name).or_else(of_pools);
        // One that is yet to be restarted may be of the version before.
        let settled = nodes.iter().filter(|(name, node)| self.runs_as_declared(name, node));
        let reported: Vec<_> = settled.filter_map(|(name, _)| self.statuses.get(*name)).collect();
        let extra = version::shortfall(&cluster.spec.version, &reported);
        self.group(&mut status.conditions, &nodes, (invalid, extra), outage, generation);
        if let Some(note) = version::newer(&cluster.spec.version, &reported)
            && let Some(ready) = status.conditions.iter_mut().find(|one| one.type_ == "Ready" && one.status == "True")
        {
            ready.message = format!("{}; {note}", ready.message);
        }
    }

    fn pool(&self, pool: &mut StoragePool, outage: Option<&str>) {
        let name = pool.metadata.name.clone().unwrap_or_default();
        let nodes = self.nodes_of(&name);
        let generation = pool.metadata.generation;
        let status = pool.status.get_or_insert_default();
        status.observed_generation = generation;
        status.replicas =
            Some(count(nodes.iter().filter(|(name, _)| self.observed.contains_key(*name)).count() as u64));
        status.ready_replicas = Some(count(self.whole(&nodes) as u64));
        self.group(
            &mut status.conditions,
            &nodes,
            (self.desired.why_invalid(Kind::StoragePool, &name), memory_too_small(&nodes)),
            outage,
            generation,
        );
    }
}

/// Names the minimum where the nodes of a pool are given less memory. They run all the same.
fn memory_too_small(nodes: &[(&String, &DesiredNode)]) -> Option<String> {
    let with_engine = nodes.iter().filter(|(_, node)| node.run.layer() != Layer::Edge);
    let limits = with_engine.filter_map(|(_, node)| node.run.config.memory_limit.as_ref()?.parse::<ByteSize>().ok());
    let shortfall = memory_shortfall(limits.map(ByteSize::bytes).min()?)?;
    Some(format!("resources.limits.memory: {shortfall}"))
}

#[derive(Clone)]
struct Said {
    verdict: Verdict,
    reason: Reason,
    message: String,
}

fn said(so: bool, reason: Reason, message: impl Into<String>) -> Said {
    Said { verdict: so.into(), reason, message: message.into() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests;
