//! A running Thermocline cluster or Kvrocks node, with its emulated devices and its resource usage.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use procfs_core::FromRead;
use procfs_core::process::{Stat, Status};
use tempfile::TempDir;
use thermocline_client::Options;
use tokio::process::Child;

use super::kvrocks;
use super::settings::Settings;
use super::workload::{KEY_BYTES, VALUE_BYTES};
use crate::cluster::{Cluster, FIRST_SHARD};
use crate::fleet::{self, Fleet};
use crate::tiers::dataset::MIB;
use crate::tiers::devices::{Device, Devices, PerDevice, Speed, Traffic};
use crate::tiers::usage::usage;

/// The memory limit of a node.
pub const MEMORY_MIB: u64 = 256;
/// The data replicas of a shard.
const COPIES: u64 = 2;
/// The memory of the three nodes for each copy of the data.
pub const MEMORY_PER_COPY_MIB: u64 = 3 * MEMORY_MIB / COPIES;
const MANIFESTS: &str = include_str!("../../manifests/peers.yaml.in");
const PORT: u16 = 26_379;
/// The directory of a node that has its WAL and Raft log.
const LOGS: &str = "root";
/// The unit of CPU time in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The sizes of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    pub records: u64,
    pub fast_mib: u64,
    pub slow_mib: u64,
    pub shard_mib: u64,
    /// The benchmark places the shards and their leaders, and the planner leaves them there.
    pub is_pinned: bool,
}

impl Sizes {
    /// A shard splits at twice its size, which gives at least eight. The lower bounds leave a small run room for its writes.
    pub fn new(records: u64, fast_percent: u64) -> Self {
        let data_mib = records * (KEY_BYTES + VALUE_BYTES) as u64 / MIB;
        Self {
            records,
            fast_mib: (data_mib * fast_percent / 100).max(16),
            slow_mib: (data_mib * 4).max(2048),
            shard_mib: data_mib / 16,
            is_pinned: false,
        }
    }
}

/// The bytes in files for each copy of the data.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    pub fast: u64,
    /// Thermocline's WALs and Raft logs, which are on the fast device too.
    pub fast_logs: u64,
    pub slow: u64,
    /// The WAL of Kvrocks.
    pub slow_logs: u64,
}

/// Thermocline's nodes.
pub struct Nodes {
    pub fleet: Fleet,
    pub cluster: Cluster,
    pub kv: Vec<SocketAddr>,
}

enum Servers {
    Thermocline(Nodes),
    Kvrocks { _process: Child },
}

/// Dropping it stops the servers and removes their data.
pub struct System {
    pub name: &'static str,
    pub records: u64,
    pub redis: Vec<SocketAddr>,
    servers: Servers,
    /// Of Thermocline: the nodes and their supervisor.
    processes: Vec<u64>,
    devices: Devices,
    directory: TempDir,
}

impl System {
    /// Starts three empty nodes that share one fast and one slow device.
    pub async fn thermocline(
        thermoctl: Option<&Path>,
        directory: TempDir,
        address: Ipv4Addr,
        sizes: Sizes,
    ) -> anyhow::Result<Self> {
        let Sizes { records, fast_mib, slow_mib, shard_mib, is_pinned } = sizes;
        let fields = [
            ("@FAST_MIB@", fast_mib),
            ("@SLOW_MIB@", slow_mib),
            ("@SHARD_MIB@", shard_mib),
            ("@MEMORY_MIB@", MEMORY_MIB),
            ("@PORT@", PORT.into()),
        ];
        let text = MANIFESTS.replace("@DISABLED@", if is_pinned { "Rebalance, NodeOverload" } else { "" });
        let text = fields.iter().fold(text, |text, (name, value)| text.replace(name, &value.to_string()));
        let (devices, manifests) = (Devices::create(directory.path())?, directory.path().join("cluster.yaml"));
        std::fs::write(&manifests, text).context("write the manifests")?;
        devices.share_queues()?;
        let logs = format!("*/nodes/*/{LOGS}/*");
        let environment = devices.environment_with(&[(Device::Fast, logs.as_str())]);
        let fleet = fleet::launch(address, thermoctl, &manifests, directory.path(), environment)?;
        let client = fleet.client_with(Options::default()).await?;
        let kv: Result<Vec<SocketAddr>, _> = client.nodes().iter().map(|node| node.kv.parse()).collect();
        let (kv, cluster) = (kv.context("parse a node's address")?, Cluster::new(client));
        cluster.whole(2).await?;
        let mut processes: Vec<u64> = fleet.processes()?.into_values().map(u64::from).collect();
        let first_node: Status = read_proc(*processes.first().context("no node runs")?, "status")?;
        processes.push(u64::try_from(first_node.ppid)?);
        let redis = kv.iter().map(|kv| SocketAddr::new(kv.ip(), PORT)).collect();
        let servers = Servers::Thermocline(Nodes { fleet, cluster, kv });
        Ok(Self { name: "Thermocline", records, redis, servers, processes, devices, directory })
    }

