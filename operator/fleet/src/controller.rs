//! The loop that brings a home to what its objects declare: read, decide, execute, tell.
//!
//! Decisions are made in the pure modules; here is the I/O between them. A step that fails is told as an event and tried again
//! in the next round; only the home itself failing ends a round.

mod addresses;
mod advice;
mod autoscale;
mod back_up;
mod begin;
mod cells;
mod events;
mod execute;
mod layers;
mod lost;
mod lost_state;
mod migrations;
mod missed;
mod prefixes;
mod publish;
mod reports;
mod secure;
mod settings;
mod triggers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::{Kind, Object};
use thermocline_proto::v1;
use tokio::time::Instant;

use self::migrations::{Driver, Inputs};
use crate::backups::Backups;
use crate::desired::{self, Desired};
use crate::held_tiers::held_tiers;
use crate::home::{Home, NodeRun, Observed, Presence};
use crate::read_window::ReadWindow;
use crate::rebalance;
use crate::reconcile::{self, Facts, Plan};
use crate::restart::Wait;
use crate::revision::Memory;
use crate::roster;
use crate::security::Security;
use crate::status::{self, View};
use crate::watch::Watches;

/// Figures alone are written at most so often for each object.
const FIGURES: Duration = Duration::from_secs(10);

/// What a round found.
#[derive(Debug, Clone, Default)]
pub struct Round {
    /// Nodes that are wanted.
    pub wanted: usize,
    /// Nodes that serve.
    pub serving: usize,
    /// Whether nothing is left to do.
    pub settled: bool,
}

/// Brings one home to what its objects declare.
pub struct Controller<H> {
    home: Arc<H>,
    clock: fn() -> Timestamp,
    watches: Watches,
    addresses: addresses::Addresses,
    advice: advice::Advice,
    scalers: autoscale::Scalers,
    prefixes: prefixes::Prefixes,
    memory: Memory,
    /// The memory as the home has it.
    remembered: Memory,
    /// Digests of the nodes as others were told of them last.
    published: Vec<String>,
    /// Which nodes are to stay, as it was told last.
    protected: publish::Told,
    /// Per node, the digest of what it would be started with.
    prepared: BTreeMap<String, String>,
    seen: BTreeMap<String, Observed>,
    figures_written: BTreeMap<(Kind, String), Instant>,
    reads: ReadWindow,
    events: events::Events<H>,
    /// Nodes that could not be started when it was last tried, and why.
    unstarted: BTreeMap<String, String>,
    /// Nodes with nothing on their disks any more that no other one can take the place of, and when that was first and last tried.
    lost: BTreeMap<String, (Instant, Instant)>,
    /// Nodes that are to be replaced and that a shard cannot do without, and since when, or since copies were missing last.
    waiting: BTreeMap<String, Instant>,
    reports: reports::Reports,
    migrations: Driver<H>,
    missed: missed::Missed,
    state_losses: BTreeMap<String, lost_state::StateLoss>,
    security: Security,
    backups: Backups,
    layers: layers::Layers,
    triggers: triggers::Triggers,
}

impl<H: Home> Controller<H> {
    /// Takes up a home as it was left.
    ///
    /// # Errors
    /// That what was remembered cannot be read.
    pub async fn new(home: Arc<H>, clock: fn() -> Timestamp) -> Result<Self, H::Error> {
        let memory = home.memory().await?;
        let security = Security::new();
        Ok(Self {
            events: events::Events::new(&home, clock),
            migrations: Driver::new(&home, clock, &security.dialer, &memory),
            home,
            clock,
            watches: Watches::dialling_with(security.dialer.clone()),
            addresses: addresses::Addresses::default(),
            advice: advice::Advice::new(),
            scalers: autoscale::Scalers::default(),
            prefixes: prefixes::Prefixes::default(),
            remembered: memory.clone(),
            memory,
            published: Vec::new(),
            protected: publish::Told::Nothing,
            prepared: BTreeMap::new(),
            seen: BTreeMap::new(),
            figures_written: BTreeMap::new(),
            reads: ReadWindow::default(),
            unstarted: BTreeMap::new(),
            lost: BTreeMap::new(),
            waiting: BTreeMap::new(),
            reports: reports::Reports::default(),
            missed: missed::Missed::default(),
            state_losses: BTreeMap::new(),
            layers: layers::Layers::dialling_with(security.layer_dialer()),
            triggers: triggers::Triggers::default(),
            security,
            backups: Backups::default(),
        })
    }

    /// Waits until a node says something new, or a repair can take its next step.
    pub async fn node_changed(&self) {
        tokio::select! {
            () = self.watches.changed() => {}
            () = self.layers.watches.changed() => {}
            () = self.repair_due() => {}
        }
    }

