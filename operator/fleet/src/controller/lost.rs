//! Nodes that are lost with what was on their disks: another one takes their place, as far as nobody else misses them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_crds::{Kind, Object};
use thermocline_proto::v1;
use tokio::time::Instant;

use super::Controller;
use crate::desired::Desired;
use crate::home::{Hindrance, Home, Observed};
use crate::last_copy::{self, Unproven};
use crate::{copies, rebalance, reconcile, roster};

/// What keeps another node from taking the place of one without disks needs a person after so long.
const GIVEN_UP: Duration = Duration::from_secs(30);
const FENCED: &str = "the cluster was recovered without the node";
const KEPT: &str = "the lost node's volumes are kept until its shards are re-replicated; delete them if the new node can get no other volumes";

/// The names that only nodes have which `thermoctl recover` has banned.
fn fenced(statuses: &BTreeMap<String, v1::NodeStatus>) -> BTreeSet<String> {
    let all = || statuses.values().flat_map(|status| &status.fenced_nodes);
    let reused: BTreeSet<&String> = all().filter(|node| node.name_reused).map(|node| &node.name).collect();
    all().map(|node| &node.name).filter(|name| !reused.contains(name)).cloned().collect()
}

fn may_hold_last_copy(name: &str, statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    statuses.values().flat_map(|status| &status.fenced_nodes).any(|node| node.last_copy && node.name == name)
}

/// A recovered shard no longer lists its lost members, although it still lacks their copies.
fn awaits_copies(name: &str, desired: &Desired, statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    fenced(statuses).contains(name) && copies::are_complete(desired, statuses) != Some(true)
}

impl<H: Home> Controller<H> {
    /// Whether a node has served and has nothing on its disks any more. What cannot be read is there.
    pub(super) async fn has_lost_disks(&self, name: &str, objects: &[Object]) -> bool {
        let has_served = objects.iter().any(|object| match object {
            Object::StorageNode(node) if object.name() == name => {
                node.status.as_ref().is_some_and(|status| status.version.is_some())
            }
            _ => false,
        });
        has_served && matches!(self.home.kept(name).await, Ok(None))
    }

    pub(super) async fn replace_fenced_nodes(
        &mut self,
        desired: &Desired,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        for name in fenced(statuses) {
            if desired.nodes.contains_key(&name) {
                self.give_up(&name, desired, FENCED).await;
            }
        }
    }

    /// Its disks are in a machine that does not answer any more, and nobody hears it.
    pub(super) async fn replace_nodes_of_lost_machines(
        &mut self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        self.lost.retain(|_, (_, last)| last.elapsed() < GIVEN_UP);
        self.missed.note(desired.nodes.keys().filter(|name| !reconcile::serves(statuses.get(*name))));
        for name in desired.nodes.keys() {
            let hindrance = observed.get(name).and_then(|seen| seen.hindrance.as_ref());
            let Some(Hindrance { reason, machine_is_away: true }) = hindrance else { continue };
            // What the home says only adds evidence.
            let lost_after = rebalance::policy(desired).triggers.node_lost_after;
            let is_lost = !statuses.contains_key(name) && self.reports.are_the_silent_lost(lost_after);
            if is_lost && !self.missed.may_come_back(name) {
                self.give_up(name, desired, reason).await;
            }
        }
    }

    /// Another node takes the place of one that has lost its disks, or is lost with them. Where more than that is wrong it is waited
    /// for: the disks may only be away, and have what nobody else has. This is the only way to replace a node that was not drained.
    pub(super) async fn give_up(&mut self, name: &str, desired: &Desired, what: &str) {
        // A fenced node comes here for two causes in a round. Alternating messages would defeat the deduplication of events.
        if roster::is_struck_off(&self.memory.rosters, name) {
            return;
        }
        let what = if fenced(&self.watches.latest()).contains(name) { FENCED } else { what };
        let others = self.nodes_to_await(name, desired);
        let Err(obstacle) = self.check_removal(name, &others).await else {
            roster::strike_off(&mut self.memory.rosters, name);
            self.unstarted.remove(name);
            self.lost.remove(name);
            let why = format!("{what}; a new node replaces this one");
            tracing::warn!(node = name, why);
            self.events.warn(Kind::StorageNode, name, "DisksGone", &why).await;
            return;
        };
        // After a start nobody leads for a moment.
        let now = Instant::now();
        let first = self.lost.get(name).map_or(now, |(first, _)| *first);
        self.lost.insert(name.to_owned(), (first, now));
        if now - first >= GIVEN_UP {
            let why = format!(
                "{what}; the node cannot be replaced because {obstacle}: restore its disks, or see `thermoctl recover`"
            );
            self.events.failed(Kind::StorageNode, name, "CannotStart", &why).await;
            self.unstarted.insert(name.to_owned(), why);
        }
    }

