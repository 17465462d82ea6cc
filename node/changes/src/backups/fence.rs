//! Keeps the loads and checkpoints of a replaced restore from arriving after the delete.
//!
//! Both carry a fencing token, which every write of a restore's state outdates. A delete stores its state, and then has each
//! shard's leader drain the loads that have passed their check. The leader also raises the fence for clients, and drains their requests.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use thermocline_cluster::{Cluster, Feature, Lines, RestoreRecords};
use thermocline_kv::restore_fence::bypass;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::v1;
use thermocline_proto::v1::restores_client::RestoresClient;
use thermocline_shard::Epoch;

use super::{Backups, user_key};
use crate::calls::unavailable;

/// Requests that are still running after this long wait for a quorum or for space.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the records of restores, unless `token` is outdated. A request without a token passes.
pub(super) async fn check(cluster: &Cluster, token: u64) -> Result<RestoreRecords> {
    let records = cluster.restore_records().await.map_err(unavailable)?;
    if token != 0 && token != records.fencing_token() {
        return Err(ErrorKind::Precondition.error("another command has changed the state of the restore"));
    }
    Ok(records)
}

impl Backups {
    /// Fails unless every shard has a leader.
    pub(super) async fn shard_starts(&self) -> Result<Vec<Bytes>> {
        bypass(Box::pin(self.store.shard_starts())).await.map_err(|error| ErrorKind::Unavailable.error(error.message()))
    }

    /// Lets a restore that has just stored `state` rely on its fence. One that deletes has drained before that.
    pub(super) async fn await_fence(&self, state: &v1::RestoreState) -> Result<()> {
        if state.keys.is_none() || state.done || state.generation > 0 {
            return Ok(());
        }
        Box::pin(self.drain_all_shards()).await
    }

    /// A shard that splits or merges meanwhile refuses earlier loads by their epoch.
    pub(super) async fn drain_all_shards(&self) -> Result<()> {
        for key in self.shard_starts().await? {
            match self.drain_loads(key, true).await {
                // A leader of an earlier release neither checks tokens nor drains.
                Err(error) if error.kind() != ErrorKind::Unsupported => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    #[inline(never)]
    pub fn drain_loads(&self, key: Bytes, may_forward: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            user_key(&key)?;
            let Some((resident, _)) = self.led(&key) else {
                let request = &v1::DrainLoadsRequest { header: self.forwarded_header(), key };
                let send = |mut client: RestoresClient<_>| async move { client.drain_loads(request.clone()).await };
                return self.forward(may_forward, &request.key, Lines::restores, send).await.map(drop);
            };
            self.cluster.book.require(Feature::Restore).map_err(unavailable)?;
            drop(self.loads.write().await);
            self.cluster.restore_records().await.map_err(unavailable)?;
            if !self.cluster.announce_restores_to_quorum(&resident.replica().group()).await {
                return Err(ErrorKind::Unavailable
                    .error(format!("no quorum of {} has confirmed the restore's fence", resident.shard())));
            }
            let drained = tokio::time::timeout(DRAIN_TIMEOUT, self.cluster.book.restore_fence.drain()).await;
            drained.map_err(|_| ErrorKind::Unavailable.error("requests from before the restore are still running"))?;
            // A cancelled load or write may still be in the log. This entry follows it, and has no effect because of its epoch.
            resident.load(Epoch(u64::MAX), v1::LoadRecordsRequest::default()).await.map(drop).map_err(unavailable)
        })
    }
}
