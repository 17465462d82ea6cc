//! The services that a backup or a restore calls: `Backups`, `Restores` and `Cuts`, and `CutPeers` between nodes.

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use thermocline_changes::{Backups, Cuts, Feed, LocalAdmin};
use thermocline_kv::Result;
use thermocline_proto::replica::v1::{CollectRequest, CollectResponse, cut_peers_server};
use thermocline_proto::v1::admin_server::Admin;
use thermocline_proto::{VERSION_FLOOR_METADATA, v1};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::admin::AdminService;
use super::{Reply, limits};

pub(crate) struct BackupsService {
    pub(crate) cluster_id: String,
    pub(crate) backups: Backups,
    pub(crate) cuts: Cuts,
    pub(crate) feed: Feed,
    pub(crate) stop: CancellationToken,
}

impl BackupsService {
    /// Checks the cluster id, and marks the request for its next hop. Returns whether it may take one.
    fn accept(&self, header: &mut Option<v1::BackupHeader>) -> Result<bool, Status> {
        let header = header.as_mut().ok_or_else(|| Status::invalid_argument("header is missing"))?;
        if header.cluster_id != self.cluster_id {
            // A pod may have taken over the address of a node of the caller's cluster.
            return Err(Status::unavailable(format!("this node belongs to another cluster, {}", self.cluster_id)));
        }
        Ok(!std::mem::replace(&mut header.forwarded, true))
    }

    async fn until_shutdown<T>(&self, call: impl Future<Output = Result<T>>) -> Reply<T> {
        let outcome = self.stop.run_until_cancelled(Box::pin(call)).await;
        Ok(Response::new(outcome.ok_or_else(|| Status::unavailable("the node is shutting down"))??))
    }
}

fn requested_floor(metadata: &MetadataMap) -> Result<Option<u64>, Status> {
    let Some(text) = metadata.get(VERSION_FLOOR_METADATA) else { return Ok(None) };
    let floor = text.to_str().ok().and_then(|text| text.parse().ok());
    floor.map(Some).ok_or_else(|| Status::invalid_argument(format!("{VERSION_FLOOR_METADATA} must be a number")))
}

#[tonic::async_trait]
impl v1::backups_server::Backups for BackupsService {
    type ExportShardStream = BoxStream<'static, Result<v1::ExportShardResponse, Status>>;

    async fn describe_cluster(&self, _: Request<v1::DescribeClusterRequest>) -> Reply<v1::ClusterDescription> {
        Ok(Response::new(self.backups.describe_cluster().await?))
    }

    async fn export_shard(&self, mut request: Request<v1::ExportShardRequest>) -> Reply<Self::ExportShardStream> {
        let may_forward = self.accept(&mut request.get_mut().header)?;
        Ok(Response::new(self.backups.export(request.get_ref(), may_forward).await?.err_into().boxed()))
    }

    async fn record_backup(&self, mut request: Request<v1::RecordBackupRequest>) -> Reply<v1::RecordBackupResponse> {
        let may_forward = self.accept(&mut request.get_mut().header)?;
        self.backups.record_backup(request.get_ref(), may_forward).await?;
        Ok(Response::new(v1::RecordBackupResponse {}))
    }

    async fn begin_restore(&self, mut request: Request<v1::RestoreRequest>) -> Reply<v1::RestoreState> {
        let floor = requested_floor(request.metadata())?;
        self.accept(&mut request.get_mut().header)?;
        Ok(Response::new(self.backups.begin_restore(request.into_inner().state.unwrap_or_default(), floor).await?))
    }

    async fn load_records(&self, mut request: Request<v1::LoadRecordsRequest>) -> Reply<v1::LoadRecordsResponse> {
        let may_forward = self.accept(&mut request.get_mut().header)?;
        for record in &request.get_ref().records {
            limits::key("records.key", &record.key)?;
            limits::value("records.value", &record.value)?;
        }
        Ok(Response::new(self.backups.load(request.into_inner(), may_forward).await?))
    }

    async fn advance_restore(&self, mut request: Request<v1::RestoreRequest>) -> Reply<v1::RestoreState> {
        self.accept(&mut request.get_mut().header)?;
        let v1::RestoreRequest { state, fencing_token, .. } = request.into_inner();
        Ok(Response::new(self.backups.advance_restore(state.unwrap_or_default(), fencing_token).await?))
    }
}

#[tonic::async_trait]
impl v1::restores_server::Restores for BackupsService {
    async fn count_keys(&self, mut request: Request<v1::CountKeysRequest>) -> Reply<v1::CountKeysResponse> {
        self.accept(&mut request.get_mut().header)?;
        let v1::CountKeysRequest { prefix, ranges, .. } = request.into_inner();
        Ok(Response::new(self.backups.count_keys(&v1::RestoredKeys { prefix, ranges }).await?))
    }

