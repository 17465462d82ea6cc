//! A long load on a replicated, tiered cluster, with a backup. It fails on a wrong reply, or if memory, file descriptors or latency grow.

mod growth;
mod model;
mod traffic;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use procfs_core::FromRead;
use procfs_core::process::Status;
use thermocline_client::Options;
use thermocline_harness::stdout_of;

use crate::closed_loop::{ClosedLoop, Measured};
use crate::cluster::Cluster;
use crate::fleet::{self, FIRST_ADDRESS, Fleet};
use crate::load::Bench;
use growth::{Growth, Tolerance};
use traffic::Traffic;

/// A run is sampled this many times.
const WINDOWS: u32 = 60;
/// The backup starts in the first third, so that it disturbs neither of the thirds that are compared.
const BACKUP_WINDOW: u32 = WINDOWS / 6;
/// In a shorter run the caches are still filling, so growth and a low rate are only reported.
const STEADY_AFTER: Duration = Duration::from_mins(10);
const MEMORY_MIB: Tolerance = Tolerance { factor: 1.1, amount: 16.0 };
/// Open SST files come and go with compactions.
const DESCRIPTORS: Tolerance = Tolerance { factor: 1.2, amount: 32.0 };
const P99_MS: Tolerance = Tolerance { factor: 1.5, amount: 1.0 };

/// The loads and their length.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// Hours of each load, such as 24 or 0.25.
    #[arg(long, default_value_t = 1.0)]
    hours: f64,
    /// The loads, each on a new cluster.
    #[arg(long, value_delimiter = ',', default_value = "mixed")]
    loads: Vec<Load>,
    /// Records of 1000 bytes. The default is twice a node's memory, and eight times its fastest tier.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(100..))]
    records: u64,
    /// Concurrent clients.
    #[arg(long, default_value = "64")]
    clients: NonZeroUsize,
    /// Requests per second [default: half of the top rate, which is measured first].
    #[arg(long)]
    rate: Option<NonZeroU32>,
    /// The loopback address of the first node. Runs on different addresses can share a host.
    #[arg(long, default_value_t = FIRST_ADDRESS)]
    address: Ipv4Addr,
    /// The manifests of the cluster, with the Redis port 26379.
    #[arg(long, default_value = "benches/manifests/stress.yaml")]
    manifests: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Load {
    /// Updates only.
    Write,
    /// Reads only.
    Read,
    /// 80 % reads and 20 % updates.
    Mixed,
}

impl Load {
    const fn read_share(self) -> f64 {
        match self {
            Self::Write => 0.0,
            Self::Read => 1.0,
            Self::Mixed => 0.8,
        }
    }
}

/// The samples of each resource, by its name.
#[derive(Default)]
struct Series(BTreeMap<String, (Tolerance, Vec<f64>)>);

impl Series {
    fn push(&mut self, name: String, tolerance: Tolerance, sample: f64) {
        self.0.entry(name).or_insert_with(|| (tolerance, Vec::new())).1.push(sample);
    }

    /// Prints a table, and returns the names of the resources that grew.
    fn judge(self) -> Vec<String> {
        println!("| resource | second third | last third | result |\n|---|---|---|---|");
        let grown = self.0.into_iter().filter_map(|(name, (tolerance, samples))| {
            let growth = Growth::of(&samples);
            let steady = growth.is_within(tolerance);
            println!(
                "| {name} | {:.1} | {:.1} | {} |",
                growth.before,
                growth.after,
                if steady { "steady" } else { "grew" }
            );
            (!steady).then_some(name)
        });
        grown.collect()
    }
}

/// Runs the loads in turn, and stops at the first one that fails.
pub fn run(bench: &Bench, settings: &Settings) -> anyhow::Result<()> {
    let length = Duration::try_from_secs_f64(settings.hours * 3600.0).ok().filter(|length| length.as_secs() >= 60);
    let window = length.context("--hours must be at least 0.017, which is one minute")? / WINDOWS;
    let runtime = tokio::runtime::Runtime::new().context("start the runtime of the clients")?;
    settings.loads.iter().try_for_each(|load| runtime.block_on(stress(bench, settings, *load, window)))
}

