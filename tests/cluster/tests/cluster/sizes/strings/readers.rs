//! What gRPC clients, watches, edges and the archive see.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use thermocline_client::{Batch, Change, Client, Consistency, Record, ScanOptions, WatchBatch, WatchOptions};
use thermocline_harness::{Cluster, Edge, NODES, eventually};

use super::{MIB, connect, start, text};
use crate::archive;
use crate::structures::connection::{Connection, command};
use crate::watch::catch_up;

const REFUSAL: &str = "holds a Redis string of 8388609 bytes, which exceeds the limit of 8 MiB";

/// A bitmap of `len` bytes with these bits.
fn bitmap(len: usize, bits: &[usize]) -> Bytes {
    let mut bytes = vec![0; len];
    bits.iter().for_each(|bit| bytes[bit / 8] |= 0x80 >> (bit % 8));
    bytes.into()
}

/// The records that were put, none of which may pass for a collection.
fn puts(batches: Vec<WatchBatch>) -> Vec<Record> {
    let put = |change| match change {
        Change::Put { record, is_collection: false, .. } => record,
        _ => panic!("a change is not the put of a string"),
    };
    batches.into_iter().flat_map(|batch| batch.changes).map(put).collect()
}

fn check_refusal<T>(outcome: Result<T, impl Into<anyhow::Error>>) -> Result<()> {
    let error = format!("{:#}", outcome.err().context("a large string was not refused")?.into());
    ensure!(error.contains(REFUSAL), "{error}");
    Ok(())
}

/// Reads `a`, which is plain, and the bitmaps `k` and `n` in every way.
async fn check_reads(client: &Client, k: &Bytes, n: &Bytes) -> Result<()> {
    ensure!(client.get("k").await?.context("no record")?.value == k);
    let inspected = client.inspect("n").await?.context("no record")?;
    ensure!(inspected.record.value == n && !inspected.is_collection);
    let expected = [&Bytes::from("1"), k, n];
    let found = client.batch_get(&["a", "k", "n"].map(Bytes::from)).await?;
    ensure!(found.iter().flatten().map(|record| &record.value).eq(expected));
    let mut scan = client.scan(ScanOptions::default());
    for value in expected {
        ensure!(scan.next().await?.context("the scan ended early")?.value == value);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bitmap_of_8_mib_reads_unchanged_and_a_longer_one_is_refused_by_name() -> Result<()> {
    const LAST: usize = 8 * 8 * MIB - 1;
    let cluster = start(&["m"])?;
    let edge = Edge::start(&cluster, &[cluster.kv(NODES[0])?], "8Mi")?;
    let (client, mut redis) = (cluster.client().await?, connect(&cluster, NODES[0])?);
    let cached = cluster.client_of(edge.kv).await?.with_consistency(Consistency::Stale(Duration::from_secs(3600)));
    let mut watch = client.watch(WatchOptions::prefix("k"))?;
    let mut keys = client.watch(WatchOptions::prefix("k").keys_only(true))?;
    catch_up(&mut watch).await?;
    catch_up(&mut keys).await?;

    for line in ["SET a 1", &format!("SETBIT k {LAST} 1"), "SETBIT k 9 1", "SETBIT n 400000 1"] {
        text(redis.call(line))?;
    }
    let (k, n) = (bitmap(8 * MIB, &[9, LAST]), bitmap(50_001, &[400_000]));
    check_reads(&client, &k, &n).await?;
    check_reads(&cached, &k, &n).await?;
    let versions = puts(catch_up(&mut watch).await?);
    ensure!(versions.iter().map(|record| &record.value).eq([&bitmap(8 * MIB, &[LAST]), &k]));
    ensure!(puts(catch_up(&mut keys).await?).len() == 2);
    let snapshot = puts(catch_up(&mut client.watch(WatchOptions::default().snapshot(true))?).await?);
    ensure!(snapshot.len() == 3 && snapshot.contains(&versions[1]));
    ensure!(client.write(Batch::new().when_version("k", versions[0].version).put("z", "1")).await.is_err());
    client.write(Batch::new().when_version("k", versions[1].version).put("z", "1")).await?;

    text(redis.call("SETBIT n 0 1"))?;
    let n = bitmap(50_001, &[0, 400_000]);
    eventually("the edge has the change", async || cached.get("n").await.is_ok_and(|one| one.unwrap().value == n))
        .await;
    let mut at_edge = Connection::open(edge.redis)?;
    ensure!(text(at_edge.call("GET n"))? == n && text(at_edge.call("GET k"))? == k);

    text(redis.call("APPEND k x"))?;
    for client in [&client, &cached] {
        check_refusal(client.get("k").await)?;
        check_refusal(client.inspect("k").await)?;
        check_refusal(client.batch_get(&["a".into(), "k".into()]).await)?;
        let mut scan = client.scan(ScanOptions::default());
        ensure!(scan.next().await?.is_some_and(|record| record.key == "a"));
        check_refusal(scan.next().await)?;
    }
    check_refusal(catch_up(&mut watch).await)?;
    ensure!(puts(catch_up(&mut keys).await?).len() == 1);
    ensure!(client.scan(ScanOptions { keys_only: true, ..ScanOptions::prefix("k") }).next().await?.is_some());
    ensure!(text(at_edge.call("GET k"))? == [&k[..], b"x"].concat());
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_archive_has_each_version_of_a_bitmap_and_names_a_large_string() -> Result<()> {
    let cluster = Cluster::start(archive::spec().redis())?;
    cluster.until_features_are_enabled()?;
    archive::all_is_shipped(&cluster).await?;
    let mut redis = connect(&cluster, NODES[0])?;
    for line in ["SETBIT k 9000000 1", "SETBIT k 9 1", "SETRANGE large 8388608 x"] {
        text(redis.call(line))?;
    }
    redis.pipeline(&["SETBIT n:1 4000000 1", "SETBIT n:2 4000000 1"].map(command))?;
    archive::all_is_shipped(&cluster).await?;

    let cell = archive::cell_of(&cluster)?;
    let history = cell.history_with_gaps("k".into(), u64::MAX, 9).await?;
    let expected = [bitmap(1_125_001, &[9, 9_000_000]), bitmap(1_125_001, &[9_000_000])];
    ensure!(history.gaps.is_empty() && history.changes.iter().map(|change| &change.value).eq(&expected));
    for key in ["n:1", "n:2"] {
        ensure!(cell.get(key.into(), None).await?.context("no record")?.value == bitmap(500_001, &[4_000_000]));
    }
    check_refusal(cluster.run(&["authority", "get", "large"]))?;
    cluster.finish()
}
