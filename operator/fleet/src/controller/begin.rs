//! The part of a round that begins a cluster with shards.

use thermocline_crds::{Kind, Object};
use thermocline_proto::{AWAIT_RESTORE_METADATA, v1};

use super::Controller;
use crate::backups::awaits_restore;
use crate::begin::{self, Begin};
use crate::desired::Desired;
use crate::home::Home;
use crate::roster;
use crate::watch::{self, CALL};

/// Beginning makes two groups, each of which elects a leader.
const PATIENCE: std::time::Duration = CALL.saturating_mul(6);

impl<H: Home> Controller<H> {
    /// Whether the cluster object was written.
    pub(super) async fn begin(&mut self, objects: &[Object], desired: &Desired) -> Result<bool, H::Error> {
        if desired.paused {
            return Ok(false);
        }
        // Also those of pools that are not declared now, where they could have the data.
        let counts = |node: &String| self.memory.has_begun || desired.nodes.contains_key(node);
        let is_active = |node: &String| roster::is_active(&self.memory.rosters, node);
        let listed: Vec<String> = roster::listed(&self.memory.rosters).filter(is_active).filter(counts).collect();
        let nodes: Vec<&str> = listed.iter().map(String::as_str).collect();
        let Some(cluster) = super::secure::cluster(objects) else { return Ok(false) };
        let name = cluster.metadata.name.clone().unwrap_or_default();
        let begun_on = cluster.status.as_ref().and_then(|status| status.begun_on.clone());
        let stays = |name: &&str| desired.nodes.get(*name).is_some_and(|node| !node.leaves);
        let (staying, statuses) = (Vec::from_iter(nodes.iter().copied().filter(stays)), self.watches.latest());
        match begin::next(&nodes, begun_on.as_deref(), &statuses) {
            Begin::Nothing => {}
            Begin::Initialize(node) if !begin::may_initialize(&node, &staying, &statuses) => {}
            Begin::Claim(node) => {
                self.home.claim_beginning(&name, &node).await?;
                return Ok(true);
            }
            Begin::Initialize(node) => {
                let id = cluster.metadata.uid.clone().unwrap_or_default();
                match self.initialize(&node, id, awaits_restore(cluster)).await {
                    Ok(()) => {
                        self.events
                            .note(Kind::StorageCluster, &name, "Begun", &format!("bootstrapped the cluster on {node}"))
                            .await
                    }
                    Err(reason) => self.events.failed(Kind::StorageCluster, &name, "BeginRefused", &reason).await,
                }
            }
        }
        Ok(false)
    }

    async fn initialize(&self, node: &str, cluster_id: String, awaits_restore: bool) -> Result<(), String> {
        let uri = self.watches.heard_at(node).ok_or_else(|| format!("{node} is unreachable"))?;
        let mut client = watch::admin_with(&self.security.dialer, &uri).map_err(|error| error.to_string())?;
        let mut request = tonic::Request::new(v1::InitializeRequest { cluster_id });
        if awaits_restore {
            request.metadata_mut().insert(AWAIT_RESTORE_METADATA, 1.into());
        }
        match tokio::time::timeout(PATIENCE, client.initialize(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("no response within {PATIENCE:?}")),
        }
    }
}
