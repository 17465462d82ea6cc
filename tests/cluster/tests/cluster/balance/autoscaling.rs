//! A pool that grows by itself.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use redis::aio::MultiplexedConnection;
use serde_json::{Value, json};
use thermocline_harness::{Cluster, NODES, Spec, until};

use super::{Keys, VALUE_BYTES, conclude, connect_many, within};
use crate::sick_disk::fixture::node_status;

const WRITERS: usize = 8;
/// The records that fit at first: two copies on three nodes of 32 MiB.
const FIRST_CAPACITY: u64 = (48 << 20) / VALUE_BYTES as u64;

fn spec() -> Spec {
    let pool = json!({
        "tiers": [{"name": "hot", "size": "16Mi"}, {"name": "cold", "size": "16Mi"}],
        "replication": {"shardSize": "4Mi"},
        "autoscaling": {"maxTierSize": "72Mi", "maxReplicas": 6},
    });
    Spec::default().redis().pool(pool)
}

/// Fails unless ScalingLimited has this status and these words for the pool's current spec.
fn expect_condition(cluster: &Cluster, status: &str, words: &str) -> Result<()> {
    let pool: Value = cluster.run(&["get", "storagepool", "main"])?;
    let mut conditions = pool["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions.find(|one| one["type"] == "ScalingLimited").context("there is no such condition")?;
    ensure!(found["observedGeneration"] == pool["metadata"]["generation"], "{pool}");
    ensure!(found["status"] == status && found["message"].to_string().contains(words), "{found}");
    Ok(())
}

/// Writes as fast as the cluster allows.
async fn write(connections: &mut [MultiplexedConnection], records: Range<u64>) -> Result<()> {
    for first in records.step_by(WRITERS) {
        try_join_all(connections.iter_mut().zip(first..).map(|(redis, record)| Keys::Random.write(redis, record)))
            .await?;
    }
    Ok(())
}

async fn outgrow(cluster: &Cluster) -> Result<()> {
    let (mut connections, start) = (connect_many(cluster, &NODES, WRITERS).await?, Instant::now());
    write(&mut connections, 0..3 * FIRST_CAPACITY).await?;
    let nodes = cluster.endpoints()?.nodes().len();
    println!("wrote three times the first capacity in {:.0?}, onto {nodes} nodes", start.elapsed());
    ensure!(nodes > 3, "no node was added");

    // This also applies the first sizes and replicas again.
    cluster.apply("StoragePool", "main", json!({"autoscaling": {"maxReplicas": nodes}}))?;
    let words = format!("72Mi on each of {nodes} nodes");
    within(Instant::now(), Duration::from_secs(60), async || expect_condition(cluster, "True", &words)).await?;
    let sizes: Vec<u64> =
        node_status(cluster, "main-3").await?.tiers.iter().map(|tier| tier.capacity_bytes >> 20).collect();
    ensure!(sizes == [16, 72], "the new node's tiers have {sizes:?} MiB");
    for first in (0..3 * FIRST_CAPACITY).step_by(WRITERS) {
        try_join_all(connections.iter_mut().zip(first..).map(|(redis, record)| Keys::Random.verify(redis, record)))
            .await?;
    }
    Ok(())
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_takes_three_times_its_first_capacity_without_a_refusal() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let result = outgrow(&cluster).await;
    conclude(cluster, result)
}

async fn overwrite(cluster: &Cluster) -> Result<()> {
    let (mut connections, start) = (connect_many(cluster, &NODES, WRITERS).await?, Instant::now());
    let (live, mut written) = (FIRST_CAPACITY / 5, 0);
    // Twice the time for which a tier must be nearly full.
    while written < 3 * FIRST_CAPACITY || start.elapsed() < Duration::from_secs(60) {
        write(&mut connections, 0..live).await?;
        written += live;
    }
    expect_condition(cluster, "False", "16Mi on each of 3 nodes")
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn steady_overwrites_grow_nothing() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let result = overwrite(&cluster).await;
    conclude(cluster, result)
}

#[suite::slow]
#[test]
fn the_condition_follows_the_limits() -> Result<()> {
    let cluster = Cluster::start(spec().single_node())?;
    until("the pool can grow", || expect_condition(&cluster, "False", "16Mi"))?;
    cluster.apply("StoragePool", "main", json!({"autoscaling": {"maxTierSize": "16Mi", "maxReplicas": 1}}))?;
    until("the pool is at its limits", || expect_condition(&cluster, "True", "raise maxTierSize"))?;
    cluster.apply("StoragePool", "main", json!({"autoscaling": null}))?;
    until("the condition is gone", || -> Result<()> {
        let pool = cluster.run(&["get", "storagepool", "main"])?;
        ensure!(!pool.to_string().contains("ScalingLimited"), "{pool}");
        Ok(())
    })?;
    cluster.finish()
}
