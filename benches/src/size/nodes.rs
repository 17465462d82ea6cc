//! The cluster under measurement.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use thermocline_client::{Client, ScanOptions};
use thermocline_harness::{Process, Site, eventually};
use thermocline_proto::v1::change_shard_request::Change;
use thermocline_proto::{FIRST_OWN_KEY, v1};

use super::dataset::{Checksum, Dataset, RECORD_BYTES};
use crate::cluster::{Cluster, FIRST_SHARD};
use crate::fleet::{self, Fleet};
use crate::tiers::devices::{Device, Devices, Traffic};

pub const MEMORY_MIB: u64 = 512;
/// The shortest `nodeLostAfter`.
pub const LOST_AFTER: Duration = Duration::from_secs(10);
pub const POLL: Duration = Duration::from_millis(200);
/// Catches hangs.
pub const TIMEOUT: Duration = Duration::from_secs(3600);
/// The longest wait for moves and compactions.
pub const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(300);
const MANIFESTS: &str = include_str!("../../manifests/size.yaml.in");
const REDIS_PORT: u16 = 26_379;

/// Dropping it stops the nodes and removes their data.
pub struct Nodes {
    pub fleet: Fleet,
    pub client: Client,
    /// They count I/O, and delay nothing.
    devices: Devices,
    _directory: TempDir,
}

impl Nodes {
    /// Starts three empty nodes with room for the data set.
    pub async fn start(thermoctl: Option<&Path>, parent: &Path, dataset: Dataset) -> Result<Self> {
        let directory = tempfile::tempdir_in(parent).context("create a directory for the nodes")?;
        let data_mib = (dataset.records * RECORD_BYTES as u64) >> 20;
        let fields = [
            ("@FAST_MIB@", (data_mib / 50).max(64)),
            ("@SLOW_MIB@", (data_mib * 4).max(2048)),
            ("@MEMORY_MIB@", MEMORY_MIB),
            ("@LOST_SECONDS@", LOST_AFTER.as_secs()),
            ("@PORT@", u64::from(REDIS_PORT)),
        ];
        let text =
            fields.iter().fold(MANIFESTS.to_owned(), |text, (name, value)| text.replace(name, &value.to_string()));
        let (site, devices) = (Site::free(directory.path())?, Devices::create(directory.path())?);
        std::fs::write(site.manifests(), text).context("write the manifests")?;
        let fleet = fleet::launch(site.address, thermoctl, &site.manifests(), directory.path(), devices.environment())?;
        fleet.settled_shards()?;
        fleet.until_features_are_enabled()?;
        Ok(Self { client: fleet.client().await?, fleet, devices, _directory: directory })
    }

    /// Reconnects if a node has been replaced.
    pub async fn refresh(&mut self) -> Result<()> {
        let endpoints = self.fleet.endpoints()?;
        if !endpoints.nodes().iter().map(|node| &node.name).eq(self.client.nodes().iter().map(|node| &node.name)) {
            self.client = self.fleet.client().await?;
        }
        Ok(())
    }

    /// Of the nodes that respond.
    pub async fn statuses(&self) -> Vec<v1::NodeStatus> {
        Cluster::new(self.client.clone()).statuses().await.into_iter().map(|(_, status)| status).collect()
    }

    /// The users' shards in key order, once their leaders' ranges cover all keys.
    pub async fn shards(&self) -> Result<Vec<v1::ShardStatus>> {
        eventually("every shard has a leader", async || -> Result<Vec<v1::ShardStatus>> {
            let replicas = self.statuses().await.into_iter().flat_map(|status| status.shards);
            let mut shards: Vec<_> = replicas.filter(|shard| shard.leads && shard.shard >= FIRST_SHARD).collect();
            shards.sort_by(|left, right| left.start.cmp(&right.start));
            let last = shards.last_mut().context("no shard has a leader")?;
            ensure!(last.end.is_empty() || last.end == FIRST_OWN_KEY, "the last shard has no leader");
            last.end.clear();
            ensure!(shards[0].start.is_empty(), "the first shard has no leader");
            ensure!(shards.windows(2).all(|pair| pair[0].end == pair[1].start), "a shard has no leader");
            Ok(shards)
        })
        .await
    }

    pub fn cold_traffic(&self) -> Result<Traffic> {
        Ok(self.devices.traffic()?[Device::Slow as usize])
    }

