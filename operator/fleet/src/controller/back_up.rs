//! The part of a round that runs backups and the restore. It also runs while the cluster is paused.

use thermocline_crds::{Kind, Object};

use super::{Controller, secure};
use crate::chain;
use crate::home::Home;

impl<H: Home> Controller<H> {
    /// A failure here must not keep the rest of the round from running.
    pub(super) async fn back_up(&mut self, objects: &[Object]) {
        let Some(cluster) = secure::cluster(objects) else { return };
        let heard = self.watches.heard();
        self.backups.restore.observe(heard.values().filter_map(|(status, _)| status.restores.as_ref()));
        let has_leader = heard.values().flat_map(|(status, _)| &status.shards).any(|shard| shard.leads);
        let nodes = heard.keys().filter(|_| has_leader).filter_map(|node| self.watches.heard_at(node)).collect();
        if let Err(error) = self.backups.reconcile(&*self.home, cluster, nodes, &self.security.dialer, self.clock).await
        {
            let name = cluster.metadata.name.as_deref().unwrap_or_default();
            self.events.failed(Kind::StorageCluster, name, "CannotReconcileBackups", &chain(&error)).await;
        }
    }
}