    /// Waits until a repair can take its next step.
    pub(crate) async fn repair_due(&self) {
        self.migrations.repair_due.notified().await;
    }

    /// One round: reads, decides, executes, tells. It may be dropped before its end: the next one goes on from what it finds.
    ///
    /// # Errors
    /// That the home cannot be read or written.
    pub async fn round(&mut self) -> Result<Round, H::Error> {
        self.go(true).await
    }

    /// Tells how things are without changing them: the end of a fleet that is being stopped.
    ///
    /// # Errors
    /// That the home cannot be read or written.
    pub async fn tell(&mut self) -> Result<(), H::Error> {
        self.go(false).await.map(|_| ())
    }

    async fn go(&mut self, act: bool) -> Result<Round, H::Error> {
        let mut objects = self.home.list().await?;
        let observed = self.home.observe().await?;
        let statuses = self.watches.latest();
        self.reports.hear(self.watches.heard());
        self.memory.begin_anew_for(&objects);
        self.memory.has_begun |= crate::begin::has_begun(&objects, &statuses);
        if act {
            Box::pin(self.events.warn_of_ignored_field(&objects)).await;
            self.migrations.end_what_comes_again(&mut objects, &self.memory).await?;
        }
        self.keep_ahead(&statuses, &objects);
        Box::pin(self.update_bundle(&objects, &observed, act)).await?;
        let mut desired = desired::desired(&objects, &self.security.placement(&*self.home), &mut self.memory);
        // What could not be done is not wanted any more, or was done by others.
        self.unstarted.retain(|node, _| !runs_as_declared(node, &desired, &observed));
        self.take_layers(&mut desired, &observed);
        if act && !desired.paused {
            self.release_edges(&observed);
            let lost_after = rebalance::policy(&desired).triggers.node_lost_after;
            let is_empty = |node: &str| self.reports.is_empty(node, lost_after);
            desired.release(&mut self.memory.rosters, is_empty, |node| reconcile::serves(statuses.get(node)));
        }
        // A node that was struck off must not be back, nor one be made twice, whenever this ends.
        self.remember().await?;
        self.watch(&desired, &observed);
        self.tell_ends(&self.seen, &observed).await;
        if act && !desired.paused {
            Box::pin(self.replace_fenced_nodes(&desired, &statuses)).await;
            self.replace_nodes_of_lost_machines(&desired, &observed, &statuses).await;
            Box::pin(self.replace_nodes_with_lost_state(&desired, &statuses)).await;
        }
        let (silent, held, others) = (self.watches.silent(), held_tiers(&objects), self.layers.others(&observed));
        let waiting = self.waiting.iter().map(|(node, since)| (node.clone(), since.elapsed()));
        let waited: BTreeMap<String, Duration> = waiting.collect();
        let facts = Facts { observed: &others, statuses: &statuses, silent: &silent, held: &held, waited: &waited };
        let mut plan = reconcile::reconcile(&desired, facts);
        let (mut steps, mut shard_moves) = (BTreeMap::new(), BTreeMap::new());
        if act {
            // Nodes are started again also where others cannot be told of them.
            let told =
                self.protect(&desired, &observed, &plan).await.and(self.publish(&desired, &observed, &plan).await);
            let told = told.and(Box::pin(self.deliver_bundle(&objects, &desired, &observed)).await);
            self.forget_gone(&desired, &observed, &mut objects).await?;
            for (node, reason) in &plan.held {
                self.events.failed(Kind::StorageNode, node, "HeldBack", reason).await;
            }
            self.note_waiting(&desired, &observed, &plan).await;
            for action in &plan.actions {
                self.execute(action, &desired, &plan, &objects).await?;
            }
            Box::pin(self.reconcile_layers(&mut objects, &desired, &observed, &mut plan)).await?;
            told?;
            if self.begin(&objects, &desired).await? {
                // The object says something that this round has not read.
                return Ok(Round { wanted: desired.nodes.len(), ..Round::default() });
            }
            Box::pin(self.autoscale(&objects, &desired, &statuses)).await;
            Box::pin(self.deliver_prefix_rules(&objects, &desired, &statuses)).await;
            self.advise_filling_nodes(&objects, &desired, &statuses);
            self.reports.hear(self.watches.heard());
            let (watches, known) = (&self.watches, self.reports.known());
            let inputs =
                Inputs { objects: &objects, desired: &desired, seen: &self.seen, observed: &observed, watches };
            (steps, shard_moves) = Box::pin(self.migrations.drive(inputs, known, &mut self.memory)).await;
            Box::pin(self.back_up(&objects)).await;
        }
        self.memory.moves = self.migrations.moves.ids();
        self.remember().await?;
        let (at_first, observed) = (observed, self.home.observe().await?);
        // The next round compares with this look, and would not see what ended before it.
        self.tell_ends(&at_first, &observed).await;
        let mut statuses = self.watches.latest();
        statuses.append(&mut self.layers.statuses());
        desired.nodes.extend(self.layers.nodes.clone());
        self.reads.narrow(&mut statuses, |name| desired.nodes.contains_key(name), Instant::now());
        let (unstarted, refusals) = (self.unstarted.clone(), self.migrations.refusals.clone());
        let mut concerns = [self.home.concerns(), self.layer_concerns(&objects)].concat();
        concerns.extend(self.security.concerns());
        concerns.extend(self.blocked_host_drain(&desired, &observed, &statuses));
        concerns.extend_from_slice(self.migrations.history.health.concerns());
        self.write_statuses(
            &objects,
            View {
                desired: &desired,
                observed: &observed,
                statuses: &statuses,
                unstarted: &unstarted,
                plan: &plan,
                migrations: &steps,
                shard_moves: &shard_moves,
                balance: self.migrations.balance,
                refusals: &refusals,
                concerns: &concerns,
                now: (self.clock)(),
            },
        )
        .await?;
        self.seen = observed;
        let serving = desired.nodes.keys().filter(|name| reconcile::serves(statuses.get(*name))).count();
        Ok(Round {
            wanted: desired.nodes.len(),
            serving,
            settled: settled(&plan, serving, &desired) && self.security.is_settled(),
        })
    }

