//! Long range reads leave a slow device to clients, and pin no space in the fastest tier.

use std::cell::Cell;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use thermocline_client::{Client, Expiry, ScanOptions};
use thermocline_harness::{Cluster, NODES, Process, until};

use crate::balance::surge::{Devices, IOPS};
use crate::expiry::fill;
use crate::moves::{Load, SHARDS, Scale};

/// Records of 1 KiB in each shard. As many again expire.
const RECORDS: u64 = 12_000;
const CLIENTS: usize = 4;
/// Covers the setup and the first measurement.
const TTL: Duration = Duration::from_secs(60);
/// With a tenth of the disk, each job ends within this.
const JOB_LIMIT: Duration = Duration::from_secs(180);
/// The second half of the records replaces the hot tier's contents twice.
const SCALE: Scale = Scale { hot_mib: 64, records: 260_000 };
const OVERWRITES: u64 = 2;
/// Writers that are this many times slower beside scans than alone are starved.
const STARVED_SLOWDOWN: u32 = 6;

struct ColdReads {
    client: Client,
    count: Cell<u64>,
}

impl ColdReads {
    /// No key is read twice, so caches and promotions add no capacity.
    async fn read_for_a_second(&self) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(1) {
            let number = self.count.replace(self.count.get() + 1) * 7919 % (RECORDS * SHARDS.len() as u64);
            let key = format!("{}/live/{:07}", SHARDS[(number / RECORDS) as usize], number % RECORDS);
            self.client.get(key).await?.context("a record is missing")?;
        }
        Ok(())
    }

    /// The reads per second until a job is done.
    async fn beside(&self, job: &str, mut is_done: impl FnMut(Duration) -> Result<bool>) -> Result<f64> {
        let (first, mut elapsed) = (self.count.get(), Duration::ZERO);
        while !is_done(elapsed)? {
            ensure!(elapsed < JOB_LIMIT, "the {job} is starved");
            let start = Instant::now();
            try_join_all((0..CLIENTS).map(|_| self.read_for_a_second())).await?;
            elapsed += start.elapsed();
        }
        let rate = (self.count.get() - first) as f64 / elapsed.as_secs_f64();
        println!("{job}: {rate:.0} cold reads/s for {elapsed:.0?}");
        Ok(rate)
    }
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn cold_reads_keep_half_their_rate_beside_a_sweep_a_backup_and_an_export() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (devices, spec) = Devices::create(directory.path())?;
    // A second replica would serve the reads from its idle disk.
    let cluster = Cluster::start(spec.env("EMULATED_DEVICES", "0 */tiers/cold/*").single_node().paused())?;
    for at in SHARDS[1..].iter().rev() {
        cluster.migrate([json!({"kind": "SplitShard", "shard": 1, "at": at})])?;
    }
    let reads = ColdReads { client: cluster.client().await?, count: Cell::new(0) };
    for (name, expiry) in [("live", Expiry::Never), ("expiring", Expiry::After(TTL))] {
        for shard in SHARDS {
            fill(&reads.client, &format!("{shard}/{name}/"), RECORDS, expiry).await?;
        }
    }
    cluster.run(&["move", "--start", "a", "--end", "z", "--to", "cold"])?;
    devices.set_iops(IOPS)?;
    reads.beside("warm-up", |elapsed| Ok(elapsed.as_secs() >= 10)).await?;
    let alone = reads.beside("no job", |elapsed| Ok(elapsed.as_secs() >= 10)).await?;
    ensure!((0.7..1.5).contains(&(alone / IOPS as f64)), "the disk does not bound the reads");

    let swept = || cluster.metric(NODES[0], "thermocline_sweep_expired_records_total").map(|records| records as u64);
    ensure!(swept()? == 0, "records expired during the setup");
    until("the sweep has begun", || swept().is_ok_and(|records| records > 0));
    // The sweeper postpones segments with little garbage.
    let most = RECORDS * SHARDS.len() as u64 * 3 / 4;
    let mut rates = vec![reads.beside("sweep", |_| Ok(swept()? >= most)).await?];
    let file = directory.path().join("records.jsonl").display().to_string();
    for (job, target) in [("backup", cluster.repository()), ("export", file)] {
        let mut process = Process::spawn(cluster.thermoctl(&[job, &target]).stdout(Stdio::null()))?;
        rates.push(reads.beside(job, |_| Ok(process.try_wait()?.is_some())).await?);
        ensure!(process.exit_status()?.success(), "the {job} failed");
    }
    ensure!(rates.iter().all(|rate| *rate >= alone / 2.0), "{rates:.0?} of {alone:.0} reads/s");
    cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn the_hot_tier_keeps_its_size_during_a_throttled_backup() -> Result<()> {
    let cluster = SCALE.start()?;
    let (load, tasks) = Load::start(&cluster, &SCALE).await?;
    let mut backup = Process::spawn(&mut cluster.thermoctl(&["backup", &cluster.repository(), "--rate", "256Ki"]))?;
    until("the backup has stored records", || cluster.directory().join("repository/objects").exists());
    load.finish(&SCALE, OVERWRITES, tasks).await?;
    ensure!(backup.try_wait()?.is_none(), "the backup ended before the load");
    drop(backup);
    cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn the_hot_tier_keeps_its_size_during_stalled_scans() -> Result<()> {
    let cluster = SCALE.start()?;
    let (load, tasks) = Load::start(&cluster, &SCALE).await?;
    let mut scans = Vec::new();
    for shard in SHARDS {
        let mut scan = cluster.client().await?.with_timeout(JOB_LIMIT).scan(ScanOptions::prefix(shard));
        scans.push((scan.next().await?.context("the shard is empty")?.key, scan));
    }
    load.finish(&SCALE, OVERWRITES, tasks).await?;
    let mut records = 0;
    for (mut last, mut scan) in scans {
        while let Some(record) = scan.next().await? {
            ensure!(record.key > last, "{:?} follows {last:?}", record.key);
            (last, records) = (record.key, records + 1);
        }
    }
    // A few batches were in flight when the scans began.
    ensure!(records >= SCALE.records / 2 - 2000, "the scans returned only {records} records");
    cluster.finish()
}

/// Scans the first shard again and again, with pauses too short to count as a stall.
async fn scan_slowly(client: Client) -> Result<()> {
    loop {
        let (mut scan, mut records) = (client.scan(ScanOptions::prefix(SHARDS[0])), 0);
        while scan.next().await?.is_some() {
            records += 1;
            if records % 100 == 0 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn the_hot_tier_keeps_its_size_during_more_slow_scans_than_can_spill() -> Result<()> {
    let cluster = SCALE.start()?;
    let started = Instant::now();
    let (load, tasks) = Load::start(&cluster, &SCALE).await?;
    // Half of the records took this long without scans.
    let limit = started.elapsed() * u32::try_from(1 + 2 * OVERWRITES)? * STARVED_SLOWDOWN;
    let scans = (0..24).map(|_| async { scan_slowly(cluster.client().await?.with_timeout(JOB_LIMIT)).await });
    tokio::select! {
        failed = try_join_all(scans) => drop(failed?),
        finished = tokio::time::timeout(limit, load.finish(&SCALE, OVERWRITES, tasks)) => finished.context("writers starve")??,
    }
    cluster.finish()
}