    async fn delete_keys(&self, mut request: Request<v1::DeleteKeysRequest>) -> Reply<v1::DeleteKeysResponse> {
        self.accept(&mut request.get_mut().header)?;
        self.backups.delete_keys(request.into_inner()).await?;
        Ok(Response::new(v1::DeleteKeysResponse {}))
    }

    async fn drain_loads(&self, mut request: Request<v1::DrainLoadsRequest>) -> Reply<v1::DrainLoadsResponse> {
        let may_forward = self.accept(&mut request.get_mut().header)?;
        self.backups.drain_loads(request.into_inner().key, may_forward).await?;
        Ok(Response::new(v1::DrainLoadsResponse {}))
    }

    async fn set_restore_state(
        &self,
        mut request: Request<v1::SetRestoreStateRequest>,
    ) -> Reply<v1::SetRestoreStateResponse> {
        self.accept(&mut request.get_mut().header)?;
        self.backups.set_restore_state(request.into_inner()).await?;
        Ok(Response::new(v1::SetRestoreStateResponse {}))
    }

    async fn describe_placement(
        &self,
        mut request: Request<v1::DescribePlacementRequest>,
    ) -> Reply<v1::ClusterPlacement> {
        self.accept(&mut request.get_mut().header)?;
        Ok(Response::new(self.backups.describe_placement(request.get_ref().replaced.as_ref()).await?))
    }

    async fn describe_keys(&self, mut request: Request<v1::DescribeKeysRequest>) -> Reply<v1::DescribeKeysResponse> {
        self.accept(&mut request.get_mut().header)?;
        Ok(Response::new(self.backups.describe_keys(&request.into_inner().keys.unwrap_or_default()).await?))
    }

    async fn announce_restores(
        &self,
        mut request: Request<v1::AnnounceRestoresRequest>,
    ) -> Reply<v1::AnnounceRestoresResponse> {
        self.accept(&mut request.get_mut().header)?;
        self.backups.learn_restores(&request.into_inner().unfinished.unwrap_or_default())?;
        Ok(Response::new(v1::AnnounceRestoresResponse {}))
    }

    async fn relay_shard_change(
        &self,
        mut request: Request<v1::RelayShardChangeRequest>,
    ) -> Reply<v1::RelayShardChangeResponse> {
        self.accept(&mut request.get_mut().header)?;
        let v1::RelayShardChangeRequest { node, change, .. } = request.into_inner();
        let change = change.ok_or_else(|| Status::invalid_argument("change is missing"))?;
        let failure = self.backups.change_shard(node, change).await.err().map(|error| error.to_string());
        Ok(Response::new(v1::RelayShardChangeResponse { error: failure.unwrap_or_default() }))
    }
}

#[tonic::async_trait]
impl v1::cuts_server::Cuts for BackupsService {
    async fn take_cut(&self, mut request: Request<v1::TakeCutRequest>) -> Reply<v1::Cut> {
        self.accept(&mut request.get_mut().header)?;
        self.until_shutdown(self.cuts.take_cut()).await
    }

    async fn read_changes(&self, mut request: Request<v1::ReadChangesRequest>) -> Reply<v1::ReadChangesResponse> {
        self.accept(&mut request.get_mut().header)?;
        self.until_shutdown(self.feed.read_changes(request.get_ref())).await
    }

    async fn retain_changes(&self, mut request: Request<v1::RetainChangesRequest>) -> Reply<v1::RetainChangesResponse> {
        let may_forward = self.accept(&mut request.get_mut().header)?;
        self.feed.retain_changes(request.into_inner(), may_forward).await?;
        Ok(Response::new(v1::RetainChangesResponse {}))
    }
}

#[tonic::async_trait]
impl cut_peers_server::CutPeers for BackupsService {
    async fn collect(&self, request: Request<CollectRequest>) -> Reply<CollectResponse> {
        Ok(Response::new(self.cuts.collect(request.into_inner()).await?))
    }
}

#[tonic::async_trait]
impl LocalAdmin for AdminService {
    async fn node_status(&self) -> Option<v1::NodeStatus> {
        let request = Request::new(v1::StatusRequest { interval_ms: 0, once: true });
        self.status(request).await.ok()?.into_inner().next().await?.ok()
    }

    async fn change(&self, request: v1::ChangeShardRequest) -> Result<()> {
        Ok(self.change_shard(Request::new(request)).await.map(drop)?)
    }
}
