//! A node's side of backups: [`export`] streams a shard's snapshot, [`load`] inserts records, and [`restore`] guards and tracks a restore.
//!
//! A call gets one attempt, here or over one hop. The caller retries. A request that may take a hop must be marked as forwarded.

mod destination;
mod export;
mod fence;
mod last_backup;
mod leftovers;
mod load;
mod placement;
mod prefix;
mod restore;
mod unfinished;

use std::sync::Arc;

use futures::future::BoxFuture;
use prometheus::IntGauge;
use thermocline_cluster::{Cluster, LineError, Lines};
use thermocline_engine::Engine;
use thermocline_kv::{ErrorKind, Result, Store};
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ShardDescriptor};
use tokio::sync::{OwnedSemaphorePermit, RwLock, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Response, Status};

pub use self::placement::LocalAdmin;
use crate::calls::unavailable;

/// Exports and loads that a node runs at a time. Each holds a few messages in memory.
const MAX_TRANSFERS: usize = 4;

pub struct Backups {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    admin: Arc<dyn LocalAdmin>,
    last_backup: IntGauge,
    transfers: Arc<Semaphore>,
    /// A load shares it from the check of its fencing token until it is applied.
    loads: RwLock<()>,
    /// Ends the exports, whose snapshots keep the engine open.
    stop: CancellationToken,
}

impl Backups {
    pub fn new(
        cluster: Arc<Cluster>,
        store: Arc<Store>,
        admin: Arc<dyn LocalAdmin>,
        last_backup: IntGauge,
        stop: CancellationToken,
    ) -> Self {
        last_backup.set(last_backup::stored(&cluster));
        let transfers = Arc::new(Semaphore::new(MAX_TRANSFERS));
        Self { cluster, store, admin, last_backup, transfers, loads: RwLock::new(()), stop }
    }

    fn forwarded_header(&self) -> Option<v1::BackupHeader> {
        Some(v1::BackupHeader { cluster_id: self.cluster.id.clone(), forwarded: true })
    }

    fn admit(&self) -> Result<OwnedSemaphorePermit> {
        let busy = |_| ErrorKind::Overloaded.error(format!("the node is serving {MAX_TRANSFERS} backups or restores"));
        Arc::clone(&self.transfers).try_acquire_owned().map_err(busy)
    }

    /// The shard of a key, if this node leads it.
    fn led(&self, key: &[u8]) -> Option<(Arc<Resident<Engine>>, ShardDescriptor)> {
        let resident = self.cluster.host.owner(key).filter(|resident| resident.replica().leads())?;
        let descriptor = resident.descriptor().filter(|descriptor| descriptor.range.contains(key))?;
        Some((resident, descriptor))
    }

    /// Tries the data replicas of a key's shard, the known leader first.
    async fn forward<C, T, Sent>(
        &self,
        may_forward: bool,
        key: &[u8],
        connect: fn(&Lines, NodeId) -> Result<C, LineError>,
        send: impl Fn(C) -> Sent,
    ) -> Result<T>
    where
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let mut refusal = ErrorKind::Unavailable.error("the shard has no reachable leader");
        if !may_forward {
            return Err(refusal);
        }
        let v1::ShardRoute { mut replicas, leader, .. } = self.cluster.router.owner(key).await.map_err(unavailable)?;
        replicas.retain(|replica| !replica.witness && NodeId(replica.node) != self.cluster.book.me());
        replicas.sort_by_key(|replica| replica.node != leader);
        for replica in replicas {
            let Ok(client) = connect(&self.cluster.lines, NodeId(replica.node)) else { continue };
            match send(client).await {
                Err(status) if status.code() == Code::Unavailable => refusal = status.into(),
                outcome => return Ok(outcome?.into_inner()),
            }
        }
        self.cluster.router.forget(key);
        Err(refusal)
    }

    #[inline(never)]
    pub fn describe_cluster(&self) -> BoxFuture<'_, Result<v1::ClusterDescription>> {
        Box::pin(async move {
            let can_fence = self.cluster.can_fence_restores().await.map_err(unavailable)?;
            let records = self.cluster.restore_records().await.map_err(unavailable)?;
            let index = self.cluster.directory.shards_from(&[], 0).await.map_err(unavailable)?;
            let shards = index.iter().filter(|route| route.start < FIRST_OWN_KEY).count() as u64;
            Ok(v1::ClusterDescription {
                cluster_id: self.cluster.id.clone(),
                shards,
                fencing_token: records.fencing_token(),
                restore: records.whole,
                prefix_restore: records.partial,
                unfinished: can_fence.then_some(records.unfinished),
                node: self.cluster.book.me().0,
            })
        })
    }
}

fn user_key(key: &[u8]) -> Result<()> {
    if key < FIRST_OWN_KEY { Ok(()) } else { Err(ErrorKind::Invalid.error("keys from FF FF on are the cluster's own")) }
}
