//! Expired records through every read of Kv.

use std::time::Duration;

use bytes::Bytes;
use thermocline_harness::requests::{batch, get, put_mutation};
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::records_client::RecordsClient;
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
            let (mut chunks, mut found) = (kv.scan(request).await.unwrap().into_inner(), Vec::new());
            while let Some(chunk) = chunks.message().await.unwrap() {
                found.extend(chunk.records.into_iter().map(|record| record.key));
            }
            assert_eq!(found, expected.map(key), "node {node}");
        }
        let request = v1::BatchGetRequest { header: None, keys: (0..30).map(key).collect(), read };
        let results = kv.batch_get(request).await.unwrap().into_inner().results;
        assert_eq!(results.iter().filter(|result| result.record.is_some()).count(), 5);
    }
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
