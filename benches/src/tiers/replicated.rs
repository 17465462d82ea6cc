//! The hotspot through a replicated local cluster whose nodes run on the emulated devices, followed by a failover.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_client::{Batch, Client, Options};
use thermocline_proto::v1::NodeStatus;
use tokio::task::JoinSet;

use super::acceptance::IDEAL_SHARE_AIM;
use super::cases::{Overrides, Setup};
use super::dataset::{Dataset, Key, MIB, Values};
use super::devices::{Device, Devices, PerDevice, Profile};
use super::plateau::{Goal, Point, WINDOW, has_plateaued};
use super::results::{ClusterInterval, ClusterRun, shares};
use super::tables::{percentages, rate};
use super::timeline::Tally;
use super::workload::{Phase, Workload};
use crate::cluster::{Cluster, FIRST_SHARD, LOOK};
use crate::fleet::{self, Fleet};

const MANIFESTS: &str = include_str!("../../manifests/tiers.yaml.in");
/// The memory limit of a node. Its row cache is then smaller than the standard hot set.
const NODE_MEMORY_MIB: u64 = 256;
const WARM_UP_SECONDS: u64 = 120;
const READERS: u64 = 64;
const LOAD_BATCH_BYTES: u64 = 256 << 10;
const LOAD_BATCHES_IN_FLIGHT: usize = 4;
/// The users' shard and the cluster's own.
const SHARDS: usize = 2;
/// The length of the interval after the failover.
const FAILOVER_SECONDS: usize = 3;
const MAX_KILLS: usize = 8;
const MAX_LEADER_POLLS: usize = 600;

/// Starts a cluster in the empty directory `root`, measures it and removes it.
pub fn run(overrides: &Overrides, thermoctl: Option<&Path>, root: &Path, seed: u64) -> anyhow::Result<ClusterRun> {
    let memory_bytes = overrides.memory.unwrap_or(NODE_MEMORY_MIB) * MIB;
    let dataset = Dataset { memory_bytes, ..overrides.dataset(Setup::Standard) };
    let manifests = root.join("cluster.yaml");
    std::fs::write(&manifests, render(&dataset)).context("write the manifests")?;
    let devices = Devices::create(root)?;
    let fleet = fleet::launch(fleet::FIRST_ADDRESS, thermoctl, &manifests, root, devices.environment())?;
    tokio::runtime::Runtime::new().context("start the runtime of the clients")?.block_on(async {
        let client = fleet.client_with(Options { timeout: Duration::from_secs(60), ..Options::default() }).await?;
        let cluster = Cluster::new(client.clone());
        cluster.whole(SHARDS).await?;
        load(&client, &dataset, seed).await?;
        cluster.whole(SHARDS).await?;
        settle(&devices).await?;
        devices.enable_delays(dataset.profile)?;

        let workload = Arc::new(Workload::new(Phase::Hotspot, dataset.records)?);
        let hit_share = IDEAL_SHARE_AIM * workload.ideal_hit_share(dataset.records_above_slowest());
        let limit = overrides.seconds.unwrap_or(WARM_UP_SECONDS) as usize;
        let readers = || Readers::start(&client, &workload, dataset.records, seed);
        let warm =
            |series: &[Point]| series.len() >= limit || has_plateaued(series, Goal { hit_share, throughput: 0.0 });
        let mut before = Observer::new(&cluster, None).await;
        before.watch(readers()?, "warm-up", warm).await?;

        let (leader, killed) = fail_over(&fleet, &cluster).await?;
        let mut after = Observer::new(&cluster, Some(&leader)).await;
        read(&client, Key::of_record(0)).await.context("read from the new leader")?;
        let failover_seconds = killed.elapsed().as_secs_f64();
        after.watch(readers()?, "new leader", |series| series.len() >= FAILOVER_SECONDS).await?;
        ensure!(data_leader(&cluster).await? == leader, "{leader} lost the leadership during the measurement");

        let (seconds, window) = (before.seconds.len(), WINDOW.min(before.seconds.len().div_ceil(2)));
        Ok(ClusterRun {
            dataset,
            cold: interval(&before.seconds[..window.min(2)])?,
            warm: interval(&before.seconds[seconds - window..])?,
            warm_up_seconds: seconds as f64,
            failover_seconds,
            after_failover: interval(&after.seconds)?,
            series: before.series,
        })
    })
}

