//! Expired records through every read of Kv.

use std::time::Duration;

use bytes::Bytes;
use thermocline_harness::requests::{batch, get, put_mutation};
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::{device_marker, v1};
use tonic::Code;

fn key(number: usize) -> Bytes {
    format!("key{number:02}").into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_records_are_hidden_and_do_not_count_towards_the_limit_of_a_scan() {
    let cluster = NodeGroup::grown(3, &[]).await;
    cluster.split(FIRST, "key15").await;
    let [channel, _] = cluster.process(2).channels().await;
    let mut records = RecordsClient::new(channel);
    let expiring = |numbers: Vec<usize>, ttl_ms, at_ms| v1::WriteExpiringRequest {
        write: Some(batch(numbers.into_iter().map(|number| put_mutation(key(number), "value")).collect())),
        expiry: Some(v1::Expiry { ttl_ms, at_ms }),
    };
    assert_eq!(records.write_expiring(expiring(vec![0], 1, 1)).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(
        records.delete_range(v1::DeleteRangeRequest::default()).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let (lasting, brief): (Vec<_>, Vec<_>) = (0..30).partition(|number| number % 6 == 4);
    records.write_expiring(expiring(lasting, 3_600_000, 0)).await.unwrap();

    for (node, consistency) in
        [(0, v1::Consistency::Leader), (1, v1::Consistency::Follower), (2, v1::Consistency::Leader)]
    {
        records.write_expiring(expiring(brief.clone(), 100, 0)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(250)).await;
        let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms: 0 });
        let mut kv = cluster.kv(node).await;
        // The point read advances the clock of the first shard, and the scan that of the second.
        assert_eq!(kv.get(v1::GetRequest { read, ..get(key(0)) }).await.unwrap().into_inner().record, None);
        for (reverse, expected) in [(false, [4, 10, 16, 22]), (true, [28, 22, 16, 10])] {
            let request = v1::ScanRequest { reverse, limit: 4, read, ..v1::ScanRequest::default() };
            assert_eq!(scanned(&cluster, node, request).await, expected.map(key), "node {node}");
        }
        let request = v1::BatchGetRequest { header: None, keys: (0..30).map(key).collect(), read };
        let results = kv.batch_get(request).await.unwrap().into_inner().results;
        assert_eq!(results.iter().filter(|result| result.record.is_some()).count(), 5);
    }
    cluster.stop();
}

async fn scanned(cluster: &NodeGroup, node: usize, request: v1::ScanRequest) -> Vec<Bytes> {
    let (mut chunks, mut found) = (cluster.kv(node).await.scan(request).await.unwrap().into_inner(), Vec::new());
    while let Some(chunk) = chunks.message().await.unwrap() {
        found.extend(chunk.records.into_iter().map(|record| record.key));
    }
    found
}

async fn put_expiring(cluster: &NodeGroup, keys: &[Bytes], ttl_ms: u64) {
    let [channel, _] = cluster.process(0).channels().await;
    let write = Some(batch(keys.iter().map(|key| put_mutation(key.clone(), "value")).collect()));
    let request = v1::WriteExpiringRequest { write, expiry: Some(v1::Expiry { ttl_ms, at_ms: 0 }) };
    RecordsClient::new(channel).write_expiring(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_omits_a_record_that_has_just_expired_in_any_of_its_chunks() {
    let cluster = NodeGroup::grown(3, &[]).await;
    let lasting: Vec<Bytes> = (0..1500).map(|number| format!("key{number:04}").into()).collect();
    for keys in lasting.chunks(500) {
        put_expiring(&cluster, keys, 3_600_000).await;
    }
    for (node, consistency) in
        (0..3).flat_map(|node| [(node, v1::Consistency::Leader), (node, v1::Consistency::Follower)])
    {
        let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms: 0 });
        for first in [1499, 0] {
            put_expiring(&cluster, &["last".into()], 1).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
            let request = v1::ScanRequest { start: lasting[first].clone(), read, ..v1::ScanRequest::default() };
            let found = scanned(&cluster, node, request).await;
            assert!(found == lasting[first..], "node {node}: {} keys up to {:?}", found.len(), found.last());
        }
    }
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_scans_of_records_that_expire_later_write_no_log_entry() {
    const SCANS: u64 = 20;
    let cluster = NodeGroup::grown(3, &[]).await;
    let keys: Vec<_> = (0..30).map(key).collect();
    let hidden = Bytes::from([&keys[0], device_marker::SEPARATOR].concat());
    put_expiring(&cluster, &[&keys[..], &[hidden]].concat(), 3_600_000).await;
    let last_index = async || {
        let shards = cluster.status(cluster.leader(FIRST).await).await.shards;
        shards.into_iter().find(|shard| shard.shard == FIRST).unwrap().last
    };
    let before = last_index().await;
    for round in 0..SCANS {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let (limit, expected) = if round % 2 == 0 { (10, &keys[..10]) } else { (0, &keys[..]) };
        assert_eq!(scanned(&cluster, 0, v1::ScanRequest { limit, ..v1::ScanRequest::default() }).await, expected);
    }
    // An election may add some.
    assert!(last_index().await - before < SCANS / 4);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_request_without_a_zone_counts_in_that_of_its_first_node() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    cluster.kill(2);
    cluster.folder(2).configure(serde_json::json!({"shards": {"zone": "west"}}));
    cluster.restart(2);
    let [channel, _] = cluster.process(2).channels().await;
    eventually("the leader counts the zone", async || {
        RecordsClient::new(channel.clone()).inspect(get("key")).await.ok()?;
        let shards = cluster.status(cluster.leader(FIRST).await).await.shards;
        let shard = shards.into_iter().find(|shard| shard.shard == FIRST)?;
        shard.clients.iter().any(|clients| clients.zone == "west").then_some(())
    })
    .await;
    cluster.stop();
}
