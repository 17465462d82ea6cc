//! Three nodes of Thermocline against one Kvrocks node and three etcd members, in turn, on one file system.

mod hotspot;
mod kvrocks;
mod resp;
mod tls;
mod valkey;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use thermocline_client::{Client, Options};

use crate::closed_loop::{ClosedLoop, Measured};
use crate::cluster::Cluster;
use crate::etcd::{self, Etcd, Members};
use crate::fleet::Fleet;
use crate::load::Bench;
use crate::profile::sampled;
use crate::records::{BATCH_KEYS, Records};
use crate::report::Report;
use kvrocks::Kvrocks;

const GUARANTEES: &str = "\
Thermocline: three nodes. A write is synced on two of them. A read is linearizable, and a quorum confirms the leader for it.
etcd: three members. A write is synced on two of them. Clients connect to the leader.
Kvrocks: one node without replication, so its loss loses the data. A write is synced to its WAL.
Thermocline's and etcd's clients share three connections. valkey-benchmark gives each client of Kvrocks a connection, without pipelining.
";
const RECORDS: u64 = 100_000;
const VALUE_BYTES: usize = 256;

/// What is measured, and with which programs.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// The directory with kvrocks and valkey-benchmark, which scripts/peer-programs prints.
    #[arg(long)]
    programs: PathBuf,
    /// The etcd binary.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// The thermoctl binary, with the node binary beside it. Defaults to the one beside this program.
    #[arg(long)]
    thermoctl: Option<PathBuf>,
    /// The manifests of Thermocline's three nodes.
    #[arg(long, default_value = "benches/manifests/three.yaml")]
    manifests: PathBuf,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Concurrent clients.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// The number of shards that hold the records.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=64))]
    shards: u8,
    /// The hotspot case has this number to the fourth power of records, and one in this number of them is hot.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(10..=100))]
    hotspot_base: u64,
    /// Seconds in which Thermocline can promote the hotspot before it is measured.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
    warm_up: u64,
    /// Runs only these cases.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Case>,
    /// Writes a CPU profile of Thermocline's last measurement to this file, for scripts/profile. Needs perf.
    #[arg(long)]
    profile: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Reads through one shared client, against Kvrocks.
    Reads,
    /// Reads through as many separate clients as there are requests in flight, against Kvrocks.
    SeparateReads,
    /// The latency of a single read at a time.
    LoneRead,
    /// BatchGet of cached keys.
    BatchGet,
    /// A streaming scan.
    Scan,
    /// Synced single puts, against Kvrocks and etcd.
    Writes,
    /// Reads, puts and scans with TLS and a login, against plaintext.
    Tls,
    /// GET, SET and INCR through the Redis port, against Kvrocks.
    Redis,
    /// Hotspot reads through the Redis port with the data on the slow device, against Kvrocks.
    RedisHotspot,
}

/// Starts the three systems, measures them in turn and adds the results to the report.
pub fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("start the runtime of the clients")?;
    let mut cases = Case::value_variants().to_vec();
    cases.retain(|case| settings.only.is_empty() || settings.only.contains(case));
    if cases.iter().any(|case| !matches!(case, Case::Redis | Case::RedisHotspot)) {
        runtime.block_on(run_grpc(bench, report, settings, &cases))?;
    }
    if cases.contains(&Case::Redis) {
        runtime.block_on(resp::run(bench, report, settings))?;
    }
    if cases.contains(&Case::RedisHotspot) {
        runtime.block_on(hotspot::run(bench, report, settings))?;
    }
    Ok(())
}

async fn run_grpc(bench: &Bench, report: &mut Report, settings: &Settings, cases: &[Case]) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
    let members = Members::start(&settings.etcd, directory.path()).await?;
    let kvrocks = Kvrocks::start(&settings.programs, directory.path()).await?;
    let fleet = Fleet::start(settings.thermoctl.as_deref(), &settings.manifests, directory.path())?;
    let client = fleet.client(Options::default()).await?;
    let cluster = Cluster::new(client.clone());
    cluster.whole(2).await?;
    let records = Records::load(&client, RECORDS, VALUE_BYTES, bench.seed).await?;
    cluster.cut(settings.shards).await?;
    println!(
        "{GUARANTEES}etcd {}; {RECORDS} records of {VALUE_BYTES} B in {} shards.\n",
        members.version(),
        settings.shards
    );
    let etcd = Arc::new(members.client().await?);
    let systems = Systems { bench, settings, fleet, client, records, kvrocks, etcd };
    // Fills the caches.
    systems.records.batch_gets(&systems.client, systems.load(2, 0)).await?;
    for case in cases {
        systems.measure(*case, report).await?;
    }
    Ok(())
}

struct Systems<'a> {
    bench: &'a Bench,
    settings: &'a Settings,
    fleet: Fleet,
    client: Client,
    records: Records,
    kvrocks: Kvrocks,
    etcd: Arc<Etcd>,
}

