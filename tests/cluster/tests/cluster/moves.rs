//! The fastest tier's directory stays within 1.25 times its size while throttled shard moves run under full write load.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde_json::json;
use thermocline_client::{Batch, Client};
use thermocline_harness::{Cluster, NODES, Spec};
use tokio::task::JoinSet;

const MIB: u64 = 1 << 20;
/// The key prefix of each shard.
pub const SHARDS: [&str; 4] = ["a", "b", "c", "d"];
const BATCH_RECORDS: u64 = 250;
const WRITERS_PER_NODE: usize = 2;
/// A bound for hangs.
const TIMEOUT: Duration = Duration::from_secs(1200);

pub struct Scale {
    pub hot_mib: u64,
    /// Records of 1 KB. They are overwritten for as long as a move runs.
    pub records: u64,
}

impl Scale {
    pub fn start(&self) -> Result<Cluster> {
        let sizes = [("hot", self.hot_mib), ("warm", 4 * self.hot_mib), ("cold", 8192)];
        let resize = |spec: Spec, (tier, mib)| spec.object("StorageTier", tier, json!({"size": format!("{mib}Mi")}));
        let cluster = Cluster::start(sizes.into_iter().fold(Spec::default().paused(), resize))?;
        SHARDS[1..].iter().try_for_each(|start| cluster.split(start))?;
        // The witness gets a shard, so that its tier fills too.
        cluster.move_shard(SHARDS[3])?;
        Ok(cluster)
    }
}

/// What the writers and the sampler share with the test.
#[derive(Default)]
pub struct Load {
    batches: AtomicU64,
    is_stopped: AtomicBool,
    /// The most bytes in each node's hot directory.
    peaks: [AtomicU64; NODES.len()],
}

/// A random key and an incompressible value. The records of a batch are in one shard.
fn record(number: u64) -> (String, Vec<u8>) {
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(number), vec![0; 1000]);
    random.fill(&mut value[..]);
    let shard = SHARDS[(number / BATCH_RECORDS) as usize % SHARDS.len()];
    (format!("{shard}/{:016x}", random.random::<u64>()), value)
}

/// Lists the files under a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The hot tier, and the snapshots in the root, which shares its volume. Like `du`, it counts hard links once.
fn hot_bytes(node: &Path) -> u64 {
    let paths = ["tiers/hot", "root/snapshots"].into_iter().flat_map(|directory| files(&node.join(directory)));
    let found = paths.filter_map(|file| file.metadata().ok());
    found.map(|file| (file.ino(), file.len())).collect::<BTreeMap<_, _>>().values().sum()
}

impl Load {
    /// Returns when half of the records are written.
    pub async fn start(cluster: &Cluster, scale: &Scale) -> Result<(Arc<Self>, JoinSet<()>)> {
        let (load, mut tasks) = (Arc::new(Self::default()), JoinSet::new());
        tasks.spawn(Arc::clone(&load).sample(NODES.map(|node| cluster.node_directory(node))));
        for node in NODES.repeat(WRITERS_PER_NODE) {
            tasks.spawn(Arc::clone(&load).write(cluster.client_of(cluster.kv(node)?).await?, scale.records));
        }
        load.until(scale, "half of the records are written", || Ok(load.records() >= scale.records / 2)).await?;
        Ok((load, tasks))
    }

    /// Stops when every record is written, and then overwritten `overwrites` times.
    pub async fn finish(&self, scale: &Scale, overwrites: u64, tasks: JoinSet<()>) -> Result<()> {
        let total = scale.records * (1 + overwrites);
        self.until(scale, "all records are written", || Ok(self.records() >= total)).await?;
        self.is_stopped.store(true, Ordering::Relaxed);
        tokio::time::timeout(TIMEOUT, tasks.join_all()).await?;
        ensure!(self.peaks_mib().iter().all(|peak| *peak > scale.hot_mib / 4), "a hot tier was hardly used");
        Ok(())
    }

