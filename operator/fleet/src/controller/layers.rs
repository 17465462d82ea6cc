//! The part of a round that runs edges and validators. They have Status streams of their own, which the planner does not read.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_crds::Object;
use thermocline_crds::v1alpha1::Layer;
use thermocline_proto::v1;
use thermocline_security::Dialer;

use super::addresses::Addresses;
use super::cells::{Cells, QUARANTINED};
use super::{Controller, runs};
use crate::desired::Desired;
use crate::held_tiers::held_tiers;
use crate::home::{Home, Observed};
use crate::layers::archive::Linked;
use crate::layers::nodes::{self, Nodes};
use crate::reconcile::{self, Action, Facts, Plan, serves};
use crate::watch::Watches;
use crate::{chain, rebalance, roster};

#[derive(Default)]
pub(super) struct Layers {
    /// The edges and validators that this round wants.
    pub(super) nodes: Nodes,
    pub(super) watches: Watches,
    pub(super) cells: Cells,
    validator_addresses: Addresses,
    /// Why the platform could not publish the nodes.
    problem: Option<String>,
}

impl Layers {
    pub(super) fn dialling_with(dialer: Dialer) -> Self {
        Self { watches: Watches::dialling_with(dialer), ..Self::default() }
    }

    /// A quarantined validator does not count as serving, whatever it reports.
    pub(super) fn statuses(&self) -> BTreeMap<String, v1::NodeStatus> {
        let mut statuses = self.watches.latest();
        for (_, status) in statuses.iter_mut().filter(|(name, _)| self.cells.quarantined.contains(*name)) {
            status.set_health(v1::Health::NotServing);
            QUARANTINED.clone_into(&mut status.health_reason);
        }
        statuses
    }

    /// The observed nodes that are not wanted as edges or validators.
    pub(super) fn others(&self, observed: &BTreeMap<String, Observed>) -> BTreeMap<String, Observed> {
        let mut others = observed.clone();
        others.retain(|name, _| !self.nodes.contains_key(name));
        others
    }

    pub(super) fn pools(&self, layer: Layer) -> BTreeSet<String> {
        self.nodes.values().filter(|node| node.run.layer() == layer).map(|node| node.pool.clone()).collect()
    }

    /// Plans the starts and restarts of one pool. It restarts one node at a time, and only while the others serve.
    fn plan(&self, pool: &str, objects: &[Object], observed: &BTreeMap<String, Observed>) -> (Desired, Plan) {
        let nodes = nodes::of_pool(&self.nodes, pool).into_iter().map(|node| (node.run.name.clone(), node.clone()));
        let desired = Desired { nodes: nodes.collect(), ..Desired::default() };
        let (statuses, silent, held) = (&self.statuses(), &self.watches.silent(), &held_tiers(objects));
        let mut plan =
            reconcile::reconcile(&desired, Facts { observed, statuses, silent, held, waited: &BTreeMap::new() });
        let mut is_first_restart = true;
        plan.actions.retain(|action| match action {
            Action::Run(node) => !self.cells.withheld.contains_key(node),
            Action::Replace(node) => {
                self.may_restart(node, &desired.nodes, statuses) && std::mem::take(&mut is_first_restart)
            }
            // The plan of the Active layer stops all unwanted nodes.
            Action::Stop(_) | Action::SetPolicy(_) | Action::SetTiers(_) => false,
        });
        (desired, plan)
    }

    /// A reachable validator may vote although it is not ready. It waits until the others are up and their DNS names resolve.
    fn may_restart(&self, name: &str, pool: &Nodes, statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
        let is_validator = pool.get(name).is_some_and(|node| node.run.layer() == Layer::Authority);
        let is_up = |node: &String| {
            let is_running = statuses.get(node).is_some_and(|status| status.health() != v1::Health::Draining);
            is_running && !self.cells.withheld.contains_key(node)
        };
        let may_vote = is_validator && statuses.contains_key(name);
        !may_vote || (pool.keys().all(is_up) && self.validator_addresses.stale_beside(name, statuses).is_none())
    }
}

