//! Takes and checks cuts without a backup.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use thermocline_client::Authenticated;
use thermocline_harness::{Bank, Cluster, NODES};
use thermocline_proto::replica::v1::cut_peers_client::CutPeersClient;
use thermocline_proto::replica::v1::{CollectRequest, CollectRound};
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::v1::cuts_client::CutsClient;
use thermocline_proto::v1::record_change::Kind;
use thermocline_proto::{CLUSTER_METADATA, v1};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

const RETRY_TIME: Duration = Duration::from_mins(2);
const INTERVAL: Duration = Duration::from_millis(100);

/// Calls one node, and outlasts its restart.
pub(super) struct Caller {
    cuts: CutsClient<Authenticated>,
    header: v1::BackupHeader,
}

impl Caller {
    pub(super) async fn connect(cluster: &Cluster, node: &str) -> Result<Self> {
        let channel = cluster.channel(cluster.admin(node)?)?;
        let describe =
            || async { BackupsClient::new(channel.clone()).describe_cluster(v1::DescribeClusterRequest {}).await };
        let header = v1::BackupHeader { cluster_id: retry(describe).await?.cluster_id, ..Default::default() };
        Ok(Self { cuts: CutsClient::new(channel), header })
    }

    pub(super) async fn cut(&self) -> Result<v1::Cut> {
        let request = v1::TakeCutRequest { header: Some(self.header.clone()) };
        retry(|| async { self.cuts.clone().take_cut(request.clone()).await }).await
    }

    /// Holds a node's leaders for as long as it allows, and never releases them.
    pub(super) async fn hold(&self, cluster: &Cluster, node: &str) -> Result<()> {
        let [.., peer_port] = cluster.site.ports;
        let mut peer = CutPeersClient::new(cluster.channel((cluster.kv(node)?.ip(), peer_port).into())?);
        let mut replicas = Vec::new();
        for round in [CollectRound::Probe, CollectRound::Hold] {
            let mut request =
                Request::new(CollectRequest { round: round.into(), replicas, hold_ms: u64::MAX, ..Default::default() });
            request.metadata_mut().insert(CLUSTER_METADATA, self.header.cluster_id.parse()?);
            replicas = peer.collect(request).await?.into_inner().shards.iter().map(|shard| shard.replica).collect();
            ensure!(!replicas.is_empty(), "{node} leads no shard");
        }
        Ok(())
    }

    /// Sums the accounts at one cut after the other. Returns each cut's pause, and whether it had pending changes.
    async fn check(self, mut after: Option<v1::Positions>, done: CancellationToken) -> Result<Vec<(u64, bool)>> {
        let (mut accounts, mut cuts) = (BTreeMap::new(), Vec::new());
        while cuts.len() < 20 || !done.is_cancelled() {
            let (cut, mut caught_up) = (self.cut().await?, false);
            while !caught_up {
                let header = Some(self.header.clone());
                let request = v1::ReadChangesRequest { header, after, through: cut.positions.clone() };
                let read = retry(|| async { self.cuts.clone().read_changes(request.clone()).await }).await?;
                ensure!(read.gaps.is_empty(), "{request:?} has the gaps {:?}", read.gaps);
                apply(&mut accounts, &read.changes)?;
                (after, caught_up) = (read.cursor, read.caught_up);
            }
            let mut state = accounts.clone();
            apply(&mut state, &cut.pending)?;
            ensure!(state.values().sum::<i64>() == Bank::TOTAL, "{cut:?} has the accounts {state:?}");
            cuts.push((cut.pause_us, !cut.pending.is_empty()));
            sleep(INTERVAL).await;
        }
        Ok(cuts)
    }
}

/// Checks the total of a [`Bank`] at several cuts a second.
pub(super) struct Checker {
    task: JoinHandle<Result<Vec<(u64, bool)>>>,
    done: CancellationToken,
}

impl Checker {
    /// Starts the bank too, whose writes must be the only ones from now on.
    pub(super) async fn start(cluster: &Cluster) -> Result<(Bank, Self)> {
        let (caller, done) = (Caller::connect(cluster, NODES[1]).await?, CancellationToken::new());
        let header = Some(caller.header.clone());
        let request = v1::RetainChangesRequest { header, consumer: "checker".into(), after: None, ttl_seconds: 1000 };
        retry(|| async { caller.cuts.clone().retain_changes(request.clone()).await }).await?;
        let origin = caller.cut().await?.positions;
        let bank = Bank::start(cluster).await?;
        Ok((bank, Self { task: tokio::spawn(caller.check(origin, done.clone())), done }))
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.done.cancel();
        let mut cuts = self.task.await?.context("the checker of cuts has failed")?;
        cuts.sort_unstable();
        let pending = cuts.iter().filter(|(_, has_pending)| *has_pending).count();
        let [median, p99, max] = [50, 99, 100].map(|percent| cuts[(cuts.len() - 1) * percent / 100].0);
        println!(
            "{} cuts, {pending} with pending changes; pauses in us: median {median}, p99 {p99}, max {max}",
            cuts.len()
        );
        Ok(())
    }
}

fn apply(accounts: &mut BTreeMap<Bytes, i64>, changes: &[v1::RecordChange]) -> Result<()> {
    for change in changes {
        let Some(Kind::Put(record)) = &change.kind else { bail!("{change:?} is no transfer") };
        accounts.insert(record.key.clone(), std::str::from_utf8(&record.value)?.parse()?);
    }
    Ok(())
}

async fn retry<T, F: Future<Output = Result<Response<T>, Status>>>(call: impl Fn() -> F) -> Result<T> {
    let started = Instant::now();
    loop {
        match call().await {
            Err(status) if started.elapsed() < RETRY_TIME => println!("retrying after {status}"),
            outcome => return Ok(outcome?.into_inner()),
        }
        sleep(5 * INTERVAL).await;
    }
}