    /// The nodes that must serve before `name` is replaced. Waiting for one that is lost itself, or is down and has no replicas, would
    /// gain nothing and might never end.
    fn nodes_to_await<'a>(&self, name: &str, desired: &'a Desired) -> Vec<&'a str> {
        let statuses = self.watches.latest();
        let matters = |other: &&str| {
            let is_lost = self.lost.contains_key(*other) || roster::is_struck_off(&self.memory.rosters, other);
            !is_lost && (reconcile::serves(statuses.get(*other)) || self.reports.is_counted_on(other))
        };
        desired.nodes.keys().map(String::as_str).filter(|other| *other != name).filter(matters).collect()
    }

    /// Deletes the volumes of a node that was struck off, unless a shard may need them. Returns whether the node can be forgotten.
    pub(super) async fn discard_volumes(&mut self, name: &str, desired: &Desired) -> Result<bool, H::Error> {
        // Disks that are only away are the second copy until there is another one.
        let why = if self.reports.is_counted_on(name) && !matches!(self.home.kept(name).await, Ok(None)) {
            KEPT.to_owned()
        } else if roster::is_active(&self.memory.rosters, name)
            && let Err(obstacle) = self.check_removal(name, &[]).await
        {
            format!("the node's volumes are kept because {obstacle}")
        } else if may_hold_last_copy(name, &self.watches.latest()) {
            let why = "the node's volumes may hold the only copy of a range that a recovery recreated; they stay until you delete them";
            self.events.failed(Kind::StorageNode, name, "DisksKept", why).await;
            return Ok(true);
        } else if awaits_copies(name, desired, &self.watches.latest()) {
            KEPT.to_owned()
        } else {
            self.home.discard(name).await?;
            return Ok(true);
        };
        self.events.failed(Kind::StorageNode, name, "DisksKept", &why).await;
        Ok(false)
    }

    /// Checks that the nodes in `required` serve, and that every key has a current copy on another node than `name`.
    async fn check_removal(&self, name: &str, required: &[&str]) -> Result<(), Unproven> {
        let check = |mut statuses: BTreeMap<String, v1::NodeStatus>| {
            // A node that was struck off may still run, but its replicas are about to go.
            statuses.retain(|node, _| !roster::is_struck_off(&self.memory.rosters, node));
            // A fenced node can never serve again, so its replacement waits for no other node.
            let fenced = fenced(&statuses);
            statuses.retain(|node, _| !fenced.contains(node));
            let required: &[&str] = if fenced.contains(name) { &[] } else { required };
            last_copy::check_removal(name, required, &statuses)
        };
        // The streams' statuses may predate the loss. They only spare the nodes a call in each round.
        check(self.watches.latest())?;
        check(self.watches.poll().await)
    }

    /// The shards that are unavailable for want of a node, in words.
    pub(super) fn outage(&self, desired: &Desired, statuses: &BTreeMap<String, v1::NodeStatus>) -> Option<String> {
        let active = desired.nodes.iter().filter(|(_, node)| node.run.layer().is_active());
        let names = active.map(|(name, _)| name.as_str());
        let down: Vec<&str> = names.filter(|name| !reconcile::serves(statuses.get(*name))).collect();
        let last: Vec<_> = self.reports.last_statuses().collect();
        let without_isolated = || {
            let mut connected = statuses.values().any(|status| status.isolated).then(|| statuses.clone())?;
            connected.retain(|_, status| !status.isolated);
            last_copy::outage(&connected, &last, &down)
        };
        last_copy::outage(statuses, &last, &down).or_else(without_isolated).filter(|_| self.memory.has_begun)
    }
}
