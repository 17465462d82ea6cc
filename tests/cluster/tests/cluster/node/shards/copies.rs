//! Replicas that are copied or moved to another node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use thermocline_harness::requests::noise;
use thermocline_harness::{FIRST, Node, NodeGroup, eventually};
use thermocline_proto::v1::{self, change_shard_request::Change};

use crate::node::oversized_reserve;

/// The folders of the copies that are arriving on a node, and how much of them is there.
fn arriving(cluster: &NodeGroup, node: usize) -> (Vec<PathBuf>, u64) {
    let all = |folder: &Path| -> Vec<PathBuf> {
        let found = std::fs::read_dir(folder).into_iter().flatten().flatten();
        found.map(|entry| entry.path()).collect()
    };
    let base = cluster.folder(node).path();
    let of_replicas = ["cold/arriving", "root/snapshots/arriving"].map(|path| all(&base.join(path))).concat();
    let copies: Vec<PathBuf> = of_replicas.iter().flat_map(|of_replica| all(of_replica)).collect();
    let files = copies.iter().flat_map(|copy| all(copy));
    let bytes = files.filter_map(|file| Some(std::fs::metadata(file).ok()?.len())).sum();
    (copies, bytes)
}

/// Letters that no table makes smaller.
fn letters(seed: u64, length: usize) -> String {
    noise(seed, length).into_iter().map(|byte| char::from(b'a' + byte % 26)).collect()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_for_a_node_that_is_short_of_space_waits_until_it_has_some() {
    let mut cluster = NodeGroup::start(2, &[]).await;
    let begin = v1::InitializeRequest { cluster_id: "test-1".to_owned() };
    cluster.admin(0).await.initialize(begin).await.unwrap();
    cluster.put(0, "key", "value").await;
    cluster.stop_one(1);
    cluster.restart_with(1, Node::command().args(["--set", &oversized_reserve(cluster.folder(1))]));
    let job = cluster.begin_copy(FIRST, 1, 0).await;
    let there = async || cluster.status(1).await.shards.into_iter().find(|told| told.shard == FIRST);
    eventually("its replica is there", there).await;
    // Many times what the leader takes to send so little.
    for _ in 0..30 {
        assert_eq!(there().await.unwrap().failure, "", "its consensus must not meet a disk that refuses");
        assert_eq!(arriving(&cluster, 1).1, 0, "nothing is sent that cannot be installed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.stop_one(1);
    cluster.restart(1);
    eventually("the copy is there", async || cluster.is_done(FIRST, job).await).await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_moves_to_a_fourth_node_with_its_data_and_the_old_copy_goes() {
    let cluster = NodeGroup::grown(4, &[]).await;
    for number in 0..200 {
        cluster.put(number % 3, &format!("key{number:03}"), &"x".repeat(1000)).await;
    }
    let from = cluster.leader(FIRST).await;
    cluster.move_replica(FIRST, from, 3).await;
    assert!(cluster.data_nodes(FIRST).await.contains(&3));
    assert!(!cluster.data_nodes(FIRST).await.contains(&from));
    for number in 0..200 {
        assert!(cluster.get(number % 4, &format!("key{number:03}")).await.is_some());
    }
    let left = cluster.status(from).await;
    assert!(left.shards.iter().all(|shard| shard.shard != FIRST), "{:?}", left.shards);
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_keeps_to_its_rate_tells_how_far_it_is_and_stands_still_while_it_is_paused() {
    const RATE: u64 = 256 << 10;
    let cluster = NodeGroup::grown(4, &[]).await;
    for number in 0..64 {
        cluster.put(0, &format!("key{number:02}"), &letters(number, 64 << 10)).await;
    }
    let begun = std::time::Instant::now();
    let job = cluster.begin_copy(FIRST, 3, RATE).await;
    let arrived =
        eventually("some parts are there", async || Some(arriving(&cluster, 3).1).filter(|bytes| *bytes >= 4 * RATE))
            .await;
    // A part is paid for after it went, and the first one may go before the rate is known.
    assert!(arrived <= RATE * (begun.elapsed().as_secs() + 3), "{arrived} bytes after {:?}", begun.elapsed());
    let pause = |paused| Change::ControlJob(v1::ControlJob { job, paused: Some(paused), ..Default::default() });
    cluster.change(FIRST, pause(true)).await;
    let stands = async || {
        let before = arriving(&cluster, 3).1;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let told = cluster.led(FIRST).await?.1.job?;
        (arriving(&cluster, 3).1 == before && told.copied_bytes == before).then_some(told)
    };
    let told = eventually("nothing more arrives", stands).await;
    assert!(told.paused && told.copied_bytes > 0 && told.copied_bytes < told.copy_bytes, "{told:?}");
    cluster.change(FIRST, pause(false)).await;
    eventually("the copy is whole", async || cluster.is_done(FIRST, job).await).await;
    assert_eq!(cluster.get(3, "key63").await, Some(letters(63, 64 << 10)));
    let trips = cluster.status(0).await.round_trips;
    assert!(trips.len() == 3 && trips.iter().all(|trip| trip.micros > 0), "{trips:?}");
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_moves_without_the_records_of_its_shard() {
    let cluster = NodeGroup::grown(4, &[]).await;
    // At the move's rate limit, these records would take over half an hour.
    for number in 0..64 {
        cluster.put(0, &format!("key{number:02}"), &letters(number, 64 << 10)).await;
    }
    let witness = async || cluster.led(FIRST).await?.1.members.into_iter().find(|member| member.witness);
    let from = eventually("the shard has a witness", witness).await.node;
    let to = cluster.status(3).await.node_id;
    let order = |job| Change::MoveReplica(v1::MoveReplica { job, from, to, bytes_per_second: 1 << 10 });
    cluster.run_job(FIRST, order).await;
    assert_eq!(eventually("the shard has a witness", witness).await.node, to);
    cluster.stop();
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_goes_on_where_it_was_when_the_node_that_gets_it_has_started_again() {
    let mut cluster = NodeGroup::grown(4, &[]).await;
    for number in 0..48 {
        cluster.put(0, &format!("key{number:02}"), &letters(number, 64 << 10)).await;
    }
    let leader = cluster.leader(FIRST).await;
    let job = cluster.begin_copy(FIRST, 3, 256 << 10).await;
    let begun = eventually("a part of the copy is there", async || {
        let (copies, bytes) = arriving(&cluster, 3);
        (bytes >= 512 << 10).then_some(copies)
    });
    let begun = begun.await;
    cluster.kill(3);
    // Longer than a connection takes that breaks a few times.
    tokio::time::sleep(Duration::from_secs(8)).await;
    cluster.restart(3);
    eventually("the copy is whole", async || {
        let (copies, _) = arriving(&cluster, 3);
        // Another leader sends a copy of its own.
        let goes_on = copies.is_empty() || copies == begun || cluster.leader(FIRST).await != leader;
        assert!(goes_on, "the copy restarted: {copies:?} after {begun:?}");
        cluster.is_done(FIRST, job).await
    })
    .await;
    assert_eq!(cluster.get(3, "key47").await, Some(letters(47, 64 << 10)));
    cluster.stop();
}
