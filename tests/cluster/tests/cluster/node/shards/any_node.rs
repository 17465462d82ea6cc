//! A bare generated client, with gRPC's default limits and no retries, works through any one node.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use rustix::process::Signal;
use thermocline_harness::requests::{batch, get, misrouted, put, put_mutation};
use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::Consistency::{Follower, Leader, Stale};
use thermocline_proto::v1::kv_client::KvClient;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

const WITNESS: usize = 2;
const NO_REPLICA: usize = 3;
const KEYS: usize = 30;

fn key(number: usize) -> Bytes {
    format!("key{number:02}").into()
}

fn keys(numbers: impl Iterator<Item = usize>) -> Vec<Bytes> {
    numbers.map(key).collect()
}

/// A client on a connection of its own.
async fn bare(cluster: &NodeGroup, node: usize) -> KvClient<Channel> {
    let [channel, _] = cluster.process(node).channels().await;
    KvClient::new(channel)
}

/// Four nodes and three shards of ten keys, each of which is its own value. Node 1 leads the middle shard, which is returned too.
async fn three_shards() -> (NodeGroup, u64) {
    // The default for these small nodes has room for only four unread records of 4 MB.
    let cluster = NodeGroup::grown(4, &["--max-request-mebibytes", "128"]).await;
    let records = (0..KEYS).map(|number| put_mutation(key(number), key(number))).collect();
    bare(&cluster, NO_REPLICA).await.write(batch(records)).await.unwrap();
    cluster.split(FIRST, "key20").await;
    let middle = cluster.split(FIRST, "key10").await;
    cluster.transfer(middle, 1).await;
    (cluster, middle)
}

async fn scanned(kv: &mut KvClient<Channel>, request: v1::ScanRequest) -> Result<Vec<Bytes>, Status> {
    rest_of(kv.scan(request).await?.into_inner()).await
}

async fn rest_of(mut chunks: tonic::Streaming<v1::ScanResponse>) -> Result<Vec<Bytes>, Status> {
    let mut found = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        found.extend(chunk.records.into_iter().map(|record| record.key));
    }
    Ok(found)
}

