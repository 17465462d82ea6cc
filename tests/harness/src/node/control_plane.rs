//! The Admin API of a cluster's nodes, for tests that take the controller's place.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use thermocline_proto::v1::{self, admin_client::AdminClient, change_shard_request::Change};
use tonic::{Code, Status};

use super::connect;
use crate::eventually;

/// The `shards.clusterId` of nodes without a supervisor.
pub const CLUSTER_ID: &str = "test-1";
/// The shard of the cluster's own keys.
pub const META: u64 = 0;
/// The shard of all users' keys, until it splits.
pub const FIRST: u64 = 1;

static NEXT_JOB: AtomicU64 = AtomicU64::new(1);

/// The admin ports of a cluster. A node is named by its index.
#[derive(Debug, Clone)]
pub struct ControlPlane {
    addresses: Vec<SocketAddr>,
    timeout: Duration,
    terms: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl ControlPlane {
    /// A node that reports no status within `timeout` counts as down.
    pub fn new(addresses: Vec<SocketAddr>, timeout: Duration) -> Self {
        Self { addresses, timeout, terms: Arc::default() }
    }

    /// Initializes the cluster, with data replicas on the first two nodes and a witness on the third.
    pub async fn bootstrap(&self) {
        let initialize = async || {
            let request = v1::InitializeRequest { cluster_id: CLUSTER_ID.to_owned() };
            anyhow::Ok(AdminClient::new(connect(self.addresses[0]).await?).initialize(request).await?)
        };
        eventually("the cluster is initialized", &initialize).await.unwrap();
        initialize().await.context("a repeated request must succeed").unwrap();
        for shard in [META, FIRST] {
            for (index, witness) in [(1, false), (2, true)] {
                let node = status(self.addresses[index]).await.unwrap().node_id;
                let add = |job| Change::AddReplica(v1::AddReplica { job, node, witness, bytes_per_second: 0 });
                self.run_job(shard, add).await;
            }
        }
    }

    /// The status of each node that is up, in order.
    pub async fn statuses(&self) -> Vec<(usize, v1::NodeStatus)> {
        let ask = |node: usize| async move {
            Some((node, tokio::time::timeout(self.timeout, status(self.addresses[node])).await.ok()?.ok()?))
        };
        let statuses: Vec<_> = join_all((0..self.addresses.len()).map(ask)).await.into_iter().flatten().collect();
        let mut terms = self.terms.lock().unwrap();
        for led in statuses.iter().flat_map(|(_, status)| &status.shards).filter(|shard| shard.leads) {
            let newest = terms.entry(led.shard).or_default();
            *newest = led.term.max(*newest);
        }
        statuses
    }

    /// The newest term in which any status has shown a leader of the shard.
    pub fn newest_term(&self, shard: u64) -> u64 {
        self.terms.lock().unwrap().get(&shard).copied().unwrap_or(0)
    }

    /// The node and the report of each shard's leader. Of two leaders, that of the later term counts.
    pub async fn leaders(&self) -> BTreeMap<u64, (usize, v1::ShardStatus)> {
        let statuses = self.statuses().await.into_iter();
        let replicas = statuses.flat_map(|(node, status)| status.shards.into_iter().map(move |shard| (node, shard)));
        let mut leaders: Vec<_> = replicas.filter(|(_, replica)| replica.leads).collect();
        leaders.sort_by_key(|(_, replica)| replica.term);
        leaders.into_iter().map(|(node, replica)| (replica.shard, (node, replica))).collect()
    }

    /// One of [`Self::leaders`].
    pub async fn led(&self, shard: u64) -> Option<(usize, v1::ShardStatus)> {
        self.leaders().await.remove(&shard)
    }

    /// Asks the shard's leader once.
    pub async fn try_change(&self, shard: u64, change: Change) -> Result<v1::ChangeShardResponse, Status> {
        let (leader, _) = self.led(shard).await.ok_or_else(|| Status::unavailable("the shard has no leader"))?;
        let channel = connect(self.addresses[leader]).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = v1::ChangeShardRequest { shard, epoch: 0, change: Some(change) };
        Ok(AdminClient::new(channel).change_shard(request).await?.into_inner())
    }

    /// Retries a change until a leader accepts it. A final refusal fails the test.
    pub async fn change(&self, shard: u64, change: Change) -> v1::ChangeShardResponse {
        eventually("the leader changes the shard", async || match self.try_change(shard, change.clone()).await {
            Err(status) if status.code() == Code::Unavailable => None,
            // A node that others have not heard of yet.
            Err(status) if status.message().contains("is not a known member") => None,
            response => Some(response.unwrap()),
        })
        .await
    }

    /// An unused job id.
    pub fn next_job() -> u64 {
        NEXT_JOB.fetch_add(1, Ordering::Relaxed)
    }

    /// Starts a job, and waits until it is done.
    pub async fn run_job(&self, shard: u64, change: impl FnOnce(u64) -> Change) {
        let job = Self::next_job();
        self.change(shard, change(job)).await;
        eventually("the job is done", async || self.is_done(shard, job).await).await;
    }

    /// Whether a job has ended. Any outcome but `Done` fails the test.
    pub async fn is_done(&self, shard: u64, job: u64) -> bool {
        let Some((_, status)) = self.led(shard).await else { return false };
        let ended = status.ended.into_iter().find(|ended| ended.job == job);
        ended.inspect(|ended| assert_eq!(ended.outcome, "Done", "{}", ended.message)).is_some()
    }
}

pub(super) async fn status(admin: SocketAddr) -> Result<v1::NodeStatus> {
    let request = v1::StatusRequest { interval_ms: 0, once: true };
    let mut stream = AdminClient::new(connect(admin).await?).status(request).await?.into_inner();
    stream.message().await?.context("the stream is empty")
}
