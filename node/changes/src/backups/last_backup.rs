//! The start time of the cluster's last complete backup, which each node stores for its metrics.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use thermocline_cluster::Cluster;
use thermocline_engine::{ApplyBatch, Durability};
use thermocline_kv::Result;
use thermocline_proto::v1;

use super::Backups;
use crate::calls::{blocking, broadcast};

/// A caller record of the engine. No record of a replica starts with this byte.
const KEY: &[u8] = b"\xfflast-backup";
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn stored(cluster: &Cluster) -> i64 {
    let stored = cluster.host.store().caller_meta(KEY).ok().flatten();
    stored.and_then(|bytes| bytes.try_into().ok()).map_or(0, i64::from_be_bytes)
}

impl Backups {
    /// An unreachable node keeps its older time, so queries take the maximum of all nodes.
    #[inline(never)]
    pub fn record_backup<'a>(
        &'a self,
        request: &'a v1::RecordBackupRequest,
        may_forward: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (lines, seconds) = (&self.cluster.lines, request.started_at_seconds);
            if may_forward {
                let call = |node| async move { lines.backups(node).ok()?.record_backup(request.clone()).await.ok() };
                broadcast(&self.cluster, TIMEOUT, call).await;
            }
            self.last_backup.set(seconds);
            let meta = vec![(KEY.into(), Some(seconds.to_be_bytes().to_vec().into()))];
            let (host, batch) = (Arc::clone(&self.cluster.host), ApplyBatch { entries: Vec::new(), meta });
            blocking(move || host.store().apply(&batch, Durability::Wal).map(drop)).await
        })
    }
}
