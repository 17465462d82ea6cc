//! The parts of a round that keep certificates and users up to date. They also run while the cluster is paused, so that a pause
//! neither lets a certificate expire nor delays a revocation.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use thermocline_crds::v1alpha1::StorageCluster;
use thermocline_crds::{Extensible, Object};

use super::{Controller, runs};
use crate::desired::{self, Desired, DesiredNode};
use crate::home::{Home, Observed, Presence};
use crate::security::Target;

pub(super) fn cluster(objects: &[Object]) -> Option<&StorageCluster> {
    objects.iter().find_map(|object| match object {
        Object::StorageCluster(cluster) => Some(cluster),
        _ => None,
    })
}

impl<H: Home> Controller<H> {
    /// Runs before the desired nodes are derived, because the bundle determines how they start.
    pub(super) async fn update_bundle(
        &mut self,
        objects: &[Object],
        observed: &BTreeMap<String, Observed>,
        act: bool,
    ) -> Result<(), H::Error> {
        let Some(cluster) = cluster(objects) else { return Ok(()) };
        self.security.load(&*self.home, cluster).await?;
        if !act {
            return Ok(());
        }
        let addresses = if cluster.extensions().is_secured() { self.fixed_addresses(objects) } else { Vec::new() };
        let has_running_nodes = observed.keys().any(|node| runs(observed, node));
        let outcome =
            self.security.reconcile(&*self.home, cluster, &addresses, has_running_nodes, (self.clock)()).await;
        if let Err(error) = outcome {
            self.security.note_failure(&error);
        }
        Ok(())
    }

    fn fixed_addresses(&self, objects: &[Object]) -> Vec<IpAddr> {
        let nodes = desired::desired(objects, &*self.home, &mut self.memory.clone()).nodes;
        nodes.values().map(|node| node.run.config.listen.kv.ip()).filter(|address| !address.is_unspecified()).collect()
    }

    pub(super) async fn deliver_bundle(
        &mut self,
        objects: &[Object],
        desired: &Desired,
        observed: &BTreeMap<String, Observed>,
    ) -> Result<(), H::Error> {
        let Some(cluster) = cluster(objects) else { return Ok(()) };
        let mut heard = self.watches.heard();
        heard.append(&mut self.layers.watches.heard());
        let target = |(name, node): (&String, &DesiredNode)| {
            let uri = runs(observed, name).then(|| self.admin_uri(&node.run_as_seen(observed.get(name))));
            let started =
                heard.get(name).and_then(|(status, at)| at.checked_sub(Duration::from_millis(status.uptime_ms)));
            (name.clone(), Target { role: node.run.role(), uri, started })
        };
        let nodes = desired.nodes.iter().chain(&self.layers.nodes);
        let targets = nodes.filter(|(_, node)| node.run.is_secured()).map(target).collect();
        // Only the fingerprint shows which Secret a node mounts. A node's own report could be a lie.
        let has_own_secret = |name: &String, seen: &Observed| {
            let wanted = self.layers.nodes.get(name).map(|node| &node.run.fingerprint);
            matches!(&seen.presence, Presence::Running { fingerprint, .. } if wanted == Some(fingerprint))
        };
        let others = observed.iter().filter(|(name, _)| runs(observed, name) && !desired.nodes.contains_key(*name));
        let sharing = others.filter(|(name, seen)| !has_own_secret(name, seen)).map(|(name, _)| name.clone()).collect();
        self.security.deliver(targets, sharing);
        self.security.describe_users(&*self.home, cluster, (self.clock)()).await
    }
}
