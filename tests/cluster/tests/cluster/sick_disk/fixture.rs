//! A cluster whose devices a test can break, with three shards, the meta group, and data in every tier.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec, eventually, exports};
use thermocline_power_loss::DeviceFaults;
use thermocline_proto::v1;
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::v1::change_shard_request::Change;

/// The first keys of the shards, and the tiers of their seeded records.
pub const SHARDS: [(&str, &str); 3] = [("a", "hot"), ("g", "warm"), ("p", "cold")];
/// Seeded records of each shard.
pub const SEEDS: usize = 16;
pub const META: u64 = 0;

/// A device, by its directories in a node's. The first matching prefix counts, so the Raft log comes before the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Hot,
    Warm,
    Cold,
    /// The Raft log on a device of its own.
    RaftLog,
    /// The Raft log, the WAL and the metadata.
    Log,
}

impl Disk {
    const DIRECTORIES: [&str; 5] = ["tiers/hot", "tiers/warm", "tiers/cold", "root/raft-log", "root"];

    fn directories(self) -> &'static [&'static str] {
        let all: &'static [&'static str] = &Self::DIRECTORIES;
        match self {
            Self::Hot => &all[0..1],
            Self::Warm => &all[1..2],
            Self::Cold => &all[2..3],
            Self::RaftLog => &all[3..4],
            Self::Log => &all[3..5],
        }
    }

    /// What a node's report calls it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hot => "tier hot",
            Self::Warm => "tier warm",
            Self::Cold => "tier cold",
            Self::RaftLog | Self::Log => "log",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Hang,
    Eio,
    Full,
    /// It transfers 256 KiB per second.
    Congested,
    /// A write and its sync take a quarter of a second.
    Saturated,
    /// A sync, or a read or write of 4 KiB, takes 150 ms.
    Slow,
}

pub fn seed(prefix: &str, number: usize) -> (String, String) {
    (format!("{prefix}/seed/{number:02}"), format!("{prefix}{number:02}").repeat(1000))
}

/// Moves the keys that start with `PREFIX/seed/` to a tier, on every node.
pub async fn move_seeds(cluster: &Cluster, prefix: &str, tier: &str) -> Result<()> {
    cluster.settled_shards()?;
    for node in NODES {
        let (start, end) = (format!("{prefix}/seed/").into(), format!("{prefix}/seed0").into());
        let request = v1::MoveRangeRequest { start, end, to_tier: tier.to_owned(), bytes_per_second: 0 };
        let mut admin = AdminClient::new(cluster.channel(cluster.admin(node)?)?);
        let (mut progress, mut state) = (admin.move_range(request).await?.into_inner(), String::new());
        while let Some(next) = progress.message().await? {
            state = next.state;
        }
        ensure!(state == "completed", "the move on {node} is {state}");
    }
    Ok(())
}

pub async fn node_status(cluster: &Cluster, node: &str) -> Result<v1::NodeStatus> {
    let mut admin = AdminClient::new(cluster.channel(cluster.admin(node)?)?);
    let first =
        async { admin.status(v1::StatusRequest { interval_ms: 0, once: true }).await?.into_inner().message().await };
    tokio::time::timeout(super::CALL_TIMEOUT, first).await??.context("the status stream is empty")
}

/// Dropping it repairs the devices first, because a node cannot stop while one hangs.
struct Devices(DeviceFaults, Vec<PathBuf>);

impl Drop for Devices {
    fn drop(&mut self) {
        for prefix in &self.1 {
            // The directory is gone after a successful test.
            let _ = self.0.hang(prefix, false);
        }
    }
}

pub struct Fixture {
    faults: Devices,
    pub cluster: Cluster,
}

impl Fixture {
    /// Restarts a cluster on breakable devices, with these environment variables for its nodes.
    pub fn restart(cluster: Cluster, settings: &[(&str, &str)]) -> Result<Self> {
        Self::restart_breakable(cluster, NODES, settings)
    }

