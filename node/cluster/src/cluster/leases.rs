//! Decides whether this node's leaders confirm reads by lease.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::chain;
use thermocline_node_config::ReadConfirmation;
use thermocline_shard::raft::Leases;

use super::Cluster;
use crate::membership::Feature;

const RETRY: Duration = Duration::from_millis(250);

#[doc(hidden)]
impl Cluster {
    pub const fn leases(&self) -> &Leases {
        &self.wire.leases
    }

    /// Applies the configured read confirmation, or else the cluster's default, once all nodes grant leases.
    pub async fn confirm_reads_by(self: Arc<Self>, configured: Option<ReadConfirmation>) {
        while self.book.require(Feature::Leases).is_err() {
            tokio::time::sleep(RETRY).await;
        }
        let uses_leases = match configured {
            Some(configured) => configured == ReadConfirmation::Lease,
            None => self.defaults_to_leases().await,
        };
        self.leases().set_enabled(uses_leases);
        tracing::info!(by = if uses_leases { "lease" } else { "quorum" }, "leaders confirm reads");
    }

    async fn defaults_to_leases(&self) -> bool {
        loop {
            match self.directory.defaults_to_leases().await {
                Ok(found) => return found,
                Err(error) => tracing::debug!(error = chain(&error), "cannot read the default read confirmation"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}