impl<H: Home> Controller<H> {
    /// Moves the edges and validators out of `desired`, and watches those that run.
    pub(super) fn take_layers(&mut self, desired: &mut Desired, observed: &BTreeMap<String, Observed>) {
        let nodes = nodes::take_layered(desired);
        let validators = nodes.iter().filter(|(_, node)| node.run.layer() == Layer::Authority);
        let addresses = validators.filter_map(|(name, _)| Some((name.clone(), self.home.address(name)?)));
        self.layers.validator_addresses.update(addresses);
        let running = nodes.iter().filter(|(name, _)| runs(observed, name));
        let uris =
            running.map(|(name, node)| (name.clone(), self.admin_uri(&node.run_as_seen(observed.get(name))))).collect();
        self.layers.watches.watch(&uris);
        self.layers.nodes = nodes;
    }

    /// Removes the edges that are no longer wanted or whose host is lost. An offline edge first waits for its replacement.
    pub(super) fn release_edges(&mut self, observed: &BTreeMap<String, Observed>) {
        let statuses = self.layers.statuses();
        let starting = self.layers.nodes.iter().filter(|(name, node)| !node.leaves && !serves(statuses.get(*name)));
        let starting: BTreeSet<String> = starting.map(|(_, node)| node.pool.clone()).collect();
        let released = self.layers.nodes.extract_if(.., |name, node| {
            let is_lost = is_stranded(observed, name) && !statuses.contains_key(name);
            let waits = node.offline && starting.contains(&node.pool);
            node.run.layer() == Layer::Edge && (is_lost || (node.leaves && !waits))
        });
        for (name, _) in released {
            roster::strike_off(&mut self.memory.rosters, &name);
        }
    }

    /// Adds the actions that it has taken to `plan`.
    pub(super) async fn reconcile_layers(
        &mut self,
        objects: &mut Vec<Object>,
        active: &Desired,
        observed: &BTreeMap<String, Observed>,
        plan: &mut Plan,
    ) -> Result<(), H::Error> {
        if active.paused {
            return Ok(());
        }
        let runs: Vec<_> = active.nodes.values().chain(self.layers.nodes.values()).map(|node| &node.run).collect();
        // A Service name that is taken must not stop the rest of the round.
        self.layers.problem = self.home.publish_layers(&runs).await.err().map(|error| chain(&error));
        self.layers.cells.observe_hosts(observed, rebalance::policy(active).triggers.node_lost_after);
        self.reconcile_cells(objects, observed).await?;
        for pool in &self.layers.pools(Layer::Edge) | &self.layers.pools(Layer::Authority) {
            let (desired, own) = self.layers.plan(&pool, objects, observed);
            for action in &own.actions {
                self.execute(action, &desired, &own, objects).await?;
            }
            plan.actions.extend(own.actions);
        }
        self.replicate_hot_keys(active);
        self.archive_cold_data(objects, active, observed).await;
        Ok(())
    }

    /// The ways in which the layers differ from the spec although their nodes may serve.
    pub(super) fn layer_concerns(&self, objects: &[Object]) -> Vec<String> {
        let misfits = self.layers.nodes.iter().filter_map(|(name, node)| {
            Some(format!("{name}: {}; set its spec.offline to rebuild it on new volumes", node.misfit.as_ref()?))
        });
        let link = Linked::find(&self.memory.rosters, objects).and_then(|linked| linked.concern());
        let withheld = self.layers.cells.withheld.iter().map(|(name, why)| format!("{name}: {why}"));
        misfits.chain(withheld).chain(link).chain(self.layers.problem.clone()).collect()
    }
}

/// Whether the platform reports the node's host as lost.
pub(super) fn is_stranded(observed: &BTreeMap<String, Observed>, node: &str) -> bool {
    observed.get(node).and_then(|seen| seen.hindrance.as_ref()).is_some_and(|hindrance| hindrance.machine_is_away)
}
