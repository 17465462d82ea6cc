//! ColdDataArchive, and every way to read the values that it has dropped.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde_json::json;
use thermocline_client::{Batch, Client, ScanOptions, WatchOptions};
use thermocline_harness::{Cluster, NODES, Spec, until};

use super::{TWO_VALIDATORS, all_is_shipped, every_shard, spec, values};
use crate::watch::{catch_up, mirror};

/// 125 MiB, which is several times a node's caches.
const RECORDS: usize = 32_000;
const VALUE_BYTES: usize = 4096;
/// The first 80 % are never read.
const COLD: usize = RECORDS / 5 * 4;

fn key(number: usize) -> String {
    format!("k/{number:06}")
}

/// Incompressible. Three neighbours are too large for one response of the archive.
fn value(number: usize) -> Vec<u8> {
    let mut value = vec![0; if (100..103).contains(&number) { 5 << 19 } else { VALUE_BYTES }];
    ChaCha8Rng::seed_from_u64(number as u64).fill(&mut value[..]);
    value
}

fn disk_bytes(path: &Path) -> u64 {
    let children = path.read_dir().into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path()));
    children.sum::<u64>() + path.metadata().map_or(0, |metadata| metadata.blocks() * 512)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn archiving_cold_data_frees_half_of_the_disk_and_loses_nothing() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let client = cluster.client().await?;
    for first in (0..RECORDS).step_by(50) {
        client
            .write((first..first + 50).fold(Batch::new(), |batch, number| batch.put(key(number), value(number))))
            .await?;
        // Keeps the backlog within the spool, however slow the host is.
        if first % 3000 == 0 {
            every_shard(&cluster, "the archive has caught up", |shard| shard.lag_ms == 0).await?;
        }
    }
    all_is_shipped(&cluster).await?;
    cold_values_leave_the_disk(&cluster, &client).await?;
    a_second_read_promotes(&cluster, &client).await?;
    an_outage_fails_only_reads_of_archived_values(&cluster, &client).await?;

    let snapshot = mirror(&catch_up(&mut client.watch(WatchOptions::prefix("k/000").snapshot(true))?).await?);
    assert!(snapshot.into_values().map(|record| record.value).eq((0..1000).map(value)));
    has_every_value(&client).await?;
    let repository = tempfile::tempdir()?;
    let url = format!("file://{}", repository.path().display());
    cluster.run(&["backup", &url])?;

    cluster.apply("StoragePool", "main", json!({"archive": {"recall": true}}))?;
    every_shard(&cluster, "no stub is left", |shard| shard.stubs == Some(0)).await?;
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    has_every_value(&client).await?;
    cluster.finish()?;

    let restored = Cluster::start(Spec::default())?;
    restored.run(&["restore", &url])?;
    has_every_value(&restored.client().await?).await?;
    restored.finish()
}

async fn keep_reading(client: Client) -> Result<()> {
    let mut random = ChaCha8Rng::seed_from_u64(0);
    loop {
        let keys: Vec<_> = (0..100).map(|_| key(random.random_range(COLD..RECORDS)).into()).collect();
        client.batch_get(&keys).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Counts all files of the Active nodes: tiers, WAL, Raft log and spool.
async fn cold_values_leave_the_disk(cluster: &Cluster, client: &Client) -> Result<()> {
    let used = || NODES.iter().map(|node| disk_bytes(&cluster.node_directory(node))).sum::<u64>() >> 20;
    let reading = tokio::spawn(keep_reading(client.clone()));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let before = used();
    assert_eq!(values(cluster, "archived")?, 0, "the policy is paused");
    cluster.apply("MigrationPolicy", "manual", json!({"mode": "Propose"}))?;
    until("the cold values are archived", || {
        let archived = values(cluster, "archived")?;
        ensure!(archived >= COLD * 9 / 10, "{archived} are");
        Ok(())
    })?;
    until("half of the disk is free", || {
        ensure!(used() <= before / 2, "{} of {before} MiB are in use", used());
        Ok(())
    })?;
    cluster.apply("MigrationPolicy", "manual", json!({"mode": "Paused"}))?;
    let archived = values(cluster, "archived")?;
    println!("archiving {archived} of {RECORDS} values took the disk usage from {before} to {} MiB", used());
    assert!(!reading.is_finished() && archived <= COLD + (RECORDS - COLD) / 4, "values that are read must stay");
    reading.abort();
    Ok(())
}

async fn a_second_read_promotes(cluster: &Cluster, client: &Client) -> Result<()> {
    let recalled = values(cluster, "recalled")?;
    let first = client.get(key(7)).await?.unwrap();
    assert!(first.value == value(7) && client.get(key(7)).await?.unwrap() == first);
    until("the value is promoted", || {
        ensure!(values(cluster, "recalled")? > recalled);
        Ok(())
    })?;
    assert!(client.get(key(7)).await?.unwrap() == first, "a promotion keeps the version");
    Ok(())
}

async fn an_outage_fails_only_reads_of_archived_values(cluster: &Cluster, client: &Client) -> Result<()> {
    let version = client.get(key(9)).await?.unwrap().version;
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    until("the leader has noticed the outage", || {
        let output = cluster.thermoctl(&["get", &key(8), "--timeout", "3s"]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        ensure!(error.contains("the Authority layer is unavailable"), "{error}");
        Ok(())
    })?;
    client.write(Batch::new().when_version(key(9), version).put(key(9), value(9))).await?;
    for held in [7, 9] {
        assert!(client.get(key(held)).await?.unwrap().value == value(held));
    }
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.resume(node))?;
    all_is_shipped(cluster).await
}

async fn has_every_value(client: &Client) -> Result<()> {
    let (mut scan, mut number) = (client.scan(ScanOptions::default()), 0);
    while let Some(records) = scan.next_chunk().await? {
        for record in records {
            assert!(record.key == key(number) && record.value == value(number), "record {number}");
            number += 1;
        }
    }
    assert_eq!(number, RECORDS);
    Ok(())
}
