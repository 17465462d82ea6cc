//! Expiry, range deletes and batches across shards, through the Rust client and `thermoctl`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_client::{Batch, Client, Error, Expiry, KeyRange, ScanOptions};
use thermocline_harness::{Cluster, Spec, eventually, until};

const NODES: [&str; 3] = ["main-0", "main-1", "main-2"];
const HOUR: Expiry = Expiry::After(Duration::from_secs(3600));

fn stored_bytes(cluster: &Cluster) -> Result<f64> {
    ["hot", "warm", "cold"]
        .iter()
        .map(|tier| cluster.total(&format!("thermocline_tier_size_bytes{{tier=\"{tier}\"}}")))
        .sum()
}

/// Writes records of 1 KiB that do not compress.
pub async fn fill(client: &Client, prefix: &str, count: u64, expiry: Expiry) -> Result<()> {
    let mut random = ChaCha8Rng::seed_from_u64(count);
    for first in (0..count).step_by(500) {
        let mut batch = Batch::new();
        for number in first..count.min(first + 500) {
            let mut value = vec![0_u8; 1024];
            random.fill(&mut value[..]);
            batch.push_put(format!("{prefix}{number:07}"), value);
        }
        client.write_expiring(batch, expiry).await?;
    }
    Ok(())
}

async fn keys(client: &Client) -> Result<Vec<bytes::Bytes>> {
    Ok(client.scan(ScanOptions::default()).into_stream().map_ok(|record| record.key).try_collect().await?)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn expiry_survives_slower_tiers_leader_changes_a_replica_move_and_a_backup() -> Result<()> {
    let starting = std::thread::spawn(|| Cluster::start(Spec::default().paused()));
    let (cluster, restored) = (Cluster::start(Spec::default().paused()), starting.join().unwrap());
    let (cluster, restored) = (cluster?, restored?);
    let client = cluster.client().await?;
    client.put("brief", "an older value that never expires").await?;
    client.put_expiring("lasting", "v", HOUR).await?;
    let expires_at = client.inspect("lasting").await?.and_then(|found| found.expires_at).context("no expiry")?;
    cluster.run(&["move", "--start", "a", "--end", "z", "--to", "cold"])?;
    client.put_expiring("brief", "v", Expiry::After(Duration::from_secs(3))).await?;
    let repository = cluster.repository();
    cluster.run(&["backup", &repository])?;
    let check = async |client: &Client| {
        ensure!(client.get("brief").await?.is_none() && keys(client).await? == ["lasting"], "brief is visible");
        ensure!(client.inspect("lasting").await?.and_then(|found| found.expires_at) == Some(expires_at));
        Ok(())
    };
    cluster.move_shard("brief")?;
    eventually("the record expires", async || check(&client).await).await?;
    for _ in 0..2 {
        cluster.move_leader("brief")?;
        check(&client).await?;
    }
    cluster.kill(&cluster.shard_of("brief")?.leader)?;
    check(&client).await?;
    client.write(Batch::new().when_absent("brief").put("brief", "new")).await?;

    restored.run(&["restore", &repository])?;
    check(&restored.client().await?).await?;
    restored.finish()?;
    cluster.finish()
}

/// `EXPIRY_RECORDS` sets the number of records that expire, and of those that are deleted.
#[tokio::test(flavor = "multi_thread")]
async fn expired_and_range_deleted_records_free_their_space_without_reads() -> Result<()> {
    let count = std::env::var("EXPIRY_RECORDS").map_or(Ok(10_000), |text| text.parse())?;
    let cluster = Cluster::start(Spec::default().paused())?;
    let client = cluster.client().await?;
    cluster.split("deleted/0005")?;
    client.put_expiring("kept", "v", HOUR).await?;
    fill(&client, "deleted/", count, Expiry::Never).await?;
    fill(&client, "expiring/", count, Expiry::After(Duration::from_secs(count / 4000))).await?;
    cluster.run(&["move", "--start", "a", "--end", "z", "--to", "cold"])?;
    let one_prefix = (2 * count * 1024) as f64;
    assert!(stored_bytes(&cluster)? > one_prefix);
    assert_eq!(client.delete_range(&KeyRange::prefix("deleted/")).await?, 2);
    until("the space is free on all replicas", || {
        let (expired, left) = (cluster.total("thermocline_sweep_expired_records_total")?, stored_bytes(&cluster)?);
        ensure!(
            expired >= count as f64 && left < one_prefix / 4.0,
            "{expired} records are swept, and {left} bytes are left"
        );
        Ok(())
    })?;
    assert_eq!(keys(&client).await?, ["kept"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_span_shards_and_thermoctl_sets_expiries_and_deletes_ranges() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    let client = cluster.client().await?;
    cluster.split("m")?;
    let version = client.write(Batch::new().put("a", "1").put("b", "1").put("y", "1").put("z", "1")).await?;
    let failed = client.write(Batch::new().put("a", "2").when_absent("z")).await.unwrap_err();
    assert!(
        matches!(failed, Error::ConditionFailed { actual_version: Some(actual), .. } if actual == version),
        "{failed}"
    );
    client.write_expiring(Batch::new().when_version("a", version).put("b", "2").put("y", "2"), HOUR).await?;

    let ttl_ms = |key| cluster.run(&["get", key]).map(|record| record["ttlMs"].as_u64());
    assert!(ttl_ms("a")?.is_none() && ttl_ms("b")?.is_some() && ttl_ms("y")?.is_some());
    cluster.run(&["put", "c", "v", "--ttl", "10m", "--if-absent"])?;
    assert!(ttl_ms("c")?.is_some_and(|ttl| ttl <= 600_000));
    cluster.run(&["expire", "c", "--ttl", "2h"])?;
    assert!(ttl_ms("c")? > Some(3_600_000));
    cluster.run(&["expire", "c", "--never"])?;
    assert_eq!(ttl_ms("c")?, None);
    cluster.run(&["expire", "c", "--at", "2001-01-01T00:00:00Z"])?;
    assert_eq!(client.set_expiry("c", HOUR).await?, None);

    for line in [&["del"][..], &["del", "--prefix", ""], &["del", "a", "--all"], &["del", "--start", "z", "--end", "a"]]
    {
        assert_eq!(cluster.thermoctl(line).output()?.status.code(), Some(2), "{line:?}");
    }
    assert_eq!(cluster.run(&["del", "--start", "b", "--end", "z"])?["shards"], 2);
    assert_eq!(keys(&client).await?, ["a", "z"]);
    cluster.run(&["del", "--prefix", "a"])?;
    assert_eq!(keys(&client).await?, ["z"]);
    cluster.run(&["del", "--all"])?;
    assert!(keys(&client).await?.is_empty());
    cluster.finish()
}

/// Sends an inline Redis command, and returns the first line of its reply.
fn redis(cluster: &Cluster, command: &str) -> Result<String> {
    let mut stream = TcpStream::connect(cluster.redis(NODES[0])?)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(format!("{command}\r\n").as_bytes())?;
    Ok(BufReader::new(stream).lines().next().context("no reply")??)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_elements_of_dead_collections_are_swept_and_those_of_live_ones_are_restored() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let client = cluster.client().await?;
    let members = (0..5000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    for key in ["deleted", "expired", "kept", "overwritten"] {
        assert_eq!(redis(&cluster, &format!("SADD {key} {members}"))?, ":5000");
    }
    assert_eq!([redis(&cluster, "DEL deleted")?, redis(&cluster, "PEXPIRE expired 1500")?], [":1", ":1"]);
    client.put("overwritten", "plain").await?;
    until("three sets are swept", || {
        let swept = cluster.total("thermocline_sweep_orphaned_elements_total")?;
        ensure!(swept >= 15_000.0, "{swept} elements");
        Ok(())
    })?;

    let repository = cluster.repository();
    assert_eq!(cluster.run(&["backup", &repository])?["records"], 5002);
    client.delete_range(&KeyRange::all()).await?;
    cluster.run(&["restore", &repository])?;
    // The range after a collection's key contains its elements, but must not delete them.
    client.put("kept\0", "plain").await?;
    client.delete_range(&KeyRange::new("kept\0", "z")?).await?;
    assert_eq!(keys(&client).await?, ["kept"]);
    assert_eq!(redis(&cluster, &format!("SREM kept {members}"))?, ":5000");
    cluster.finish()
}
