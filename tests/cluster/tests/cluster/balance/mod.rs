//! The planner keeps a cluster healthy without a person. `make balance` runs the ignored tests.
//!
//! The load goes through the Redis port, whose client retries nothing and so hides no refusal.

mod autoscaling;
mod growth;
mod health;
mod repair;
mod steady;
pub mod surge;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, cmd};
use serde_json::Value;
use thermocline_harness::Cluster;

const FIVE_NODES: [&str; 5] = ["main-0", "main-1", "main-2", "main-3", "main-4"];
const VALUE_BYTES: usize = 10 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Events that a failed test prints.
const EVENTS: usize = 60;

/// The order in which consecutive records fall into the key space.
#[derive(Debug, Clone, Copy)]
enum Keys {
    Random,
    Ascending,
}

impl Keys {
    fn key(self, record: u64) -> String {
        let position = match self {
            Self::Random => ChaCha8Rng::seed_from_u64(record).random::<u64>(),
            Self::Ascending => record,
        };
        format!("key{position:016x}")
    }

    async fn write(self, redis: &mut MultiplexedConnection, record: u64) -> Result<()> {
        let written = cmd("SET").arg(self.key(record)).arg(value(record, VALUE_BYTES)).exec_async(redis).await;
        written.with_context(|| format!("cannot write record {record}"))
    }

    async fn verify(self, redis: &mut MultiplexedConnection, record: u64) -> Result<()> {
        let found: Option<Vec<u8>> = cmd("GET").arg(self.key(record)).query_async(redis).await?;
        ensure!(found == Some(value(record, VALUE_BYTES)), "record {record} is missing or differs");
        Ok(())
    }
}

/// Incompressible bytes.
fn value(record: u64, bytes: usize) -> Vec<u8> {
    let mut value = vec![0_u8; bytes];
    ChaCha8Rng::seed_from_u64(record).fill(&mut value[..]);
    value
}

async fn connect(cluster: &Cluster, node: &str) -> Result<MultiplexedConnection> {
    let timeout = Some(Duration::from_secs(60));
    let config = AsyncConnectionConfig::new().set_connection_timeout(timeout).set_response_timeout(timeout);
    let client = cluster.redis_client(node)?;
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

/// Opens `count` connections, spread evenly over the nodes.
async fn connect_many(cluster: &Cluster, nodes: &[&str], count: usize) -> Result<Vec<MultiplexedConnection>> {
    futures::future::try_join_all(nodes.iter().cycle().take(count).map(|node| connect(cluster, node))).await
}

fn median(mut latencies: Vec<Duration>) -> Duration {
    latencies.sort_unstable();
    latencies[latencies.len() / 2]
}

/// Repeats `attempt` until it succeeds, and returns the time since `start`. Fails if that exceeds `limit`.
async fn within(start: Instant, limit: Duration, mut attempt: impl AsyncFnMut() -> Result<()>) -> Result<Duration> {
    loop {
        let (result, took) = (attempt().await, start.elapsed());
        ensure!(took <= limit, "over the limit of {limit:?}; the last attempt gave {result:?}");
        if result.is_ok() {
            return Ok(took);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The number of completed Migrations of a kind and a reason.
fn completed(cluster: &Cluster, kind: &str, reason: &str) -> Result<usize> {
    let all: Vec<Value> = serde_json::from_value(cluster.run(&["get", "migrations"])?)?;
    let specs = all.iter().filter(|one| one["status"]["phase"] == "Completed").map(|one| &one["spec"]);
    Ok(specs.filter(|spec| spec["kind"] == kind && spec["reason"] == reason).count())
}

/// Stops the cluster. After a failure, it first prints the cluster's state.
fn conclude<T>(cluster: Cluster, result: Result<T>) -> Result<T> {
    let value = result.inspect_err(|_| print_state(&cluster))?;
    cluster.finish()?;
    Ok(value)
}

fn print_state(cluster: &Cluster) {
    let state = cluster.site.state();
    for report in ["tiers", "shards", "get storagenodes", "get migrations"] {
        let mut command = cluster.programs.command("thermoctl");
        let output = command.env("THERMOCLINE_HOME", &state).args(report.split(' ')).output();
        let printed = output.map(|output| [output.stdout, output.stderr].concat()).unwrap_or_default();
        eprintln!("--- thermoctl {report}\n{}", String::from_utf8_lossy(&printed));
    }
    let events = std::fs::read_to_string(state.join("events.jsonl")).unwrap_or_default();
    let events: Vec<&str> = events.lines().collect();
    eprintln!("--- events\n{}", events[events.len().saturating_sub(EVENTS)..].join("\n"));
}