    /// Tells once why a node is not replaced yet; what holds it up from then on stands in its status.
    ///
    /// It waits until it runs as declared, also while others are restarted before it.
    async fn note_waiting(&mut self, desired: &Desired, observed: &BTreeMap<String, Observed>, plan: &Plan) {
        self.waiting.retain(|node, _| {
            let wanted = desired.nodes.get(node).map(|node| &node.run.fingerprint);
            let running = observed.get(node).map(|node| &node.presence);
            matches!(running, Some(Presence::Running { fingerprint, .. }) if wanted.is_some_and(|of| of != fingerprint))
        });
        for (node, wait) in &plan.waits {
            let is_new = !self.waiting.contains_key(node);
            // The patience with the rest begins once there are copies: else the first election after that would end it.
            if is_new || matches!(wait, Wait::Copies(_)) {
                self.waiting.insert(node.clone(), Instant::now());
            }
            if is_new {
                self.events.note(Kind::StorageNode, node, "RestartWaits", &wait.to_string()).await;
            }
        }
    }

    async fn remember(&mut self) -> Result<(), H::Error> {
        if self.memory != self.remembered {
            self.home.remember(&self.memory).await?;
            self.remembered.clone_from(&self.memory);
        }
        Ok(())
    }

    /// A node that knows a newer generation (the memory was lost, or a person sent it one) is overtaken, or it would refuse ours.
    fn keep_ahead(&mut self, statuses: &BTreeMap<String, v1::NodeStatus>, objects: &[Object]) {
        for pool in objects.iter().filter(|object| object.kind() == Kind::StoragePool).map(Object::name) {
            for (node, status) in statuses {
                if roster::pool_of(node) != Some(pool) {
                    continue;
                }
                let counted = [
                    (self.memory.policies.get_mut(pool), status.policy_generation),
                    (self.memory.tiers.get_mut(pool), status.tiers_generation),
                ];
                for (revision, told) in counted {
                    if let Some(revision) = revision.filter(|revision| revision.generation < told) {
                        revision.generation = told + 1;
                    }
                }
            }
        }
    }

    fn watch(&mut self, desired: &Desired, observed: &BTreeMap<String, Observed>) {
        self.addresses.update(desired.nodes.keys().filter_map(|name| Some((name.clone(), self.home.address(name)?))));
        let running = desired.nodes.iter().filter_map(|(name, node)| {
            let seen = observed.get(name).filter(|seen| !matches!(seen.presence, Presence::Absent { .. }))?;
            Some((name.clone(), self.admin_uri(&node.run_as_seen(Some(seen)))))
        });
        let running = running.collect();
        self.watches.watch(&running);
    }

    /// A node's admin port: by IP address where the platform knows it, because DNS may be stale.
    fn admin_uri(&self, run: &NodeRun) -> String {
        match self.home.address(&run.name) {
            Some(address) => format!("http://{}", SocketAddr::new(address, run.config.listen.admin.port())),
            None => format!("http://{}", run.reach().admin),
        }
    }

    /// Whether the restart of a serving node must wait until clients can resolve all other nodes.
    async fn waits_for_dns(&mut self, name: &str) -> bool {
        let statuses = self.watches.latest();
        let Some(other) = self.addresses.stale_beside(name, &statuses) else { return false };
        if !reconcile::serves(statuses.get(name)) {
            return false;
        }
        let why = format!("waiting for DNS caches to learn the address of {other}");
        if self.addresses.is_unreported(name) {
            self.events.note(Kind::StorageNode, name, "RestartWaits", &why).await;
        }
        true
    }

