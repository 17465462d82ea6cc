//! In mode `Auto`, a steady load causes no Migration once the cluster has settled.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use redis::aio::MultiplexedConnection;
use serde_json::{Value, json};
use thermocline_harness::{Cluster, NODES, Spec};
use tokio::time::{MissedTickBehavior, interval};

use super::{Keys, conclude, connect_many};

const SHARDS: u64 = 6;
/// 23 MiB, which is enough for the planner to spread.
const RECORDS: u64 = 2400;
/// Between two requests. Every fifth is an overwrite.
const PACE: Duration = Duration::from_millis(20);
/// Requests between two listings of the Migrations.
const ROUND: usize = 150;
const SETTLED_AFTER: Duration = Duration::from_secs(90);
const SETTLING_LIMIT: Duration = Duration::from_secs(300);

struct Load {
    connections: Vec<MultiplexedConnection>,
    random: ChaCha8Rng,
    /// The name and creation time of each Migration so far.
    seen: BTreeSet<String>,
}

impl Load {
    /// Sends a round of requests, and returns the Migrations that have appeared, in any phase.
    async fn round(&mut self, cluster: &Cluster) -> Result<Vec<Value>> {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        for request in 0..ROUND {
            pace.tick().await;
            let (redis, record) = (&mut self.connections[request % NODES.len()], self.random.random_range(0..RECORDS));
            if request.is_multiple_of(5) {
                Keys::Ascending.write(redis, record).await?;
            } else {
                Keys::Ascending.verify(redis, record).await?;
            }
        }
        let mut new: Vec<Value> = serde_json::from_value(cluster.run(&["get", "migrations"])?)?;
        let identity = |metadata: &Value| format!("{} {}", metadata["name"], metadata["creationTimestamp"]);
        new.retain(|migration| self.seen.insert(identity(&migration["metadata"])));
        Ok(new)
    }
}

async fn settle_and_stay(cluster: &Cluster, quiet: Duration) -> Result<()> {
    let mut connections = connect_many(cluster, &NODES, NODES.len()).await?;
    for record in 0..RECORDS {
        Keys::Ascending.write(&mut connections[0], record).await?;
    }
    for shard in 1..SHARDS {
        cluster.split(&Keys::Ascending.key(shard * RECORDS / SHARDS))?;
    }
    cluster.apply("MigrationPolicy", "manual", json!({"mode": "Auto"}))?;
    let mut load = Load { connections, random: ChaCha8Rng::seed_from_u64(0), seen: BTreeSet::new() };
    let (start, mut last_migration) = (Instant::now(), Instant::now());
    while last_migration.elapsed() < SETTLED_AFTER {
        ensure!(start.elapsed() < SETTLING_LIMIT, "the cluster has not settled within {SETTLING_LIMIT:?}");
        if !load.round(cluster).await?.is_empty() {
            last_migration = Instant::now();
        }
    }
    println!("steady load: settled after {:.0?} and {} Migrations, splits included", start.elapsed(), load.seen.len());
    let settled = Instant::now();
    while settled.elapsed() < quiet {
        let new = load.round(cluster).await?;
        ensure!(new.is_empty(), "after {:.0?} of a steady load: {}", settled.elapsed(), Value::from(new));
    }
    println!("steady load: no Migration in {quiet:?}");
    Ok(())
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_steady_load_causes_no_migration() -> Result<()> {
    let seconds = std::env::var("BALANCE_QUIET_SECONDS").map_or(Ok(600), |seconds| seconds.parse::<u64>());
    let quiet = Duration::from_secs(seconds.context("BALANCE_QUIET_SECONDS is not a number")?);
    // Paused during the setup, so that no move competes with the splits.
    let cluster = Cluster::start(Spec::default().redis().policy(json!({"mode": "Paused"})))?;
    let result = settle_and_stay(&cluster, quiet).await;
    conclude(cluster, result)
}
