//! `thermocline.v1.Backups`: [`export`] streams a shard's snapshot, [`load`] inserts records, and [`restore`] guards and tracks a restore.
//!
//! A call gets one attempt, here or over one hop. The caller retries.

mod destination;
mod export;
mod fence;
mod last_backup;
mod leftovers;
mod load;
mod placement;
mod prefix;
mod restore;
mod restores;
mod unfinished;
mod versions;

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use thermocline_engine::{Engine, EngineError};
use thermocline_kv::Store;
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::v1::backups_server::Backups;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ShardDescriptor};
use tokio::sync::{OwnedSemaphorePermit, RwLock, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

use self::last_backup::LastBackup;
use super::status;
use crate::cluster::{Cluster, LineError, Lines};
use crate::metrics::NodeMetrics;
use crate::telemetry::chain;

/// Exports and loads that a node runs at a time. Each holds a few messages in memory.
const MAX_TRANSFERS: usize = 4;

pub(crate) struct BackupsService {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    last_backup: LastBackup,
    transfers: Arc<Semaphore>,
    /// A load shares it from the check of its fencing token until it is applied.
    loads: RwLock<()>,
    /// Ends the exports, whose snapshots keep the engine open.
    stop: CancellationToken,
}

impl BackupsService {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        store: Arc<Store>,
        metrics: &NodeMetrics,
        stop: CancellationToken,
    ) -> Self {
        let last_backup = LastBackup::open(Arc::clone(&cluster), metrics.resources.last_backup.clone());
        Self {
            cluster,
            store,
            last_backup,
            transfers: Arc::new(Semaphore::new(MAX_TRANSFERS)),
            loads: RwLock::new(()),
            stop,
        }
    }

    fn accept(&self, header: &mut Option<v1::BackupHeader>) -> Result<bool, Status> {
        accept(&self.cluster, header)
    }

    fn admit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_| Status::resource_exhausted(format!("the node is serving {MAX_TRANSFERS} backups or restores"));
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
    ) -> Result<Response<T>, Status>
    where
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let mut refusal = Status::unavailable("the shard has no reachable leader");
        if !may_forward {
            return Err(refusal);
        }
        let v1::ShardRoute { mut replicas, leader, .. } = self.cluster.router.owner(key).await.map_err(unavailable)?;
        replicas.retain(|replica| !replica.witness && NodeId(replica.node) != self.cluster.book.me());
        replicas.sort_by_key(|replica| replica.node != leader);
        for replica in replicas {
            let Ok(client) = connect(&self.cluster.lines, NodeId(replica.node)) else { continue };
            match send(client).await {
                Err(status) if status.code() == Code::Unavailable => refusal = status,
                outcome => return outcome,
            }
        }
        self.cluster.router.forget(key);
        Err(refusal)
    }
}

#[tonic::async_trait]
impl Backups for BackupsService {
    type ExportShardStream = BoxStream<'static, Result<v1::ExportShardResponse, Status>>;

    async fn describe_cluster(
        &self,
        _: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::ClusterDescription>, Status> {
        let can_fence = self.cluster.can_fence_restores().await.map_err(unavailable)?;
        let records = self.cluster.restore_records().await.map_err(unavailable)?;
        let index = self.cluster.directory.shards_from(&[], 0).await.map_err(unavailable)?;
        let shards = index.iter().filter(|route| route.start < FIRST_OWN_KEY).count() as u64;
        Ok(Response::new(v1::ClusterDescription {
            cluster_id: self.cluster.id.clone(),
            shards,
            fencing_token: records.fencing_token(),
            restore: records.whole,
            prefix_restore: records.partial,
            unfinished: can_fence.then_some(records.unfinished),
        }))
    }

    async fn export_shard(
        &self,
        request: Request<v1::ExportShardRequest>,
    ) -> Result<Response<Self::ExportShardStream>, Status> {
        let mut request = request.into_inner();
        let may_forward = self.accept(&mut request.header)?;
        user_key(&request.start)?;
        if let Some((resident, descriptor)) = self.led(&request.start) {
            let range = descriptor.range.from_key(&request.start);
            return Ok(Response::new(self.export(&resident, range).await?.boxed()));
        }
        let request = &request;
        let send = |mut client: BackupsClient<_>| async move { client.export_shard(request.clone()).await };
        let stream = self.forward(may_forward, &request.start, Lines::backups, send).await?.into_inner();
        Ok(Response::new(stream.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    async fn record_backup(
        &self,
        request: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::RecordBackupResponse>, Status> {
        let mut request = request.into_inner();
        if self.accept(&mut request.header)? {
            self.last_backup.broadcast(&request).await;
        }
        self.last_backup.store(request.started_at_seconds).await?;
        Ok(Response::new(v1::RecordBackupResponse {}))
    }

    async fn begin_restore(&self, request: Request<v1::RestoreRequest>) -> Result<Response<v1::RestoreState>, Status> {
        let version_floor = versions::requested_floor(request.metadata())?;
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        let state = restore::begin(&self.cluster, &self.store, request.state.unwrap_or_default()).await?;
        self.await_fence(&state).await?;
        if let Some(version_floor) = version_floor {
            self.raise_versions(version_floor).await?;
        }
        Ok(Response::new(state))
    }

    async fn load_records(
        &self,
        request: Request<v1::LoadRecordsRequest>,
    ) -> Result<Response<v1::LoadRecordsResponse>, Status> {
        let mut request = request.into_inner();
        let may_forward = self.accept(&mut request.header)?;
        let (first_key, _permit) = (load::check(&request)?, self.admit()?);
        if let Some((resident, descriptor)) = self.led(&first_key) {
            let _loading = self.loads.read().await;
            let term = resident.replica().group().term;
            fence::check(&self.cluster, request.fencing_token).await?;
            leftovers::reclaim(&self.cluster, &self.store, &resident, &descriptor.range, &request.records).await?;
            return load::propose(&self.cluster, &resident, &descriptor, term, request).await.map(Response::new);
        }
        let request = &request;
        let send = |mut client: BackupsClient<_>| async move { client.load_records(request.clone()).await };
        Ok(Response::new(self.forward(may_forward, &first_key, Lines::backups, send).await?.into_inner()))
    }

    async fn advance_restore(
        &self,
        request: Request<v1::RestoreRequest>,
    ) -> Result<Response<v1::RestoreState>, Status> {
        let mut request = request.into_inner();
        self.accept(&mut request.header)?;
        restore::advance(&self.cluster, request.state.unwrap_or_default(), request.fencing_token)
            .await
            .map(Response::new)
    }
}

/// Checks the cluster id, and marks the request for its next hop. Returns whether it may take one.
pub(crate) fn accept(cluster: &Cluster, header: &mut Option<v1::BackupHeader>) -> Result<bool, Status> {
    let header = header.as_mut().ok_or_else(|| Status::invalid_argument("header is missing"))?;
    if header.cluster_id != cluster.id {
        // A pod may have taken over the address of a node of the caller's cluster.
        return Err(Status::unavailable(format!("this node belongs to another cluster, {}", cluster.id)));
    }
    Ok(!std::mem::replace(&mut header.forwarded, true))
}

fn user_key(key: &[u8]) -> Result<(), Status> {
    if key < FIRST_OWN_KEY { Ok(()) } else { Err(Status::invalid_argument("keys from FF FF on are the cluster's own")) }
}

fn unavailable(error: impl std::error::Error + 'static) -> Status {
    Status::unavailable(chain(&error))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(unavailable)?.map_err(|error| status::of_engine(&error))
}
