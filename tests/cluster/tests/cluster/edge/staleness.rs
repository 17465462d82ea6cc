//! Checks every response of an edge against the times at which the Active layer acknowledged writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_client::Client;
use thermocline_faults::{Flow, Signal, signal};
use thermocline_harness::Spec;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;

const KEYS: [&str; 6] = ["a", "b", "c", "x", "y", "z"];
const BOUNDS_MS: [u64; 5] = [20, 150, 400, 2000, HOUR_MS];
/// Each key's writer puts 1, 2, 3 and so on, but deletes the key in place of each multiple of this.
const DELETE_EVERY: usize = 25;

#[derive(Default)]
struct History {
    /// For each key, the time at which each write was acknowledged.
    acknowledged: [Mutex<Vec<Instant>>; KEYS.len()],
    hits: AtomicU64,
    /// Responses that lacked an acknowledged write. Without any, the test would prove nothing.
    outdated: AtomicU64,
    misses: AtomicU64,
    refused: AtomicU64,
}

impl History {
    async fn write(self: Arc<Self>, client: Client, key: usize) -> Result<()> {
        loop {
            let number = self.acknowledged[key].lock().len() + 1;
            match number % DELETE_EVERY {
                0 => client.delete(KEYS[key]).await?,
                _ => client.put(KEYS[key], number.to_string()).await?,
            };
            self.acknowledged[key].lock().push(Instant::now());
            sleep(Duration::from_millis(30)).await;
        }
    }

    async fn read(self: Arc<Self>, kv: Kv, bound_ms: u64) -> Result<()> {
        let mut random = ChaCha8Rng::seed_from_u64(bound_ms);
        loop {
            let (key, sent) = (random.random_range(0..KEYS.len()), Instant::now());
            match get_within(&kv, stale(KEYS[key], bound_ms), Duration::from_millis(500)).await {
                Ok(response) => self.check(key, sent, bound_ms, &response)?,
                Err(status) => {
                    ensure!(
                        [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded].contains(&status.code()),
                        status
                    );
                    self.refused.fetch_add(1, Relaxed);
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    fn check(&self, key: usize, sent: Instant, bound_ms: u64, response: &v1::GetResponse) -> Result<()> {
        ensure!(response.staleness_ms <= bound_ms, "{response:?} exceeds the bound of {bound_ms} ms");
        let acknowledged = self.acknowledged[key].lock();
        let seen = match &response.record {
            Some(record) => str::from_utf8(&record.value)?.parse()?,
            // The latest delete that has been sent.
            None => (acknowledged.len() + 1) / DELETE_EVERY * DELETE_EVERY,
        };
        if let Some(age) = acknowledged.get(seen).and_then(|missed| sent.checked_duration_since(*missed)) {
            ensure!(age <= Duration::from_millis(response.staleness_ms), "{response:?} lacks a write from {age:?} ago");
            self.outdated.fetch_add(1, Relaxed);
        }
        (if response.staleness_ms > 0 { &self.hits } else { &self.misses }).fetch_add(1, Relaxed);
        Ok(())
    }
}

/// Partitions of each kind. During two of them, a leader changes.
async fn partitions(cluster: &Cluster, network: &Network, edge: &Edge, length: Duration) -> Result<()> {
    let late = Rule::Carry { forward: Flow::Pass, back: Flow::Delay(length / 2) };
    for (rule, key) in [(Rule::CUT, Some("a")), (late, Some("z")), (Rule::FORWARD_LOST, None), (Rule::Refuse, None)] {
        let healing = sleep(length);
        network.set(rule);
        key.map(|key| cluster.move_leader(key)).transpose()?;
        healing.await;
        network.set(Rule::PASS);
        until_caught_up(edge)?;
    }
    Ok(())
}

/// Pauses that are long enough for an election, a crash, and changes of the shards.
async fn node_faults(cluster: &Cluster, edge: &Edge) -> Result<()> {
    for pid in [cluster.pid(&cluster.shard_of("a")?.leader)?, edge.pid()] {
        signal(pid, Signal::STOP)?;
        sleep(Duration::from_secs(6)).await;
        signal(pid, Signal::CONT)?;
        until_caught_up(edge)?;
    }
    cluster.kill(&cluster.shard_of("z")?.leader)?;
    until_caught_up(edge)?;
    cluster.move_shard("a")?;
    cluster.merge("m")?;
    cluster.split("m")?;
    until_caught_up(edge)
}

async fn check_under(faults: impl AsyncFnOnce(&Cluster, &Network, &Edge) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let network = Network::to(&cluster).await?;
    let edge = Edge::start(&cluster, &network.addresses(), "1Mi")?;
    let (history, mut load) = (Arc::<History>::default(), JoinSet::new());
    for key in 0..KEYS.len() {
        load.spawn(Arc::clone(&history).write(cluster.client().await?, key));
    }
    for bound_ms in BOUNDS_MS {
        load.spawn(Arc::clone(&history).read(Kv::new(cluster.channel(edge.kv)?), bound_ms));
    }
    cluster.split("m")?;
    faults(&cluster, &network, &edge).await?;
    // A task ends only by failing.
    load.try_join_next().transpose()?.transpose()?;
    load.shutdown().await;
    let counts = [&history.hits, &history.outdated, &history.misses, &history.refused].map(|count| count.load(Relaxed));
    println!(
        "hits, outdated hits, misses, refusals: {counts:?}; resyncs: {}",
        edge.metric("thermocline_edge_resyncs_total")?
    );
    assert!(!counts.contains(&0), "{counts:?}");
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn no_bound_is_exceeded_under_partitions_and_leader_changes() -> Result<()> {
    check_under(async |cluster, network, edge| partitions(cluster, network, edge, Duration::from_secs(1)).await).await
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn no_bound_is_exceeded_under_pauses_crashes_and_shard_changes() -> Result<()> {
    check_under(async |cluster, network, edge| {
        for seconds in [1, 3, 9] {
            partitions(cluster, network, edge, Duration::from_secs(seconds)).await?;
            node_faults(cluster, edge).await?;
        }
        Ok(())
    })
    .await
}
