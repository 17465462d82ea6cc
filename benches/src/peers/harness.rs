//! The steps that the parts share: starting and filling systems, warm-ups, alternating rounds and reporting.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;

use super::chart::Bar;
use super::generator::{Generator, Sample};
use super::settings::{ADDRESSES, MIN_SHARDS, Settings};
use super::system::{MEMORY_MIB, Sizes, System};
use super::workload::{CACHED_RECORDS, Command, Keys, Load};
use crate::load::Bench;
use crate::report::Report;
use crate::tiers::devices::Speed;

const SECOND: Duration = Duration::from_secs(1);
pub const FILL_TIMEOUT: Duration = Duration::from_hours(2);
const SPLIT_TIMEOUT: Duration = Duration::from_mins(2);
pub const SETTLE_TIMEOUT: Duration = Duration::from_mins(6);

/// A goal as it is printed, and the least ratio that meets it.
pub type Goal = (&'static str, f64);

pub struct Harness<'a> {
    pub bench: &'a Bench,
    pub settings: &'a Settings,
    pub report: &'a mut Report,
    pub generator: Generator,
    pub bars: Vec<Bar>,
}

impl Harness<'_> {
    pub async fn start_cluster(&self, address: Ipv4Addr, sizes: Sizes) -> anyhow::Result<System> {
        System::thermocline(self.settings.thermoctl.as_deref(), self.directory()?, address, sizes).await
    }

    pub async fn start_kvrocks(&self, records: u64) -> anyhow::Result<System> {
        System::kvrocks(self.settings, self.directory()?, ADDRESSES[1], records).await
    }

    fn directory(&self) -> anyhow::Result<TempDir> {
        tempfile::tempdir_in(&self.bench.folder).context("create the data directory")
    }

    /// Writes the records in random key order, waits for compactions and tier moves, and then turns the delays on.
    pub async fn fill(&self, system: &System) -> anyhow::Result<()> {
        let rate = self.write_records(system).await?.rate;
        await_settled(system, rate).await
    }

    /// Writes the records in random key order, through the Redis port.
    pub async fn write_records(&self, system: &System) -> anyhow::Result<Sample> {
        let keys = Keys::Each(system.records);
        // At most about 2 MB are in flight.
        let clients = (128_000 / self.generator.values.bytes).clamp(2, 128);
        let load = match system.nodes() {
            Ok(_) => Load::new(Command::Set, keys).clients(clients).depth(16),
            // Kvrocks syncs each command of a pipeline.
            Err(_) => Load::new(Command::MSet, keys).clients(4).depth(100),
        };
        self.generator.run(system, load, FILL_TIMEOUT).await
    }

    /// Waits for the splits that a fill has made due. Fails if they leave too few shards for a valid measurement.
    pub async fn await_splits(&self, system: &System) -> anyhow::Result<()> {
        let (start, timeout) = (Instant::now(), SPLIT_TIMEOUT.max(20 * self.settings.length()));
        let min_shards = self.settings.min_shards;
        loop {
            let leaders = system.leaders().await?;
            let shards: usize = leaders.iter().sum();
            if shards >= min_shards {
                break;
            }
            ensure!(
                start.elapsed() < timeout,
                "the benchmark needs at least {min_shards} shards, but the cluster has {shards} after waiting {timeout:?} \
                 for splits (leaders per node: {leaders:?})"
            );
            tokio::time::sleep(SECOND).await;
        }
        system.nodes()?.cluster.whole(2).await
    }

    /// Writes the hashes that [`Keys::Cached`] draws.
    pub async fn fill_hashes(&self, system: &System) -> anyhow::Result<()> {
        self.generator.run(system, Load::new(Command::HSet, Keys::Each(CACHED_RECORDS)), FILL_TIMEOUT).await.map(drop)
    }

    /// Runs a read load until only its cold keys reach the slow device, or until the time limit.
    pub async fn warm_up(&self, system: &System, load: Load) -> anyhow::Result<()> {
        let (step, cold_share) = match load.keys {
            Keys::Hotspot => (self.settings.length(), 0.05),
            Keys::WideHot => (self.settings.length(), 0.01),
            Keys::Uniform => (self.settings.length(), f64::INFINITY),
            Keys::Hot => (self.settings.length() / 2, 0.0001),
            _ => (SECOND / 4, 0.0001),
        };
        let millions = system.records.div_ceil(1_000_000) as u32;
        let (start, limit) = (Instant::now(), 20 * millions * step);
        loop {
            let slow_reads = self.generator.run(system, load, step).await?.slow_reads;
            if slow_reads <= cold_share || start.elapsed() >= limit {
                eprintln!(
                    "{}: {slow_reads:.4} slow reads per operation after a warm-up of {:.1?}",
                    system.name,
                    start.elapsed()
                );
                return Ok(());
            }
        }
    }

    /// Measures each side once a round, and reverses their order in every other round. Returns each side's samples.
    pub async fn alternate<const N: usize>(&self, sides: [(&System, Load); N]) -> anyhow::Result<[Vec<Sample>; N]> {
        let mut samples = [const { Vec::new() }; N];
        for round in 0..self.bench.rounds {
            for side in order(round, N) {
                let (system, load) = sides[side];
                let writes = matches!(load.command, Command::Set | Command::Mixed);
                let length = if writes { self.settings.write_length() } else { self.settings.length() };
                samples[side].push(self.generator.run(system, load, length).await?);
                if writes {
                    // Compactions would take CPU time from the next side.
                    system.settle(SECOND / 4, length).await?;
                }
            }
        }
        Ok(samples)
    }

    /// Reports the rates, with the servers' CPU time.
    pub fn report_comparison(&mut self, name: &str, ours: &[Sample], reference: &[Sample], goal: Goal) {
        self.report_rates(name, ours, reference, goal);
        let cpu = pairs(ours, reference, |sample| sample.cpu_micros);
        self.report.pair(&format!("{name}: server CPU"), "us/op", &cpu, "", |_| true);
    }

    pub fn report_rates(&mut self, name: &str, ours: &[Sample], reference: &[Sample], (goal, least): Goal) {
        self.report.pair(name, "ops/s", &pairs(ours, reference, |sample| sample.rate), goal, |ratio| ratio >= least);
    }

    /// Reports the shard count and the peak memory so far.
    pub async fn report_cluster(&mut self, when: &str, system: &System) -> anyhow::Result<()> {
        let leaders = system.leaders().await?;
        let (name, shards) = (format!("{when}: leaders by node {leaders:?}"), leaders.iter().sum::<usize>() as f64);
        self.report.single(&name, "shards", &[shards], ">= 8", |shards| shards >= MIN_SHARDS as f64);
        self.report_peak(&format!("{when}: peak RSS of a node"), system)
    }

    /// Reports the largest peak RSS of a node against its memory limit.
    pub fn report_peak(&mut self, name: &str, system: &System) -> anyhow::Result<()> {
        self.report.single(name, "MiB", &[system.peak_rss_mib()? as f64], "<= 256", |peak| peak <= MEMORY_MIB as f64);
        Ok(())
    }
}

/// Waits for the compactions and tier moves after a fill at this rate, and then turns the delays on.
pub async fn await_settled(system: &System, rate: f64) -> anyhow::Result<()> {
    let start = Instant::now();
    ensure!(system.settle(3 * SECOND, SETTLE_TIMEOUT).await?, "{} does not settle after the fill", system.name);
    eprintln!("{}: filled at {rate:.0} records/s, settled {:.0?} later", system.name, start.elapsed());
    system.set_slow_device(Speed::NVME)
}

/// The order of so many sides in a round.
pub fn order(round: usize, sides: usize) -> impl Iterator<Item = usize> {
    (0..sides).map(move |turn| if round.is_multiple_of(2) { turn } else { sides - 1 - turn })
}

/// One number of both sides, for each round.
pub fn pairs(ours: &[Sample], reference: &[Sample], number: impl Fn(&Sample) -> f64) -> Vec<(f64, f64)> {
    ours.iter().map(&number).zip(reference.iter().map(&number)).collect()
}
