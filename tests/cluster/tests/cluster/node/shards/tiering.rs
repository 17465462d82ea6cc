//! Tiering in a replicated cluster: followers' placement, the write throttle, and a full cluster.

use futures::future::join_all;
use thermocline_harness::requests::{batch, delete, get, move_range, noise, put, put_mutation};
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::write_outcome::Outcome;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::put_many;

const BATCH: u64 = 50;
const VALUE_BYTES: usize = 2000;

/// Neighbouring numbers are far apart.
fn key(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The bytes in the files of a node's Raft logs.
fn log_bytes(cluster: &NodeGroup, node: usize) -> u64 {
    let files = std::fs::read_dir(cluster.folder(node).path().join("root/raft-log/db")).unwrap().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// Puts the records of a batch. A change of leader on a busy machine is no refusal, so the batch is sent again then.
async fn put_batch(kv: &KvClient<Channel>, number: u64) -> Result<(), Status> {
    let puts =
        (number * BATCH..(number + 1) * BATCH).map(|number| put_mutation(key(number), noise(number, VALUE_BYTES)));
    let request = batch(puts.collect());
    eventually("a leader answers", async || match kv.clone().write(request.clone()).await {
        Err(status) if status.code() == Code::Unavailable => None,
        answer => Some(answer.map(drop)),
    })
    .await
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_promotes_the_scattered_keys_that_are_hot_on_its_leader() {
    let cluster = NodeGroup::grown(3, &[]).await;
    let kv = cluster.kv(0).await;
    for number in 0..40 {
        put_batch(&kv, number).await.unwrap();
    }
    cluster.settled(FIRST).await;
    for node in [0, 1] {
        let told = move_range(&mut cluster.admin(node).await, "0", "g", "cold").await;
        assert_eq!(told.last().unwrap().state, "completed", "{told:?}");
    }
    let follower = cluster.admin(1 - cluster.leader(FIRST).await).await;
    let in_fast_tier = async |numbers: std::ops::Range<u64>| {
        let mut count = 0;
        for number in numbers {
            let explained = follower.clone().explain(v1::ExplainRequest { key: key(number).into() }).await.unwrap();
            count += usize::from(explained.into_inner().copies[0].tier == "hot");
        }
        count
    };
    assert_eq!(in_fast_tier(0..100).await, 0);

    eventually("the follower has the hot keys in its fast tier", async || {
        for number in 0..100 {
            // A read that fails is made again in the next round.
            drop(kv.clone().get(get(key(number))).await);
        }
        in_fast_tier(0..100).await >= 90
    })
    .await;
    assert!(in_fast_tier(100..300).await <= 20, "keys that nobody read were promoted");
    cluster.stop();
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_of_several_times_the_hot_tier_is_never_refused_and_tier_and_log_stay_small() {
    const HOT_BYTES: u64 = 16 << 20;
    let cluster = NodeGroup::grown(3, &["--set", "tiers[0].size=16Mi"]).await;
    let kv = cluster.kv(0).await;
    let batches = 4 * HOT_BYTES / (BATCH * VALUE_BYTES as u64);
    for first in (0..batches).step_by(8) {
        for written in join_all((first..first + 8).map(|number| put_batch(&kv, number))).await {
            written.unwrap();
        }
        for node in [0, 1] {
            let used = cluster.status(node).await.tiers[0].used_bytes;
            assert!(used <= HOT_BYTES * 11 / 10, "the hot tier of node {node} holds {used} bytes");
        }
    }
    for number in (0..batches * BATCH).step_by(997) {
        let found = eventually("the read is answered", async || kv.clone().get(get(key(number))).await.ok()).await;
        assert_eq!(found.into_inner().record.unwrap().value, noise(number, VALUE_BYTES));
    }
    let logs_are_small = async || (0..3).all(|node| log_bytes(&cluster, node) < HOT_BYTES).then_some(());
    eventually("the Raft logs are smaller than the hot tier", logs_are_small).await;
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_cluster_refuses_puts_with_the_reason_and_takes_deletes() {
    let sizes = "tiers[0].size=8Mi;tiers[1].size=8Mi;tiers[2].size=8Mi";
    let cluster = NodeGroup::grown(3, &["--set", sizes]).await;
    // The witness forwards every write.
    let mut kv = cluster.kv(2).await;
    let mut written = 0;
    let mut fill = async || loop {
        match put_batch(&kv, written).await {
            Ok(()) => written += 1,
            Err(refused) => break (refused, written),
        }
        assert!(written < 400, "40 MB were written to tiers of 24 MiB");
    };
    let (refused, written) = fill().await;
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(refused.message().contains("all slower tiers are full too; delete data"), "{refused}");
    assert!(written >= 100, "only {written} batches of 100 kB fitted");

    // A flush may still free a little room: each kind of put is refused once that is used.
    let mut numbers = written * BATCH..;
    let refused = eventually("a put is refused", async || {
        let number = numbers.next()?;
        kv.put(put(key(number), noise(number, 100_000))).await.err().filter(|status| status.code() != Code::Unavailable)
    })
    .await;
    assert!(refused.message().contains("is full"), "{refused}");
    let refusal = eventually("a put of WriteMany is refused", async || {
        match put_many(&cluster, cluster.leader(FIRST).await, &[b"many"]).await.remove(0).outcome {
            Some(Outcome::Refused(refusal)) if refusal.code != Code::Unavailable as u32 => Some(refusal),
            _ => put_batch(&kv, numbers.next()?).await.ok().and(None),
        }
    })
    .await;
    assert!(refusal.message.contains("is full"), "{refusal:?}");

    eventually("the delete is answered", async || match kv.delete(delete(key(0))).await {
        Err(status) if status.code() == Code::Unavailable => None,
        answer => Some(answer.unwrap()),
    })
    .await;
    assert_eq!(cluster.get(2, &key(0)).await, None);
    cluster.stop();
}
