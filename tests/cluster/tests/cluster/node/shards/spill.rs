//! Default reads spill from a leader with a slow device to its follower.

use futures::{StreamExt, stream};
use rustix::process::Signal;
use thermocline_harness::requests::{get, move_range, noise, put};
use thermocline_harness::{FIRST, NodeGroup, eventually};

const KEYS: u64 = 96;
/// Each value fills a block, so that each read needs the device.
const VALUE_BYTES: usize = 64 << 10;

/// Out of key order, so that nothing is prefetched.
fn key(number: u64) -> String {
    format!("k{:02}", number * 37 % KEYS)
}

fn value(number: u64, round: u64) -> Vec<u8> {
    noise(round * KEYS + number, VALUE_BYTES)
}

/// Overwrites all keys, and moves them to the leader's slow tier. Returns the leader.
async fn write_cold(cluster: &NodeGroup, round: u64) -> usize {
    let leader = cluster.leader(FIRST).await;
    let kv = cluster.kv(leader).await;
    for number in 0..KEYS {
        let request = put(key(number), value(number, round));
        eventually("the write is acknowledged", async || kv.clone().put(request.clone()).await.ok()).await;
    }
    let progress = move_range(&mut cluster.admin(leader).await, "k", "l", "cold").await;
    assert_eq!(progress.last().unwrap().state, "completed", "{progress:?}");
    leader
}

async fn read_all(cluster: &NodeGroup, node: usize, round: u64) {
    let kv = &cluster.kv(node).await;
    let read = |number: u64| async move {
        let record = kv.clone().get(get(key(number))).await.unwrap().into_inner().record.unwrap();
        assert!(record.value == value(number, round), "{} is stale in round {round}", key(number));
    };
    stream::iter(0..KEYS).for_each_concurrent(16, read).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spilled_reads_see_the_latest_write_and_outlast_a_hung_follower() {
    let cluster = NodeGroup::grown(3, &["--set", "tiers[2].throttle=4Mi"]).await;
    let mut round = 0;
    write_cold(&cluster, round).await;
    eventually("the follower reports reads", async || {
        round += 1;
        let leader = write_cold(&cluster, round).await;
        read_all(&cluster, leader, round).await;
        let shards = cluster.status(1 - leader).await.shards;
        shards.iter().any(|shard| shard.shard == FIRST && shard.reads_per_second > 0.0)
    })
    .await;

    let leader = write_cold(&cluster, round + 1).await;
    cluster.signal(1 - leader, Signal::STOP);
    read_all(&cluster, leader, round + 1).await;
    cluster.signal(1 - leader, Signal::CONT);
    cluster.stop();
}