    async fn write(self: Arc<Self>, client: Client, records: u64) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let first = self.batches.fetch_add(1, Ordering::Relaxed) * BATCH_RECORDS % records;
            let put = |batch: Batch, (key, value)| batch.put(key, value);
            // A key always gets the same value, so a write with an unknown outcome can be repeated.
            while let Err(error) =
                client.write((first..first + BATCH_RECORDS).map(record).fold(Batch::new(), put)).await
            {
                eprintln!("repeating a write: {error}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    async fn sample(self: Arc<Self>, directories: [PathBuf; NODES.len()]) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            for (peak, directory) in self.peaks.iter().zip(&directories) {
                peak.fetch_max(hot_bytes(directory), Ordering::Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    fn records(&self) -> u64 {
        self.batches.load(Ordering::Relaxed) * BATCH_RECORDS
    }

    fn peaks_mib(&self) -> [u64; NODES.len()] {
        self.peaks.each_ref().map(|peak| peak.load(Ordering::Relaxed).div_ceil(MIB))
    }

    /// Waits for a goal, and fails as soon as a directory has been too large.
    async fn until(&self, scale: &Scale, goal: &str, is_reached: impl Fn() -> Result<bool>) -> Result<()> {
        let started = Instant::now();
        loop {
            let (is_reached, peaks) = (is_reached()?, self.peaks_mib());
            let state = format!("{} records, hot directories of up to {peaks:?} MiB", self.records());
            ensure!(peaks.iter().all(|peak| *peak <= scale.hot_mib * 5 / 4), "before {goal}: {state}");
            if is_reached {
                eprintln!("{goal} after {:.0?}: {state}", started.elapsed());
                return Ok(());
            }
            ensure!(started.elapsed() < TIMEOUT, "timed out before {goal}: {state}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

fn has_completed(cluster: &Cluster, name: &str) -> Result<bool> {
    let migration = cluster.run(&["get", "migration", name])?;
    let phase = migration["status"]["phase"].as_str();
    ensure!(!matches!(phase, Some("Failed" | "Cancelled" | "Expired")), "{migration:#}");
    Ok(phase == Some("Completed"))
}

async fn move_under_load(scale: Scale) -> Result<()> {
    let cluster = scale.start()?;
    let moved = [("first", cluster.shard_of(SHARDS[0])?), ("second", cluster.shard_of(SHARDS[1])?)];

    let (load, tasks) = Load::start(&cluster, &scale).await?;
    for (name, shard) in &moved {
        let spec = json!({
            "kind": "MoveReplica", "shard": shard.id,
            "from": shard.follower()?, "to": shard.witness()?, "bytesPerSecond": "2Mi",
        });
        cluster.apply("Migration", name, spec)?;
    }
    for (name, _) in &moved {
        load.until(&scale, &format!("the {name} move has completed"), || has_completed(&cluster, name)).await?;
    }
    load.finish(&scale, 0, tasks).await?;

    for (prefix, (_, before)) in SHARDS.iter().zip(&moved) {
        cluster.transfer_leadership(prefix, before.witness()?)?;
    }
    let client = cluster.client().await?;
    for (key, value) in (0..scale.records).step_by(499).map(record) {
        ensure!(client.get(key.clone()).await?.is_some_and(|found| found.value == value), "{key} is wrong");
    }
    let is_clean = |node: &&str| {
        let cold = cluster.node_directory(node).join("tiers/cold");
        files(&cold.join("incoming")).is_empty() && files(&cold.join("arriving")).is_empty()
    };
    load.until(&scale, "the spilled and received files are deleted", || Ok(NODES.iter().all(is_clean))).await?;
    cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_small_hot_tier_keeps_its_size_during_throttled_moves() -> Result<()> {
    move_under_load(Scale { hot_mib: 64, records: 160_000 }).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_hot_tier_of_128_mib_keeps_its_size_during_throttled_moves_of_700_000_records() -> Result<()> {
    move_under_load(Scale { hot_mib: 128, records: 700_000 }).await
}
