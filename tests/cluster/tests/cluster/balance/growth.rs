//! A cluster that outgrows its first nodes.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::cmd;
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, until};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Keys, conclude, connect_many, value};
use crate::sick_disk::fixture::node_status;

/// The load reports its progress after each step.
const STEPS: u64 = 10;
const STEP_MIB: u64 = 20;
const STEP_RECORDS: u64 = 2048;
/// A cluster of three nodes is scaled to five after this step.
const SCALING_STEP: u64 = 3;
const WRITERS: usize = 8;
/// Between two writes of one writer. All together write 1 MiB/s.
const PACE: Duration = Duration::from_millis(78);
const TOTAL_LIMIT: Duration = Duration::from_secs(300);
const WRITE_LIMIT: Duration = Duration::from_secs(5);

fn spec(nodes: u32, tier_sizes: [&str; 3], shard_size: &str) -> Spec {
    let pool = json!({"replicas": nodes, "replication": {"shardSize": shard_size}});
    let mut spec = Spec::default().redis().pool(pool);
    for (tier, size) in ["hot", "warm", "cold"].into_iter().zip(tier_sizes) {
        spec = spec.object("StorageTier", tier, json!({"size": size, "reserve": "1Mi"}));
    }
    spec
}

/// Writes one writer's share of the records, and returns its longest latency.
async fn write_paced(redis: &mut MultiplexedConnection, keys: Keys, records: Range<u64>) -> Result<Duration> {
    let (mut pace, mut slowest) = (interval(PACE), Duration::ZERO);
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for record in records.step_by(WRITERS) {
        pace.tick().await;
        let sent = Instant::now();
        let written = timeout(WRITE_LIMIT, keys.write(redis, record)).await;
        written.with_context(|| format!("the write of record {record} takes over {WRITE_LIMIT:?}"))??;
        slowest = slowest.max(sent.elapsed());
    }
    Ok(slowest)
}

/// The usage of each node that responds.
async fn used_mib(cluster: &Cluster) -> Result<Vec<u64>> {
    let mut used = Vec::new();
    for node in cluster.endpoints()?.nodes() {
        if let Ok(status) = node_status(cluster, &node.name).await {
            used.push(status.tiers.iter().map(|tier| tier.used_bytes).sum::<u64>() >> 20);
        }
    }
    Ok(used)
}

async fn load(cluster: &Cluster, keys: Keys, nodes: u32) -> Result<()> {
    let mut connections = connect_many(cluster, &NODES, WRITERS).await?;
    let (start, mut slowest) = (Instant::now(), Duration::ZERO);
    for step in 1..=STEPS {
        let end = step * STEP_RECORDS;
        let shares = connections.iter_mut().zip(end - STEP_RECORDS..end);
        let writers = try_join_all(shares.map(|(redis, first)| write_paced(redis, keys, first..end)));
        let written = timeout(TOTAL_LIMIT.saturating_sub(start.elapsed()), writers).await;
        let latencies = written.with_context(|| format!("the load takes over {TOTAL_LIMIT:?}"))??;
        slowest = latencies.into_iter().fold(slowest, Duration::max);
        let (mib, took, used) = (step * STEP_MIB, start.elapsed(), used_mib(cluster).await?);
        println!("{keys:?}, {nodes} nodes at first: {mib} MiB in {took:.0?}, slowest {slowest:.2?}, used {used:?} MiB");
        if step == SCALING_STEP && nodes < 5 {
            cluster.apply("StoragePool", "main", json!({"replicas": 5}))?;
        }
    }
    for first in (0..STEPS * STEP_RECORDS).step_by(WRITERS) {
        try_join_all(connections.iter_mut().zip(first..).map(|(redis, record)| keys.verify(redis, record))).await?;
    }
    Ok(())
}

async fn grow(keys: Keys, nodes: u32) -> Result<()> {
    let cluster = Cluster::start(spec(nodes, ["32Mi", "16Mi", "64Mi"], "8Mi"))?;
    let result = load(&cluster, keys, nodes).await;
    conclude(cluster, result)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_take_random_keys() -> Result<()> {
    grow(Keys::Random, 5).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_take_ascending_keys() -> Result<()> {
    grow(Keys::Ascending, 5).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_are_scaled_to_five_on_the_way() -> Result<()> {
    grow(Keys::Random, 3).await
}

#[suite::slow]
#[test]
fn a_paused_cluster_refuses_writes_and_names_its_policy() -> Result<()> {
    let cluster = Cluster::start(spec(4, ["8Mi"; 3], "4Mi").policy(json!({"mode": "Paused"})))?;
    let (mut redis, mut records) = (cluster.connect(NODES[0])?, 0..4000_u64);
    // Each attempt fills the tiers again, because a compaction or a tier move can make room.
    let result = until("the refusal and the condition name the remedy", || {
        let write = |record| cmd("SET").arg(Keys::Random.key(record)).arg(value(record, 1 << 19)).exec(&mut redis);
        let refusal = records.by_ref().map(write).find_map(Result::err).context("no write is refused")?;
        ensure!(refusal.code() == Some("OOM"), "{refusal}");
        let degraded = cluster.condition("Degraded")?;
        ensure!(degraded["status"] == "True", "{degraded}");
        for message in [refusal.to_string(), degraded["message"].to_string()] {
            ensure!(message.contains("MigrationPolicy") && !message.contains("add nodes"), "{message}");
        }
        Ok(())
    });
    conclude(cluster, result)
}
