//! A surge of Redis reads on one shard that is larger than the caches.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use redis::aio::MultiplexedConnection;
use serde_json::json;
use thermocline_harness::{Cluster, Spec};

use super::{FIVE_NODES, Keys, completed, conclude, connect_many, median};

const SHIM_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/shim/devices.c");
/// A hard disk, so that a small host has the CPU to saturate five.
pub const IOPS: u64 = 150;
const MEGABYTES_PER_SECOND: u64 = 150;
/// 45 MiB: several times the row cache, and too little for a split.
const RECORDS: u64 = 4608;
const CLIENTS: usize = 64;
const WINDOW: Duration = Duration::from_secs(10);
const SURGE_LIMIT: Duration = Duration::from_secs(240);
/// The most that the planner gives a shard.
const READ_REPLICAS: usize = 2;
const SPEEDUP: f64 = 2.0;

/// The state file of the benchmarks' device shim. Each node has one device for its tiers, with a queue of its own.
pub struct Devices(File);

impl Devices {
    /// Builds the shim in `directory`, and returns a `Spec` that runs on it with small caches.
    pub fn create(directory: &Path) -> Result<(Self, Spec)> {
        let (shim, state) = (directory.join("devices.so"), directory.join("devices"));
        let mut compiler = Command::new("cc");
        compiler
            .args(["-std=gnu23", "-shared", "-fPIC", "-O2", "-U_FORTIFY_SOURCE", SHIM_SOURCE, "-ldl", "-o"])
            .arg(&shim);
        ensure!(compiler.status()?.success(), "cannot compile {SHIM_SOURCE}");
        fs::write(&state, [0_u8; 4096])?;
        let mut spec = Spec::default()
            .redis()
            // Just below the minimum, where the row cache does not grow into unused memory.
            .pool(json!({"resources": {"limits": {"memory": "255Mi"}}}))
            .env("LD_PRELOAD", &shim.to_string_lossy())
            .env("EMULATED_DEVICES", "0 */tiers/*")
            .env("EMULATED_DEVICES_STATE", &state.to_string_lossy());
        for tier in ["hot", "warm", "cold"] {
            spec = spec.object("StorageTier", tier, json!({"profile": {"cache": "2Mi", "writeBuffer": "2Mi"}}));
        }
        Ok((Self(File::options().write(true).open(state)?), spec))
    }

    /// Sets the speed of the first device in the shim's `struct shared`. With 0 it delays nothing.
    pub fn set_iops(&self, iops: u64) -> Result<()> {
        Ok(self.0.write_all_at(&[iops, MEGABYTES_PER_SECOND].map(u64::to_ne_bytes).concat(), 8)?)
    }
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    reads_per_second: f64,
    median: Duration,
}

/// Writes the records and warms the caches at full speed. Then it slows the devices down, and returns the clients.
async fn prepare(cluster: &Cluster, nodes: &[&str], devices: &Devices) -> Result<Vec<MultiplexedConnection>> {
    devices.set_iops(0)?;
    let (mut clients, keys) = (connect_many(cluster, nodes, CLIENTS).await?, Keys::Ascending);
    for first in (0..RECORDS).step_by(CLIENTS) {
        try_join_all(clients.iter_mut().zip(first..).map(|(redis, record)| keys.write(redis, record))).await?;
    }
    measure(&mut clients, 0).await?;
    devices.set_iops(IOPS)?;
    Ok(clients)
}

async fn read_until(redis: &mut MultiplexedConnection, seed: u64, end: Instant) -> Result<Vec<Duration>> {
    let (mut random, mut latencies) = (ChaCha8Rng::seed_from_u64(seed), Vec::new());
    while Instant::now() < end {
        let sent = Instant::now();
        Keys::Ascending.verify(redis, random.random_range(0..RECORDS)).await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

/// Runs a closed loop of uniform reads. Each window has its own seeds, or the caches would serve it.
async fn measure(clients: &mut [MultiplexedConnection], window: u64) -> Result<Sample> {
    let (start, first_seed) = (Instant::now(), window << 32);
    let readers = clients.iter_mut().zip(first_seed..).map(|(redis, seed)| read_until(redis, seed, start + WINDOW));
    let latencies = try_join_all(readers).await?.concat();
    Ok(Sample { reads_per_second: latencies.len() as f64 / start.elapsed().as_secs_f64(), median: median(latencies) })
}

async fn leader_alone(cluster: &Cluster, devices: &Devices) -> Result<Sample> {
    let mut clients = prepare(cluster, &FIVE_NODES[..1], devices).await?;
    let alone = measure(&mut clients, 1).await?;
    println!("surge on the leader alone: {alone:.0?}");
    ensure!((0.5..2.0).contains(&(alone.reads_per_second / IOPS as f64)), "the device does not bound the load");
    Ok(alone)
}

async fn five_nodes(cluster: &Cluster, devices: &Devices, alone: Sample) -> Result<()> {
    let mut clients = prepare(cluster, &FIVE_NODES, devices).await?;
    let (start, mut window) = (Instant::now(), 0);
    loop {
        window += 1;
        let added = completed(cluster, "AddReplica", "HotDataReplication")?;
        let (sample, took) = (measure(&mut clients, window).await?, start.elapsed());
        let speedup = sample.reads_per_second / alone.reads_per_second;
        let change = (sample.median.div_duration_f64(alone.median) - 1.0) * 100.0;
        println!("surge after {took:.0?}, {added} read replicas: {sample:.0?}, {speedup:.2} x, median {change:+.0} %");
        if (added >= READ_REPLICAS && speedup >= SPEEDUP) || took > SURGE_LIMIT {
            ensure!(added > 0 && speedup >= SPEEDUP, "{speedup:.2} x the leader alone, with {added} read replicas");
            return Ok(());
        }
    }
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_bound_surge_reaches_twice_the_leader_alone() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (devices, spec) = Devices::create(directory.path())?;
    let cluster = Cluster::start(spec.clone().single_node())?;
    let result = leader_alone(&cluster, &devices).await;
    let alone = conclude(cluster, result)?;

    let cluster = Cluster::start(spec.policy(json!({"mode": "Auto"})).pool(json!({"replicas": 5})))?;
    let result = five_nodes(&cluster, &devices, alone).await;
    conclude(cluster, result)
}