    /// The cold tier of each node.
    pub async fn cold_tiers(&self) -> Result<Vec<v1::TierStatistics>> {
        let mut tiers = Vec::new();
        for channel in (0..self.client.nodes().len()).filter_map(|node| self.client.admin_channel(node)) {
            let response =
                v1::statistics_client::StatisticsClient::new(channel).get_statistics(v1::GetStatisticsRequest {}).await;
            tiers.extend(response.context("read a node's statistics")?.into_inner().tiers.pop());
        }
        Ok(tiers)
    }

    /// Waits until no shard has moved and no cold tier has been written for `quiet`. Returns the time before that.
    /// After [`BACKGROUND_TIMEOUT`] it prints a warning and returns.
    pub async fn settle(&self, quiet: Duration) -> Result<Duration> {
        let (start, mut busy_for, mut written) = (Instant::now(), Duration::ZERO, self.cold_traffic()?.written_bytes);
        while start.elapsed() < busy_for + quiet {
            if busy_for > BACKGROUND_TIMEOUT {
                eprintln!("the cluster is still busy after {busy_for:.0?}; the next figures include that work");
                break;
            }
            tokio::time::sleep(POLL).await;
            let before = std::mem::replace(&mut written, self.cold_traffic()?.written_bytes);
            // Disk probes write a little at all times.
            if written - before > 128 << 10 || self.shards().await?.iter().any(|shard| shard.job.is_some()) {
                busy_for = start.elapsed();
            }
        }
        Ok(busy_for)
    }

    /// Pipes the records into `thermoctl import`.
    pub fn import(&self, dataset: Dataset) -> Result<Checksum> {
        let mut command = self.fleet.command();
        command.arg("import").env("TMPDIR", self.fleet.directory()).stdin(Stdio::piped()).stdout(std::io::stderr());
        let mut process = Process::spawn(&mut command)?;
        let written = dataset.write(process.stdin.take().context("the import has no input")?);
        let status = process.wait()?;
        ensure!(status.success(), "the import ended with {status}");
        written.context("write the records to the import")
    }

    /// Writes the first record of each shard again, which leaves the checksum as it is.
    pub async fn write_to_each_shard(&self) -> Result<()> {
        for v1::ShardStatus { start, end, .. } in self.shards().await? {
            let mut scan = self.client.scan(ScanOptions { start, end, limit: Some(1), ..ScanOptions::default() });
            if let Some(record) = scan.next().await? {
                self.client.put(record.key, record.value).await?;
            }
        }
        Ok(())
    }

    pub fn dbsize(&self) -> Result<u64> {
        let kv: SocketAddr = self.client.nodes().first().context("the cluster has no node")?.kv.parse()?;
        let mut connection = redis::Client::open(format!("redis://{}:{REDIS_PORT}", kv.ip()))?.get_connection()?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        Ok(redis::cmd("DBSIZE").query::<u64>(&mut connection)?)
    }

    /// Scans all records. A data replica that a shard did not have in `earlier` first becomes its leader, and so serves the scan.
    pub async fn checksum(&self, earlier: &[v1::ShardStatus]) -> Result<Checksum> {
        let mut checksum = Checksum::default();
        for v1::ShardStatus { shard, start, end, .. } in self.shards().await? {
            if let Some(old) = earlier.iter().find(|old| old.shard == shard) {
                eventually("the new replica leads", async || self.lead_with_new_replica(old).await).await?;
            }
            let mut scan = self.client.scan(ScanOptions { start, end, ..ScanOptions::default() });
            while let Some(records) = scan.next_chunk().await? {
                records.iter().for_each(|record| checksum.include(&record.key, &record.value));
            }
        }
        Ok(checksum)
    }

    async fn lead_with_new_replica(&self, old: &v1::ShardStatus) -> Result<()> {
        let cluster = Cluster::new(self.client.clone());
        let shard = cluster.led(old.shard).await?.shard;
        let new = data_nodes(&shard).find(|node| data_nodes(old).all(|held| held != *node));
        if let Some(node) = new.filter(|node| *node != shard.leader) {
            cluster.change(old.shard, Change::TransferLeader(v1::TransferLeader { node })).await?;
            ensure!(cluster.led(old.shard).await?.shard.leader == node, "shard {} has its old leader", old.shard);
        }
        Ok(())
    }
}

/// The nodes of a shard's voting data replicas.
pub fn data_nodes(shard: &v1::ShardStatus) -> impl Iterator<Item = u64> {
    shard.members.iter().filter(|member| member.votes && !member.witness).map(|member| member.node)
}