/// Scans all keys in both directions, and reads them out of order, with a gap and a repeat.
async fn reads_everything(kv: &mut KvClient<Channel>, read: Option<v1::ReadOptions>) {
    let all = v1::ScanRequest { read, ..v1::ScanRequest::default() };
    assert_eq!(scanned(kv, all.clone()).await.unwrap(), keys(0..KEYS));
    assert_eq!(scanned(kv, v1::ScanRequest { reverse: true, ..all }).await.unwrap(), keys((0..KEYS).rev()));
    let numbers: Vec<usize> = (0..KEYS).map(|number| number * 7 % KEYS).chain([99, 0]).collect();
    let request = v1::BatchGetRequest { header: None, keys: keys(numbers.iter().copied()), read };
    let results = kv.batch_get(request).await.unwrap().into_inner().results;
    let values: Vec<_> = results.into_iter().map(|result| result.record.map(|record| record.value)).collect();
    assert_eq!(values, numbers.iter().map(|number| (*number < KEYS).then(|| key(*number))).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_every_request_across_shards() {
    let (cluster, _) = three_shards().await;
    for node in 0..4 {
        let mut kv = bare(&cluster, node).await;
        for (consistency, max_staleness_ms) in [(Leader, 0), (Follower, 0), (Stale, 60_000)] {
            let read = Some(v1::ReadOptions { consistency: consistency.into(), max_staleness_ms });
            reads_everything(&mut kv, read).await;
            for (start, end, reverse, limit, expected) in [
                (5, 25, false, 0, keys(5..25)),
                (5, 25, false, 17, keys(5..22)),
                (5, 25, false, 5, keys(5..10)),
                (5, 25, true, 17, keys((8..25).rev())),
                (10, 20, true, 0, keys((10..20).rev())),
                (10, 10, false, 0, Vec::new()),
                (40, 50, true, 0, Vec::new()),
            ] {
                let (start, end) = (key(start), key(end));
                let request = v1::ScanRequest { header: None, start, end, reverse, limit, keys_only: true, read };
                assert_eq!(scanned(&mut kv, request.clone()).await.unwrap(), expected, "node {node}: {request:?}");
            }
        }
        for number in [5, 15, 25] {
            let version = kv.put(put(key(number), key(number))).await.unwrap().into_inner().version;
            assert_eq!(kv.get(get(key(number))).await.unwrap().into_inner().record.unwrap().version, version);
        }
        let spanning = batch([25, 5, 15].map(|number| put_mutation(key(number), key(number))).to_vec());
        let version = kv.write(spanning.clone()).await.unwrap().into_inner().version;
        let condition = |(number, version)| v1::Condition {
            key: key(number),
            expected: Some(v1::condition::Expected::VersionEquals(version)),
        };
        let conditions = [(5, version), (25, 1), (15, version)].map(condition).to_vec();
        let failed = kv.write(v1::WriteRequest { conditions, ..spanning }).await.unwrap().into_inner().condition_failed;
        assert_eq!(failed, Some(v1::ConditionFailed { index: 1, actual_version: version }));
        for number in [5, 15, 25] {
            assert_eq!(kv.get(get(key(number))).await.unwrap().into_inner().record.unwrap().version, version);
        }
    }

    // A client that routes by itself is refused as it expects.
    let route = cluster.until_routes(0, 4).await.swap_remove(0);
    let header = Some(v1::RequestHeader { shard: route.shard, epoch: route.epoch, ..v1::RequestHeader::default() });
    let mut witness = bare(&cluster, WITNESS).await;
    for (end, code) in [(5, Code::Unavailable), (15, Code::FailedPrecondition)] {
        let request = v1::ScanRequest { header: header.clone(), end: key(end), ..v1::ScanRequest::default() };
        let refused = scanned(&mut witness, request).await.unwrap_err();
        assert_eq!((refused.code(), misrouted(&refused).is_some()), (code, true), "{refused:?}");
    }
    let refused = witness.batch_get(v1::BatchGetRequest { header, keys: vec![key(5), key(15)], read: None }).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_stay_right_during_splits_merges_moves_and_leader_changes() {
    let (cluster, middle) = three_shards().await;
    let is_done = Cell::new(false);
    let changes = async {
        let right = cluster.split(middle, "key15").await;
        cluster.transfer(middle, 0).await;
        cluster.merge(middle, right).await;
        cluster.move_replica(middle, 0, NO_REPLICA).await;
        cluster.transfer(middle, NO_REPLICA).await;
        is_done.set(true);
    };
    let requests = async |node| {
        let mut kv = bare(&cluster, node).await;
        loop {
            let is_last = is_done.get();
            kv.put(put(key(17), key(17))).await.unwrap();
            reads_everything(&mut kv, None).await;
            if is_last {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::join!(Box::pin(changes), Box::pin(requests(0)), Box::pin(requests(NO_REPLICA)));
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_scans_outlast_idle_clients_and_a_hung_leader_within_the_message_limit() {
    let (cluster, middle) = three_shards().await;
    let mut kv = bare(&cluster, NO_REPLICA).await;
    // Together, neighbours exceed 4 MiB.
    for number in 10..16 {
        kv.put(put(key(number), vec![7; if number % 2 == 0 { 200_000 } else { 4_000_000 }])).await.unwrap();
    }
    let across = v1::BatchGetRequest { keys: keys([5, 11, 25].into_iter()), ..v1::BatchGetRequest::default() };
    assert_eq!(kv.batch_get(across.clone()).await.unwrap().into_inner().results.len(), 3);
    kv.put(put(key(25), vec![7; 200_000])).await.unwrap();
    let mut across = tonic::Request::new(across);
    across.metadata_mut().insert(thermocline_proto::MAX_RESPONSE_METADATA, (4 << 20).into());
    let refused = kv.batch_get(across).await.unwrap_err();
    assert_eq!(refused.code(), Code::OutOfRange, "{refused:?}");
    assert!(refused.message().contains("request fewer keys"), "{refused:?}");

    // Enough to fill the window of a connection for unary calls.
    let from_middle = v1::ScanRequest { start: key(10), ..v1::ScanRequest::default() };
    let mut idle = Vec::new();
    for _ in 0..5 {
        idle.push(bare(&cluster, NO_REPLICA).await.scan(from_middle.clone()).await.unwrap().into_inner());
    }
    assert_eq!(scanned(&mut kv, from_middle).await.unwrap(), keys(10..KEYS));
    assert!(kv.get(get(key(17))).await.unwrap().into_inner().record.is_some());

    let leader = cluster.leader(middle).await;
    cluster.signal(leader, Signal::STOP);
    assert_eq!(rest_of(idle.pop().unwrap()).await.unwrap(), keys(10..KEYS), "it resumes on the next leader");
    drop(idle);

    // Without a quorum, a call ends at its deadline. The client's own timer reports CANCELLED.
    cluster.signal(WITNESS, Signal::STOP);
    let mut request = Request::new(v1::ScanRequest::default());
    request.set_timeout(Duration::from_millis(300));
    let late = kv.scan(request).await.unwrap_err();
    assert!(matches!(late.code(), Code::DeadlineExceeded | Code::Unavailable | Code::Cancelled), "{late:?}");
    eventually("the node has ended every scan", async || {
        (cluster.process(NO_REPLICA).metric("thermocline_requests_in_flight")? == 0.0).then_some(())
    })
    .await;
    for node in [leader, WITNESS] {
        cluster.signal(node, Signal::CONT);
    }
    cluster.stop();
}
