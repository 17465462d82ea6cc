//! A surge of reads on the cached keys of one shard, by clients of each linearizable consistency level.
//!
//! No read waits for a device, so the leader needs no help with default reads.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use thermocline_client::{Client, Consistency};
use thermocline_harness::{FIRST, eventually_within};

use crate::local_fleet::quickstart::*;
use crate::local_fleet::readers::{PATIENCE, hot_keys, planned_for, readers, set_trigger, with_neighbours};
use crate::local_fleet::replicated::statuses;

const CLIENTS: usize = 64;
/// Far shorter than the time after which a busy shard is split.
const SURGE: Duration = Duration::from_secs(8);
/// The most read replicas that the planner gives a shard.
const READERS: usize = 2;
const REASON: &str = "HotDataReplication";

/// Keeps the keys hot, at a rate that splits no shard.
async fn keep_hot(client: &Client, keys: &[Bytes]) {
    client.batch_get(keys).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
}

async fn reads_by_node(client: &Client) -> Vec<u64> {
    statuses(client).await.iter().map(|status| status.operations.unwrap_or_default().reads).collect()
}

/// Runs a closed loop of Gets, and prints its latency.
async fn surge(fleet: &Fleet, keys: &[Bytes], consistency: Consistency) {
    // A new client knows all replicas at once.
    let client = fleet.client().await.with_consistency(consistency);
    let before = reads_by_node(&client).await;
    let end = Instant::now() + SURGE;
    let worker = |first: usize| {
        let (client, keys) = (client.clone(), keys.to_vec());
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while Instant::now() < end {
                let (key, sent) = (keys[(first + latencies.len()) % keys.len()].clone(), Instant::now());
                assert!(client.get(key).await.unwrap().is_some());
                latencies.push(sent.elapsed());
            }
            latencies
        })
    };
    let mut latencies: Vec<_> = join_all((0..CLIENTS).map(worker)).await.into_iter().flat_map(Result::unwrap).collect();
    latencies.sort_unstable();
    let served = reads_by_node(&client).await.into_iter().zip(before).map(|(after, before)| after - before);
    let reads = latencies.len();
    println!(
        "{consistency:?} reads, {} read replicas: {:.0}/s, p50 {:.1?}, p99 {:.1?}, {:.0} % on the busiest node",
        readers(&client).await.len(),
        reads as f64 / SURGE.as_secs_f64(),
        latencies[reads / 2],
        latencies[reads * 99 / 100],
        served.max().unwrap() as f64 / reads as f64 * 100.0,
    );
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_hot_shard_has_read_replicas_only_while_its_clients_use_them() {
    let (fleet, default) = with_neighbours(3 + READERS).await;
    let (follower, keys) = (default.with_consistency(Consistency::Follower), hot_keys());
    set_trigger(&fleet, true);
    eventually_within(PATIENCE, "the shard is hot", async || {
        keep_hot(&default, &keys).await;
        let mut replicas = statuses(&default).await.into_iter().flat_map(|status| status.shards);
        replicas.any(|replica| replica.shard == FIRST && replica.hot_keys >= 100)
    })
    .await;
    surge(&fleet, &keys, Consistency::Leader).await;
    assert_eq!(planned_for(&fleet, REASON).len(), 0, "cached default reads do not spill to a read replica");

    set_trigger(&fleet, false);
    surge(&fleet, &keys, Consistency::Follower).await;
    set_trigger(&fleet, true);
    eventually_within(PATIENCE, "the shard has its read replicas", async || {
        keep_hot(&follower, &keys).await;
        let planned = planned_for(&fleet, REASON);
        planned.iter().filter(|added| added["status"]["phase"] == "Completed").count() == READERS
    })
    .await;
    set_trigger(&fleet, false);
    surge(&fleet, &keys, Consistency::Follower).await;
    let serving = readers(&default).await;
    assert!(serving.len() == READERS && serving.iter().any(|(_, reads)| *reads > 0.0), "{serving:?}");
    surge(&fleet, &keys, Consistency::Leader).await;

    set_trigger(&fleet, true);
    eventually_within(PATIENCE, "the unused read replicas are removed", async || {
        keep_hot(&default, &keys).await;
        readers(&default).await.is_empty()
    })
    .await;
}