async fn stress(bench: &Bench, settings: &Settings, load: Load, window: Duration) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
    let fleet = Arc::new(fleet::launch(settings.address, None, &settings.manifests, directory.path(), Vec::new())?);
    let client = fleet.client_with(Options::default()).await?;
    let cluster = Cluster::new(client.clone());
    cluster.whole(2).await?;
    cluster.cut_at(traffic::split_keys()).await?;
    let (clients, length) = (settings.clients.get(), window * WINDOWS);
    let traffic = Box::pin(Traffic::load(&client, settings.records, clients)).await?;
    let processes = fleet.processes()?;
    ensure!(processes.len() == client.nodes().len(), "only these nodes are running: {processes:?}");
    let closed_loop = ClosedLoop { clients, length: window, seed: bench.seed, rate: None };
    let mut run = Run {
        cluster,
        traffic,
        load,
        closed_loop,
        processes,
        series: Series::default(),
        failed: 0,
        windows: Vec::new(),
    };
    let rate = match settings.rate {
        Some(rate) => rate,
        None => run.half_of_top_rate((length / 10).min(Duration::from_mins(1))).await?,
    };
    run.closed_loop.rate = Some(rate);

    run.sample(0..BACKUP_WINDOW).await?;
    let source = Arc::clone(&fleet);
    let backup = tokio::task::spawn_blocking(move || {
        back_up(&source).inspect_err(|error| eprintln!("the backup failed: {error:#}"))
    });
    let remainder = run.sample(BACKUP_WINDOW..WINDOWS).await;
    // Even after an error, so that the nodes stop before their directory is removed.
    let backup = backup.await.context("wait for the backup")?;
    remainder?;

    let Run { traffic, series, failed, windows, .. } = run;
    let mean_rate = windows.iter().map(|window| window.per_second).sum::<f64>() / f64::from(WINDOWS);
    let lowest_rate = windows.iter().map(|window| window.per_second).fold(f64::INFINITY, f64::min);
    let highest_p99 = windows.iter().map(|window| window.p99_ms).fold(0.0, f64::max);
    println!("\n{load:?} load for {length:?} at {mean_rate:.0} of {rate} requests/s, {failed} failed or wrong");
    println!(
        "Of {WINDOWS} samples, the lowest rate is {lowest_rate:.0} requests/s and the highest p99 {highest_p99:.1} ms.\n"
    );
    let grown = series.judge();
    traffic.check_all().await?;
    let [live, expired] = traffic.ttl_reads();
    println!("\nAll records are correct. Reads of records with a TTL: {live} before expiry, {expired} after.");
    println!("\n{}", backup?);
    ensure!(failed == 0, "{failed} requests failed or had a wrong reply under the {load:?} load");
    if length < STEADY_AFTER {
        println!("Growth and rate are not judged in a run under {STEADY_AFTER:?}.");
        return Ok(());
    }
    ensure!(!matches!(load, Load::Mixed) || live.min(expired) > 0, "the load did not test expiry; raise --rate");
    ensure!(grown.is_empty(), "these grew under the {load:?} load: {}", grown.join("; "));
    ensure!(mean_rate >= 0.9 * f64::from(rate.get()), "the cluster served only {mean_rate:.0} of {rate} requests/s");
    Ok(())
}

/// Backs the cluster up to a directory, verifies the backup, and returns the output of both commands.
fn back_up(fleet: &Fleet) -> anyhow::Result<String> {
    let directory = fleet.directory().join("backups");
    std::fs::create_dir_all(&directory).context("create the backup repository")?;
    let mut backup = fleet.command();
    backup.args(["backup", &format!("file://{}", directory.display())]);
    Ok([stdout_of(&mut backup)?, stdout_of(backup.arg("--verify"))?].concat())
}

/// One load on one cluster.
struct Run {
    cluster: Cluster,
    traffic: Arc<Traffic>,
    load: Load,
    closed_loop: ClosedLoop,
    processes: BTreeMap<String, u32>,
    series: Series,
    failed: u64,
    windows: Vec<Measured>,
}

impl Run {
    async fn drive(&mut self, length: Duration) -> anyhow::Result<Measured> {
        self.closed_loop.seed = self.closed_loop.seed.wrapping_add(1);
        let measured = self.traffic.run(self.load.read_share(), ClosedLoop { length, ..self.closed_loop }).await?;
        self.failed += measured.failed;
        Ok(measured)
    }

    /// Warms up for `length`, and then measures for as long.
    async fn half_of_top_rate(&mut self, length: Duration) -> anyhow::Result<NonZeroU32> {
        self.drive(length).await?;
        let top = self.drive(length).await?.per_second;
        println!("{:?} load: top rate of {top:.0} requests/s from {} clients", self.load, self.closed_loop.clients);
        NonZeroU32::new((top / 2.0) as u32).context("the cluster serves under two requests per second")
    }

    async fn sample(&mut self, windows: Range<u32>) -> anyhow::Result<()> {
        for window in windows {
            let measured = self.drive(self.closed_loop.length).await?;
            self.series.push("p99, ms".to_owned(), P99_MS, measured.p99_ms);
            let mut progress = format!("{:.0} requests/s, p99 {:.1} ms", measured.per_second, measured.p99_ms);
            self.windows.push(measured);
            let statuses = self.cluster.statuses().await;
            for (node, process) in &self.processes {
                let (memory, descriptors) = usage(*process).with_context(|| format!("{node} has exited"))?;
                // The row cache fills unused memory: its growth is no leak, and its shrinking would hide one.
                let status = statuses.iter().find(|(_, status)| status.node == *node);
                if let Some(rows) = status.and_then(|(_, status)| status.row_cache.as_ref()) {
                    let other = memory - rows.used_bytes as f64 / 1024.0 / 1024.0;
                    self.series.push(format!("{node}: memory outside the row cache, MiB"), MEMORY_MIB, other);
                } else {
                    eprintln!("{node} did not report its row cache, so this window has no sample of its memory");
                }
                self.series.push(format!("{node}: file descriptors"), DESCRIPTORS, descriptors);
                progress += &format!("; {node} {memory:.0} MiB, {descriptors} descriptors");
            }
            eprintln!("{:?} {}/{WINDOWS}: {progress}", self.load, window + 1);
        }
        Ok(())
    }
}

/// The resident memory of a process in MiB, and its open file descriptors.
fn usage(process: u32) -> anyhow::Result<(f64, f64)> {
    let status = Status::from_file(format!("/proc/{process}/status")).context("read the process's status")?;
    let kibibytes = status.vmrss.context("the process has no resident memory")? as f64;
    let descriptors = std::fs::read_dir(format!("/proc/{process}/fd")).context("list the process's descriptors")?;
    Ok((kibibytes / 1024.0, descriptors.count() as f64))
}
