//! The start time of the cluster's last complete backup, which each node stores for its metrics.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use prometheus::IntGauge;
use thermocline_engine::{ApplyBatch, Durability};
use thermocline_proto::v1;
use thermocline_shard::NodeId;
use tonic::Status;

use super::blocking;
use crate::cluster::Cluster;

/// A caller record of the engine. No record of a replica starts with this byte.
const KEY: &[u8] = b"\xfflast-backup";
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct LastBackup {
    cluster: Arc<Cluster>,
    seconds: IntGauge,
}

impl LastBackup {
    pub(super) fn open(cluster: Arc<Cluster>, seconds: IntGauge) -> Self {
        let stored = cluster.host.store().caller_meta(KEY).ok().flatten();
        seconds.set(stored.and_then(|bytes| bytes.try_into().ok()).map_or(0, i64::from_be_bytes));
        Self { cluster, seconds }
    }

    pub(super) async fn store(&self, seconds: i64) -> Result<(), Status> {
        self.seconds.set(seconds);
        let meta = vec![(KEY.into(), Some(seconds.to_be_bytes().to_vec().into()))];
        let (host, batch) = (Arc::clone(&self.cluster.host), ApplyBatch { entries: Vec::new(), meta });
        blocking(move || host.store().apply(&batch, Durability::Wal).map(drop)).await
    }

    /// An unreachable node keeps its older time, so queries take the maximum of all nodes.
    pub(super) async fn broadcast(&self, request: &v1::RecordBackupRequest) {
        let mut nodes = self.cluster.book.nodes();
        nodes.retain(|entry| NodeId(entry.node) != self.cluster.book.me());
        let calls = nodes.into_iter().map(|entry| async move {
            let mut client = self.cluster.lines.backups(NodeId(entry.node)).ok()?;
            tokio::time::timeout(TIMEOUT, client.record_backup(request.clone())).await.ok()
        });
        join_all(calls).await;
    }
}