    /// Removes the objects of nodes that nothing asks for, once they have ended. What is on the disks of those of the last pool
    /// stays, for the pool may come back; one that was struck off never does.
    async fn forget_gone(
        &mut self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        objects: &mut Vec<Object>,
    ) -> Result<(), H::Error> {
        let layered: Vec<String> = self.layers.nodes.keys().cloned().collect();
        let is_left_over = |name: &str| desired.is_left_over(name) && layered.iter().all(|wanted| wanted != name);
        let is_gone = |object: &Object| {
            let name = object.name();
            object.kind() == Kind::StorageNode && is_left_over(name) && !runs(observed, name)
        };
        for gone in objects.iter().filter(|object| !desired.paused && is_gone(object)).map(Object::name) {
            // Not where nothing is remembered of its pool: what is on its disks may be all there is.
            if roster::is_struck_off(&self.memory.rosters, gone) && !self.discard_volumes(gone, desired).await? {
                continue;
            }
            self.home.forget_node(gone).await?;
        }
        objects.retain(|object| desired.paused || !is_gone(object));
        Ok(())
    }

    async fn tell_ends(&self, before: &BTreeMap<String, Observed>, observed: &BTreeMap<String, Observed>) {
        for (name, node) in observed {
            let ran = before.get(name).is_some_and(|before| matches!(before.presence, Presence::Running { .. }));
            if let (true, Presence::Absent { ended: Some(ended) }) = (ran, &node.presence)
                && !ended.asked
            {
                tracing::warn!(node = name, reason = ended.reason, "node exited unexpectedly; restarting it");
                self.events.warn(Kind::StorageNode, name, "Ended", &ended.reason).await;
            }
        }
    }

    async fn write_statuses(&mut self, objects: &[Object], view: View<'_>) -> Result<(), H::Error> {
        self.figures_written.retain(|_, at| at.elapsed() < FIGURES);
        let mut outcome = Ok(());
        let outage = self.outage(view.desired, view.statuses);
        let mut told = status::told_with(objects, view, outage.as_deref(), self.migrations.history.health.reports());
        self.scalers.describe(objects, &mut told, view.now);
        self.prefixes.describe(objects, &mut told, view.now);
        if let Some(stored) = secure::cluster(objects) {
            let mut cluster = secure::cluster(&told).unwrap_or(stored).clone();
            self.security.describe(&mut cluster, view.now);
            self.backups.restore.describe(&mut cluster, stored, view.now);
            // Last, so that the other statuses are current once the cluster is Ready.
            told.retain(|object| object.kind() != Kind::StorageCluster);
            told.push(Object::StorageCluster(cluster));
        }
        let is_due = |new: &Object| {
            let old = objects.iter().find(|old| old.kind() == new.kind() && old.name() == new.name());
            let rested = !self.figures_written.contains_key(&(new.kind(), new.name().to_owned()));
            old.is_none_or(|old| status::is_urgent(old, new) || (rested && status::is_material(old, new)))
        };
        let due: Vec<bool> = told.iter().map(is_due).collect();
        // The tiers' read shares are parts of one whole: one tier is never written without the others.
        let tiers_are_due = told.iter().zip(&due).any(|(new, due)| *due && new.kind() == Kind::StorageTier);
        for (new, due) in told.into_iter().zip(due) {
            let place = (new.kind(), new.name().to_owned());
            if due || (tiers_are_due && new.kind() == Kind::StorageTier) {
                match self.home.write_status(new).await {
                    Ok(()) => drop(self.figures_written.insert(place, Instant::now())),
                    // The others may still find room.
                    Err(error) => outcome = Err(error),
                }
            }
        }
        outcome
    }
}

/// Whether a node has not ended.
fn runs(observed: &BTreeMap<String, Observed>, node: &str) -> bool {
    observed.get(node).is_some_and(|seen| !matches!(seen.presence, Presence::Absent { .. }))
}

fn runs_as_declared(node: &str, desired: &Desired, observed: &BTreeMap<String, Observed>) -> bool {
    let wanted = desired.nodes.get(node).map(|node| &node.run.fingerprint);
    let running = observed.get(node).map(|node| &node.presence);
    matches!(running, Some(Presence::Running { fingerprint, .. }) if wanted == Some(fingerprint))
}

fn settled(plan: &Plan, serving: usize, desired: &Desired) -> bool {
    plan.actions.is_empty() && plan.waits.is_empty() && serving == desired.nodes.len()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
mod tests;
