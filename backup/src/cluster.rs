//! Calls to a cluster's Backups and Cuts services. After a failure, the next attempt goes to another node.

use std::time::Duration;

use parking_lot::Mutex;
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::v1::cuts_client::CutsClient;
use thermocline_proto::{MAX_BACKUP_MESSAGE_BYTES, v1};
use thermocline_security::Authenticated;
use tonic::{Code, Response, Status};

use crate::error::{Error, Result};
use crate::progress::{Failure, Monitor};

/// Longer than a node holds back a load during a write stall.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) type Client = BackupsClient<Authenticated>;

/// The source of a backup, or the target of a restore.
pub struct Cluster {
    pub(crate) nodes: Box<dyn Fn() -> Vec<Authenticated> + Send + Sync>,
    /// The number of failovers, which selects the node, and the connection to it.
    current: Mutex<(usize, Option<Authenticated>)>,
    pub(crate) monitor: Monitor,
}

impl Cluster {
    /// `nodes` returns channels to the admin API of one or more nodes. It is called again after each failure.
    pub fn new(nodes: impl Fn() -> Vec<Authenticated> + Send + Sync + 'static, monitor: Monitor) -> Self {
        Self { nodes: Box::new(nodes), current: Mutex::default(), monitor }
    }

    /// The name of the backup whose restore has finished in this cluster.
    ///
    /// # Errors
    /// If the cluster is unavailable.
    pub async fn restored_from(&self) -> Result<Option<String>> {
        Ok(self
            .describe()
            .await?
            .restore
            .filter(|state| state.done)
            .map(|state| state.backup_name)
            .filter(|name| !name.is_empty()))
    }

    pub(crate) async fn describe(&self) -> Result<v1::ClusterDescription> {
        let send = |mut client: Client, request| async move { client.describe_cluster(request).await };
        self.call("read the cluster's state", v1::DescribeClusterRequest {}, send).await
    }

    /// Fails if a restore has run since `before` was read, so that a cut from that time may have a part of it.
    pub(crate) async fn ensure_no_restore_since(&self, before: &v1::ClusterDescription, copy: &str) -> Result<()> {
        let now = self.describe().await?;
        if now.restore == before.restore && now.fencing_token == before.fencing_token {
            return Ok(());
        }
        Err(Error::Restoring(format!("a restore into this cluster began during the {copy}; try again after it")))
    }

    pub(crate) async fn take_cut(&self, description: &v1::ClusterDescription) -> Result<v1::Cut> {
        let send = |channel: Authenticated, request| async move { cuts(channel).take_cut(request).await };
        self.call_on("take a consistent cut", v1::TakeCutRequest { header: header(description) }, send).await
    }

    pub(crate) async fn read_changes(
        &self,
        description: &v1::ClusterDescription,
        after: &v1::Positions,
        through: Option<&v1::Positions>,
    ) -> Result<v1::ReadChangesResponse> {
        let request = v1::ReadChangesRequest {
            header: header(description),
            after: Some(after.clone()),
            through: through.cloned(),
        };
        let send = |channel: Authenticated, request| async move { cuts(channel).read_changes(request).await };
        self.call_on("read changes", request, send).await
    }

    /// A `ttl` of zero drops the consumer.
    pub(crate) async fn retain_changes(
        &self,
        description: &v1::ClusterDescription,
        consumer: &str,
        after: Option<&v1::Positions>,
        ttl: Duration,
    ) -> Result<()> {
        let request = v1::RetainChangesRequest {
            header: header(description),
            consumer: consumer.to_owned(),
            after: after.cloned(),
            ttl_seconds: u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX),
        };
        let send = |channel: Authenticated, request| async move { cuts(channel).retain_changes(request).await };
        self.call_on("retain changes", request, send).await.map(drop)
    }

    /// Calls the Backups service.
    pub(crate) async fn call<R: Clone, T, Sent>(
        &self,
        attempt: &'static str,
        request: R,
        send: impl Fn(Client, R) -> Sent,
    ) -> Result<T>
    where
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let send = |channel: Authenticated, request: R| {
            send(Client::new(channel).max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES), request)
        };
        self.call_on(attempt, request, send).await
    }

    /// Calls any service on the admin port.
    pub(crate) async fn call_on<R: Clone, T, Sent>(
        &self,
        attempt: &'static str,
        request: R,
        send: impl Fn(Authenticated, R) -> Sent,
    ) -> Result<T>
    where
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let once = || async {
            let failovers = self.failovers();
            let response = in_time(async { send(self.channel()?, request.clone()).await }).await;
            response.map(Response::into_inner).map_err(|status| self.failed(failovers, attempt, status))
        };
        Box::pin(self.monitor.retry(once)).await
    }

    fn channel(&self) -> Result<Authenticated, Status> {
        let (failures, channel) = &mut *self.current.lock();
        if channel.is_none() {
            let nodes = (self.nodes)();
            *channel = nodes.get(*failures % nodes.len().max(1)).cloned();
        }
        channel.clone().ok_or_else(|| Status::unavailable("no node is reachable"))
    }

    pub(crate) fn failovers(&self) -> usize {
        self.current.lock().0
    }

    /// `failovers` is from the start of the call, so that concurrent calls to a dead node cause only one.
    pub(crate) fn failed(&self, failovers: usize, attempt: &'static str, status: Status) -> Failure {
        let mut current = self.current.lock();
        if current.0 == failovers {
            *current = (failovers + 1, None);
        }
        failure(attempt, status)
    }
}

/// Decides whether a call may be retried.
pub(crate) fn failure(attempt: &'static str, status: Status) -> Failure {
    let error = |status| Error::Cluster { attempt, status: Box::new(status) };
    match status.code() {
        Code::Unimplemented => {
            Failure::Permanent(error(Status::unimplemented("a node is standalone, or runs a version without backups")))
        }
        Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::DataLoss => Failure::Permanent(error(status)),
        _ => Failure::Transient(error(status)),
    }
}

fn cuts(channel: Authenticated) -> CutsClient<Authenticated> {
    CutsClient::new(channel).max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES)
}

pub(crate) fn header(description: &v1::ClusterDescription) -> Option<v1::BackupHeader> {
    Some(v1::BackupHeader { cluster_id: description.cluster_id.clone(), forwarded: false })
}

/// The restores that fence clients, and a whole one that an earlier release began.
pub(crate) fn unfinished_restores(description: &v1::ClusterDescription) -> impl Iterator<Item = &v1::RestoreState> {
    let listed = description.unfinished.as_ref().map_or(&[][..], |list| &list.restores);
    let is_listed = listed.iter().any(|state| state.keys == Some(v1::RestoredKeys::default()));
    listed.iter().chain(description.restore.as_ref().filter(|state| !state.done && !is_listed))
}

/// Fails while the cluster has only a part of a restore.
pub(crate) fn ensure_restored(description: &v1::ClusterDescription) -> Result<()> {
    let Some(state) = unfinished_restores(description).next() else { return Ok(()) };
    let keys = state.keys.clone().unwrap_or_default();
    Err(Error::Restoring(format!("a restore of {keys} into this cluster is unfinished; finish or abandon it first")))
}

pub(crate) async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("the node did not respond within {TIMEOUT:?}"));
    tokio::time::timeout(TIMEOUT, call).await.map_err(late)?
}
