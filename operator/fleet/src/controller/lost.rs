//! Nodes that are lost with what was on their disks: another one takes their place, as far as nobody else misses them.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_crds::{Kind, Object};
use thermocline_proto::v1;
use tokio::time::Instant;

use super::Controller;
use crate::desired::Desired;
use crate::home::{Hindrance, Home, Observed};
use crate::{rebalance, reconcile, roster};

/// What keeps another node from taking the place of one without disks needs a person after so long.
const GIVEN_UP: Duration = Duration::from_secs(30);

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

    /// Its disks are in a machine that does not answer any more, and nobody hears it.
    pub(super) async fn replace_nodes_of_lost_machines(
        &mut self,
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        self.missed.note(desired.nodes.keys().filter(|name| !reconcile::serves(statuses.get(*name))));
        for name in desired.nodes.keys() {
            let hindrance = observed.get(name).and_then(|seen| seen.hindrance.as_ref());
            let Some(Hindrance { reason, machine_is_away: true }) = hindrance else { continue };
            // What the home says only adds evidence.
            let lost_after = rebalance::policy(desired).triggers.node_lost_after;
            let is_lost = !statuses.contains_key(name) && self.migrations.are_the_silent_lost(lost_after);
            if is_lost && !self.missed.may_come_back(name) {
                self.give_up(name, desired, reason).await;
            }
        }
    }

    /// Another node takes the place of one that has lost its disks, or is lost with them. Where more than that is wrong it is waited
    /// for: the disks may only be away, and have what nobody else has.
    pub(super) async fn give_up(&mut self, name: &str, desired: &Desired, what: &str) {
        let statuses = self.watches.latest();
        let others_serve = desired.nodes.keys().all(|other| other == name || reconcile::serves(statuses.get(other)));
        if others_serve && self.migrations.have_all(|node| node != name && statuses.contains_key(node)) {
            roster::strike_off(&mut self.memory.rosters, name);
            self.unstarted.remove(name);
            self.lost.remove(name);
            let why = format!("{what}; a new node replaces this one");
            tracing::warn!(node = name, why);
            self.warn(Kind::StorageNode, name, "DisksGone", &why).await;
            return;
        }
        // After a start nobody leads for a moment.
        if self.lost.entry(name.to_owned()).or_insert_with(Instant::now).elapsed() >= GIVEN_UP {
            let why = format!(
                "{what}; the node cannot be replaced while other nodes are not serving or lack some of the keys: restore its disks"
            );
            self.failed(Kind::StorageNode, name, "CannotStart", &why).await;
            self.unstarted.insert(name.to_owned(), why);
        }
    }
}