    /// As [`Self::restart`], in a larger pool. The shim has room for the devices of three nodes.
    pub fn restart_breakable(cluster: Cluster, nodes: [&str; 3], settings: &[(&str, &str)]) -> Result<Self> {
        // The shim needs the directories to exist, so it comes with a second start.
        let of_node = |node: &str| Disk::DIRECTORIES.map(|directory| cluster.node_directory(node).join(directory));
        let prefixes: Vec<PathBuf> = nodes.into_iter().flat_map(of_node).collect();
        let faults = DeviceFaults::new(&cluster.directory().join("faults"), &prefixes)?;
        // The supervisor would drop these variables from its own environment.
        let variables = exports(faults.command(&mut Command::new("node")).envs(settings.iter().copied()));
        cluster.relaunch(&format!(r#"{variables}exec "$NODE" "$@""#))?;
        Ok(Self { faults: Devices(faults, prefixes), cluster })
    }

    pub async fn start() -> Result<Self> {
        let fixture = Self::restart(Cluster::start(Spec::default().paused().redis())?, &[])?;
        let client = fixture.cluster.client().await?;
        for (prefix, tier) in SHARDS {
            for (key, value) in (0..SEEDS).map(|number| seed(prefix, number)) {
                client.put(key, value).await?;
            }
            if tier != "hot" {
                fixture.split(prefix).await?;
                move_seeds(&fixture.cluster, prefix, tier).await?;
            }
        }
        Ok(fixture)
    }

    pub fn set(&self, node: &str, disk: Disk, fault: Fault, is_on: bool) -> Result<()> {
        for directory in disk.directories() {
            let prefix = self.cluster.node_directory(node).join(directory);
            match fault {
                Fault::Hang => self.faults.0.hang(&prefix, is_on)?,
                Fault::Eio => self.faults.0.fail(&prefix, is_on)?,
                Fault::Full => self.faults.0.fill_up(&prefix, is_on)?,
                Fault::Congested => self.faults.0.throttle(&prefix, is_on.then_some(256 << 10))?,
                Fault::Saturated => self.faults.0.throttle(&prefix, is_on.then_some(32 << 10))?,
                Fault::Slow => self.faults.0.throttle(&prefix, is_on.then_some(4096 * 1000 / 150))?,
            }
        }
        Ok(())
    }

    /// The number of reads that wait for a hung disk.
    pub fn pending_reads(&self, node: &str, disk: Disk) -> Result<u32> {
        let prefixes = disk.directories().iter().map(|directory| self.cluster.node_directory(node).join(directory));
        prefixes.map(|prefix| Ok(self.faults.0.pending_reads(&prefix)?)).sum()
    }

    pub async fn status(&self, node: &str) -> Result<v1::NodeStatus> {
        node_status(&self.cluster, node).await
    }

    /// The node and the term of each shard's latest leader, as these nodes report them.
    pub async fn leaders(&self, nodes: &[&'static str]) -> Result<BTreeMap<u64, (u64, &'static str)>> {
        let mut leaders = BTreeMap::new();
        for node in nodes {
            for shard in self.status(node).await?.shards.iter().filter(|shard| shard.leads && !shard.witness) {
                let latest = leaders.entry(shard.shard).or_insert((shard.term, *node));
                *latest = (*latest).max((shard.term, *node));
            }
        }
        Ok(leaders)
    }

    pub async fn change(&self, node: &str, shard: u64, change: Change) -> Result<(), tonic::Status> {
        let channel = self.cluster.admin(node).and_then(|address| self.cluster.channel(address));
        let mut admin = AdminClient::new(channel.map_err(|error| tonic::Status::unknown(error.to_string()))?);
        admin.change_shard(v1::ChangeShardRequest { shard, epoch: 0, change: Some(change) }).await.map(drop)
    }

    /// Splits the last shard, which takes new ids from the meta group.
    pub async fn split(&self, at: &'static str) -> Result<()> {
        eventually("the shard is split", async || {
            for node in NODES {
                let shards = self.status(node).await?.shards;
                if shards.iter().any(|shard| shard.start == at && shard.leads) {
                    return Ok(());
                }
                let last = shards.iter().filter(|shard| shard.shard != META).max_by_key(|shard| &shard.start);
                if let Some(last) = last.filter(|last| last.leads && last.start != at) {
                    self.change(node, last.shard, Change::Split(v1::SplitShard { at: at.into() })).await?;
                }
            }
            anyhow::bail!("no leader reports a shard that starts at {at}")
        })
        .await
    }

    /// Picks a node with data of every shard. It leads the meta group and all other shards but the first, which it follows.
    pub async fn victim(&self) -> Result<&'static str> {
        eventually("one node leads the shards", async || {
            let mut statuses = Vec::new();
            for node in NODES {
                statuses.push((node, self.status(node).await?));
            }
            let has_all =
                |status: &v1::NodeStatus| status.shards.iter().filter(|shard| !shard.witness).count() > SHARDS.len();
            let (victim, own) = statuses.iter().find(|(_, status)| has_all(status)).context("no node has all data")?;
            let (leaders, mut is_arranged) = (self.leaders(&NODES).await?, true);
            for shard in &own.shards {
                let other = shard.members.iter().find(|member| !member.witness && member.node != own.node_id);
                let node = if shard.start.is_empty() { other.context("no follower")?.node } else { own.node_id };
                if shard.leader != node {
                    is_arranged = false;
                    let (_, leader) = leaders.get(&shard.shard).context("no leader")?;
                    self.change(leader, shard.shard, Change::TransferLeader(v1::TransferLeader { node })).await?;
                }
            }
            ensure!(is_arranged, "leadership is being transferred");
            Ok(*victim)
        })
        .await
    }
}