    /// Starts an empty node with all its files on the slow device. Kvrocks has no setting for a second one.
    pub async fn kvrocks(
        settings: &Settings,
        directory: TempDir,
        address: Ipv4Addr,
        records: u64,
    ) -> anyhow::Result<Self> {
        let (devices, data) = (Devices::create(directory.path())?, Device::Slow.directory(directory.path()));
        let address = SocketAddr::from((address, PORT));
        let process = kvrocks::start(settings, &data, address, devices.environment()).await?;
        let processes = vec![process.id().context("Kvrocks has exited")?.into()];
        let servers = Servers::Kvrocks { _process: process };
        Ok(Self { name: "Kvrocks", records, redis: vec![address], servers, processes, devices, directory })
    }

    pub fn nodes(&self) -> anyhow::Result<&Nodes> {
        let Servers::Thermocline(nodes) = &self.servers else { bail!("{} is not a Thermocline cluster", self.name) };
        Ok(nodes)
    }

    /// Turns the delays on, with this speed for the slow device.
    pub fn set_slow_device(&self, speed: Speed) -> anyhow::Result<()> {
        self.set_devices(Speed::NVME, speed)
    }

    pub fn set_devices(&self, fast: Speed, slow: Speed) -> anyhow::Result<()> {
        self.devices.set_speed(Device::Fast, fast)?;
        self.devices.set_speed(Device::Slow, slow)
    }

    pub fn traffic(&self) -> anyhow::Result<PerDevice<Traffic>> {
        self.devices.traffic()
    }

    /// The bytes read by all but the scrub, which alone uses direct I/O.
    pub fn read_bytes_beside_scrub(&self) -> anyhow::Result<u64> {
        let scrubbed = self.devices.direct_read_bytes()?;
        Ok(self.traffic()?.iter().map(|device| device.read_bytes).sum::<u64>().saturating_sub(scrubbed))
    }

    pub fn stored(&self) -> anyhow::Result<Stored> {
        let (roots, copies, slow_logs) = match &self.servers {
            Servers::Thermocline(Nodes { fleet, .. }) => {
                (fleet.processes()?.keys().map(|node| fleet.node_directory(node)).collect::<Vec<_>>(), COPIES, 0)
            }
            Servers::Kvrocks { .. } => {
                let root = self.directory.path();
                (vec![root.to_owned()], 1, kvrocks::wal_bytes(&Device::Slow.directory(root))?)
            }
        };
        let bytes =
            |below: fn(&Path) -> PathBuf| roots.iter().map(|root| usage(&below(root)).file_bytes).sum::<u64>() / copies;
        Ok(Stored {
            fast: bytes(|root| Device::Fast.directory(root)),
            fast_logs: bytes(|root| root.join(LOGS)),
            slow: bytes(|root| Device::Slow.directory(root)).saturating_sub(slow_logs),
            slow_logs,
        })
    }

    pub fn slow_reads(&self) -> anyhow::Result<u64> {
        Ok(self.devices.traffic()?[Device::Slow as usize].reads)
    }

    pub fn written_bytes(&self) -> anyhow::Result<u64> {
        Ok(self.traffic()?.iter().map(|device| device.written_bytes).sum())
    }

    /// Waits until the servers write less than 1 MiB within `quiet`. Returns false if that takes longer than `limit`.
    pub async fn settle(&self, quiet: Duration, limit: Duration) -> anyhow::Result<bool> {
        ensure!(self.written_bytes()? > 0, "the device shim saw no write: {} does not preload it", self.name);
        let start = Instant::now();
        while start.elapsed() < limit {
            let before = self.written_bytes()?;
            tokio::time::sleep(quiet).await;
            if self.written_bytes()? - before < MIB {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The user and system time of all server processes. Fails if one of them has exited.
    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        let mut ticks = 0;
        for process in &self.processes {
            let stat: Stat = read_proc(*process, "stat")?;
            ticks += u32::try_from(stat.utime + stat.stime)?;
        }
        Ok(TICK * ticks)
    }

    /// The largest peak RSS of a server process.
    pub fn peak_rss_mib(&self) -> anyhow::Result<u64> {
        self.processes.iter().try_fold(0, |peak, process| {
            let status: Status = read_proc(*process, "status")?;
            Ok(status.vmhwm.context("a server process has no peak RSS")?.div_ceil(1024).max(peak))
        })
    }

    /// The number of user shards that each node leads.
    pub async fn leaders(&self) -> anyhow::Result<Vec<usize>> {
        let statuses = self.nodes()?.cluster.statuses().await;
        let shards = statuses.iter().map(|(_, status)| status.shards.iter());
        Ok(shards.map(|shards| shards.filter(|shard| shard.leads && shard.shard >= FIRST_SHARD).count()).collect())
    }
}

impl Drop for System {
    fn drop(&mut self) {
        // This only shortens the shutdown.
        let _ = self.devices.set_speed(Device::Slow, Speed::UNLIMITED);
    }
}

fn read_proc<T: FromRead>(process: u64, file: &str) -> anyhow::Result<T> {
    T::from_file(format!("/proc/{process}/{file}")).with_context(|| format!("inspect the server process {process}"))
}