impl Systems<'_> {
    async fn measure(&self, case: Case, report: &mut Report) -> anyhow::Result<()> {
        let clients = self.settings.clients;
        match case {
            Case::Reads => {
                let pairs = self.reads(std::slice::from_ref(&self.client), clients).await?;
                let name = format!("reads, {clients} clients, against Kvrocks");
                report.pair(&name, "reads/s", &each(&pairs, |one| one.per_second), ">= 0.8 x; aim 2 x", |r| r >= 0.8);
                let p99 = each(&pairs, |one| one.p99_ms);
                let kept = crate::report::median_of_ours(&p99) <= 2.0;
                report.pair("their p99", "ms", &p99, "aim <= 2 ms", |_| kept);
            }
            Case::SeparateReads => {
                let mut separate = Vec::new();
                for _ in 0..clients {
                    separate.push(self.fleet.client(Options::default()).await?);
                }
                let pairs = each(&self.reads(&separate, clients).await?, |one| one.per_second);
                report.pair(
                    "reads, clients with their own connections, against Kvrocks",
                    "reads/s",
                    &pairs,
                    "",
                    |_| true,
                );
            }
            Case::LoneRead => {
                let pairs = each(&self.reads(std::slice::from_ref(&self.client), 1).await?, |one| one.p50_ms);
                report.pair("a lone read, median, against Kvrocks", "ms", &pairs, "", |_| true);
            }
            Case::BatchGet => self.batch_gets(report).await?,
            Case::Scan => {
                let mut rates = Vec::new();
                for _ in 0..self.bench.rounds {
                    rates.push(self.profiled(self.records.scans(&self.client, self.length())).await?);
                }
                report.single("streaming scan, one client", "MB/s", &rates, "aim >= 1000", |rate| rate >= 1000.0);
            }
            Case::Writes => self.writes(report).await?,
            Case::Tls => Box::pin(self.tls(report)).await?,
            // These start clusters of their own.
            Case::Redis | Case::RedisHotspot => {}
        }
        Ok(())
    }

    async fn reads(&self, through: &[Client], clients: usize) -> anyhow::Result<Vec<(Measured, Measured)>> {
        let mut pairs = Vec::new();
        for round in 0..self.bench.rounds {
            let load = self.load(clients, round);
            pairs.push((
                self.profiled(self.records.gets(through, load)).await?,
                self.kvrocks.measure("get", load).await?,
            ));
        }
        Ok(pairs)
    }

    async fn batch_gets(&self, report: &mut Report) -> anyhow::Result<()> {
        let (mut latencies, mut rates) = (Vec::new(), Vec::new());
        for round in 0..self.bench.rounds {
            latencies.push(self.records.batch_gets(&self.client, self.load(1, round)).await?.p50_ms);
            let loaded = self.profiled(self.records.batch_gets(&self.client, self.load(4, round))).await?;
            rates.push(loaded.per_second * BATCH_KEYS as f64);
        }
        let name = format!("BatchGet of {BATCH_KEYS} cached keys");
        report.single(&format!("{name}, one client, median"), "ms", &latencies, "aim <= 2", |ms| ms <= 2.0);
        report.single(&format!("{name}, 4 clients"), "keys/s", &rates, "aim >= 500K", |rate| rate >= 500e3);
        Ok(())
    }

    async fn writes(&self, report: &mut Report) -> anyhow::Result<()> {
        let (mut kvrocks, mut etcd) = (Vec::new(), Vec::new());
        for round in 0..self.bench.rounds {
            let load = self.load(self.settings.clients, round);
            let single_node = self.kvrocks.measure("set", load).await?.per_second;
            let ours = self.profiled(self.records.puts(&self.client, load)).await?.per_second;
            kvrocks.push((ours, single_node));
            etcd.push((ours, etcd::Load { load, batch: 1, bytes: VALUE_BYTES }.keys_per_second(&self.etcd).await?));
        }
        let name = |peer| format!("synced puts, {} clients, against {peer}", self.settings.clients);
        report.pair(&name("Kvrocks"), "puts/s", &kvrocks, ">= 1 x; aim 5 x", |ratio| ratio >= 1.0);
        report.pair(&name("etcd"), "puts/s", &etcd, ">= 2.5 x; aim 4 x", |ratio| ratio >= 2.5);
        Ok(())
    }

    async fn profiled<T>(&self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        match &self.settings.profile {
            Some(file) => sampled(file, self.length(), work).await,
            None => work.await,
        }
    }

    const fn length(&self) -> Duration {
        Duration::from_secs(self.settings.seconds)
    }

    const fn load(&self, clients: usize, round: usize) -> ClosedLoop {
        ClosedLoop { clients, length: self.length(), seed: self.bench.seed.wrapping_add(round as u64), rate: None }
    }
}

/// One number of each side of each pair.
fn each(pairs: &[(Measured, Measured)], number: impl Fn(&Measured) -> f64) -> Vec<(f64, f64)> {
    pairs.iter().map(|(ours, peer)| (number(ours), number(peer))).collect()
}
