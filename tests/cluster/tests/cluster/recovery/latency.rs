//! Backups and restores keep their speed with a distant repository. `LATENCY_MIB` sets the amount of data.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, S3, Spec};

use super::cuts::records;

const DEFAULT_MIB: usize = 512;
const SHARDS: usize = 4;

fn start(s3: &S3, mib: usize) -> Result<Cluster> {
    let size = json!({"size": format!("{}Mi", 256 + 4 * mib)});
    Cluster::start(s3.configure(Spec::default().paused()).object("StorageTier", "hot", size))
}

/// Each latency has its own repository, so that both runs do the same work.
fn seconds(cluster: &Cluster, s3: &S3, command: &str, latency_ms: u64) -> Result<f64> {
    s3.set_latency(Duration::from_millis(latency_ms));
    let started = Instant::now();
    cluster.run(&[command, &format!("{}-{latency_ms}", S3::URL)])?;
    Ok(started.elapsed().as_secs_f64())
}

/// Returns the share of the speed that remains.
fn compare(name: &str, s3: &S3, seconds_at: impl Fn(u64) -> Result<f64>) -> Result<f64> {
    let (near, before) = (seconds_at(0)?, s3.requests());
    let (far, requests) = (seconds_at(100)?, s3.requests() - before);
    println!("{name}: {near:.2} s, and {far:.2} s with 100 ms added to {requests} requests: {:.2}", near / far);
    Ok(near / far)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_keep_half_their_speed_with_100_ms_per_request() -> Result<()> {
    let mib = std::env::var("LATENCY_MIB").map_or(Ok(DEFAULT_MIB), |text| text.parse())?;
    let s3 = S3::start()?;
    let source = start(&s3, mib)?;
    let client = source.client().await?;
    for shard in 1..SHARDS {
        source.split(&format!("{:05}", shard * mib / SHARDS))?;
    }
    for number in 0..mib {
        client.write(records(&format!("{number:05}"), 1024)).await?;
    }
    // Otherwise only the first measured backup would read cold data.
    source.run(&["backup", S3::URL])?;
    let backup = |latency_ms| seconds(&source, &s3, "backup", latency_ms);
    let full = compare(&format!("full backup of {mib} MiB"), &s3, backup)?;
    // A shard without any write would not be read, which leaves no transfer to compare.
    for shard in 0..SHARDS {
        client.write(records(&format!("{:05}", shard * mib / SHARDS), 1)).await?;
    }
    let unchanged = compare("backup without changes", &s3, backup)?;
    for number in 0..mib {
        for part in [3, 7] {
            client.write(records(&format!("{number:05}/{part}"), 5)).await?;
        }
    }
    let patched = compare("backup after 1 % of scattered inserts", &s3, backup)?;
    source.finish()?;
    let restore = compare("restore", &s3, |latency_ms| {
        let target = start(&s3, mib)?;
        let elapsed = seconds(&target, &s3, "restore", latency_ms)?;
        target.finish().map(|()| elapsed)
    })?;
    let shares = [full, unchanged, patched, restore];
    ensure!(shares.iter().all(|share| *share >= 0.5), "under half of the speed remains: {shares:.2?}");
    Ok(())
}