/// The manifests of a cluster for this data.
fn render(dataset: &Dataset) -> String {
    let [fast, _, slow] = dataset.tier_bytes().map(|bytes| format!("{}Mi", bytes.div_ceil(MIB)));
    MANIFESTS
        .replace("@FAST_SIZE@", &fast)
        .replace("@SLOW_SIZE@", &slow)
        .replace("@SLOW_MEDIUM@", if dataset.profile == Profile::Hdd { "HDD" } else { "SSD" })
        .replace("@MEMORY@", &format!("{}Mi", dataset.memory_bytes / MIB))
}

async fn load(client: &Client, dataset: &Dataset, seed: u64) -> anyhow::Result<()> {
    eprintln!("cluster load (no delays): {dataset}");
    let (values, mut random) = (Values::new(dataset.value_bytes, seed), ChaCha8Rng::seed_from_u64(seed));
    let (keys, start) = (dataset.keys(), Instant::now());
    let writes = keys.chunks(LOAD_BATCH_BYTES.div_ceil(dataset.record_bytes()) as usize).map(|keys| {
        let mut batch = Batch::with_capacity(keys.len());
        for key in keys {
            batch.push_put(key.bytes().to_vec(), values.draw(&mut random).to_vec());
        }
        client.write(batch)
    });
    let written = stream::iter(writes).buffer_unordered(LOAD_BATCHES_IN_FLIGHT);
    written.try_for_each(|_| async { Ok(()) }).await.context("load the cluster")?;
    eprintln!("cluster load (no delays): took {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Waits until the nodes write less than 1 MiB in 2 s.
async fn settle(devices: &Devices) -> anyhow::Result<()> {
    let written = || anyhow::Ok(devices.traffic()?.iter().map(|device| device.written_bytes).sum::<u64>());
    ensure!(written()? > 0, "the device shim saw no write: the nodes do not preload it");
    for _ in 0..150 {
        let before = written()?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        if written()? - before < MIB {
            return Ok(());
        }
    }
    bail!("the nodes still write five minutes after the load")
}

/// The data replica that leads the users' shard. A witness leads only until it has transferred the leadership.
async fn data_leader(cluster: &Cluster) -> anyhow::Result<String> {
    for _ in 0..MAX_LEADER_POLLS {
        let led = cluster.led(FIRST_SHARD).await?;
        if !led.shard.witness {
            return Ok(led.node);
        }
        tokio::time::sleep(LOOK).await;
    }
    bail!("the witness keeps the leadership")
}

/// Kills the leader, and returns its successor and the time of the kill. The supervisor restarts a killed node, which may then
/// win the election with its warm fast tier: in that case it is killed again.
async fn fail_over(fleet: &Fleet, cluster: &Cluster) -> anyhow::Result<(String, Instant)> {
    let old = data_leader(cluster).await?;
    for _ in 0..MAX_KILLS {
        fleet.kill(&old)?;
        let killed = Instant::now();
        let new = data_leader(cluster).await?;
        if new != old {
            return Ok((new, killed));
        }
        eprintln!("cluster failover: {old} restarted and leads again");
    }
    bail!("{old} won the election after each of {MAX_KILLS} kills")
}

async fn read(client: &Client, key: Key) -> anyhow::Result<()> {
    let record = client.get(Bytes::copy_from_slice(&key.bytes())).await.context("read a record")?;
    ensure!(record.is_some(), "the record {} is missing", key.bytes().escape_ascii());
    Ok(())
}

/// Closed-loop readers. They run until they are dropped.
struct Readers {
    tasks: JoinSet<anyhow::Result<()>>,
    tally: Arc<Mutex<Tally>>,
}

impl Readers {
    fn start(client: &Client, workload: &Arc<Workload>, records: u64, seed: u64) -> anyhow::Result<Self> {
        let mut readers = Self { tasks: JoinSet::new(), tally: Arc::new(Mutex::new(Tally::new()?)) };
        for index in 0..READERS {
            let (client, workload, tally) = (client.clone(), Arc::clone(workload), Arc::clone(&readers.tally));
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            random.set_stream(index + 1);
            readers.tasks.spawn(async move {
                loop {
                    let (drawn, start) = (workload.key(&mut random, records), Instant::now());
                    read(&client, drawn.key).await?;
                    tally.lock().record(start.elapsed(), drawn.hot);
                }
            });
        }
        Ok(readers)
    }

    /// The reads since the last call, or the error that ended a reader.
    fn take(&mut self) -> anyhow::Result<Tally> {
        if let Some(ended) = self.tasks.try_join_next() {
            ended.context("run a reader")??;
        }
        let empty = Tally::new()?;
        Ok(std::mem::replace(&mut *self.tally.lock(), empty))
    }
}

/// About one second of reads.
struct Second {
    length: Duration,
    tally: Tally,
    tier_reads: PerDevice<u64>,
}

fn interval(seconds: &[Second]) -> anyhow::Result<ClusterInterval> {
    let mut tally = Tally::new()?;
    seconds.iter().try_for_each(|second| tally.add(&second.tally))?;
    let length: Duration = seconds.iter().map(|second| second.length).sum();
    Ok(ClusterInterval {
        throughput: tally.operations as f64 / length.as_secs_f64(),
        p99_micros: tally.p99_micros(),
        tier_read_shares: shares(std::array::from_fn(|tier| {
            seconds.iter().map(|second| second.tier_reads[tier]).sum()
        })),
    })
}

/// Samples the readers and the nodes' tiers.
struct Observer<'a> {
    cluster: &'a Cluster,
    /// The only node that counts; `None`: all nodes.
    only: Option<&'a str>,
    /// The last read counters of each node.
    totals: BTreeMap<String, PerDevice<u64>>,
    seconds: Vec<Second>,
    series: Vec<Point>,
}

impl<'a> Observer<'a> {
    async fn new(cluster: &'a Cluster, only: Option<&'a str>) -> Self {
        let mut observer = Self { cluster, only, totals: BTreeMap::new(), seconds: Vec::new(), series: Vec::new() };
        observer.poll().await;
        observer
    }

    /// The reads of each tier since the last poll, and the size of the fullest fast tier.
    async fn poll(&mut self) -> (PerDevice<u64>, u64) {
        let (mut reads, mut fast_bytes) = ([0; 3], 0);
        for (_, NodeStatus { node, tiers, .. }) in self.cluster.statuses().await {
            if self.only.is_some_and(|only| only != node) {
                continue;
            }
            let tier = |device: Device| tiers.iter().find(|tier| tier.name == device.tier());
            let now = Device::ALL.map(|device| tier(device).map_or(0, |tier| tier.reads));
            let before = self.totals.insert(node, now).unwrap_or(now);
            reads = std::array::from_fn(|tier| reads[tier] + now[tier].saturating_sub(before[tier]));
            fast_bytes = fast_bytes.max(tier(Device::Fast).map_or(0, |tier| tier.used_bytes));
        }
        (reads, fast_bytes)
    }

    async fn watch(
        &mut self,
        mut readers: Readers,
        label: &str,
        done: impl Fn(&[Point]) -> bool,
    ) -> anyhow::Result<()> {
        let (start, mut before) = (Instant::now(), Duration::ZERO);
        while !done(&self.series) {
            tokio::time::sleep_until((start + before + Duration::from_secs(1)).into()).await;
            let (tier_reads, fast_bytes) = self.poll().await;
            let (tally, now) = (readers.take()?, start.elapsed());
            let (length, reads) = (now - before, tally.operations as f64);
            let throughput = reads / length.as_secs_f64();
            let hit_share = (reads > 0.0).then(|| (1.0 - tier_reads[Device::Slow as usize] as f64 / reads).max(0.0));
            self.series.push(Point { seconds: now.as_secs_f64(), throughput, hit_share, fast_bytes });
            self.seconds.push(Second { length, tally, tier_reads });
            before = now;
            if self.series.len().is_multiple_of(WINDOW) || self.only.is_some() {
                let (rate, tiers, fast) = (rate(throughput), percentages(shares(tier_reads)), fast_bytes / MIB);
                let second = now.as_secs();
                eprintln!("cluster {label} {second:>3} s: {rate} reads/s, tier reads {tiers} %, fast tier {fast} MiB");
            }
        }
        Ok(())
    }
}
