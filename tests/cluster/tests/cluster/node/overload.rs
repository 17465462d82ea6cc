//! Bounds in time and number: what does not fit is refused at once, what takes too long ends at its deadline.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use thermocline_harness::requests::{batch, delete, get, noise, put, put_mutation, scan, value};
use thermocline_harness::{Node, NodeDirectory, eventually, eventually_within, until};
use thermocline_proto::v1;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Code, Request, Status};

use super::{OTHER_SLOW_KEY, PATIENCE, read_lasting, slow_read};

/// A write that occupies the writers' queue while it reads a slow key.
fn slow_write(key: &'static str) -> v1::WriteRequest {
    let exists = v1::Condition { key: key.into(), expected: Some(v1::condition::Expected::Exists(true)) };
    v1::WriteRequest { conditions: vec![exists], ..batch(vec![put_mutation("written", "value")]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_finds_no_room_is_refused_at_once_and_served_when_there_is_some() {
    let folder = NodeDirectory::default();
    let (node, key) = slow_read(&folder, &["--max-running", "1", "--max-waiting", "1"]).await;
    let kv = node.kv().await;
    kv.clone().put(put("key", "value")).await.unwrap();
    let writing = |request: v1::WriteRequest| {
        let mut kv = kv.clone();
        tokio::spawn(async move { kv.write(request).await })
    };
    let running = writing(slow_write(key));
    until("the slow read", || (node.metric("thermocline_admission_running{pool=\"requests\"}")? > 0.0).then_some(()));
    let waiting = writing(batch(vec![put_mutation("queued", "value")]));
    until("the write behind it", || {
        (node.metric("thermocline_admission_waiting{pool=\"requests\"}")? > 0.0).then_some(())
    });
    assert_eq!(node.metric("thermocline_tier_queue_waiting{tier=\"hot\"}"), Some(1.0));
    let refused = kv.clone().put(put("key", "lost")).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("1 requests are already queued; retry later"), "{refused}");
    assert!(!running.is_finished(), "it was refused while the read ran, not after it");
    assert_eq!(node.metric("thermocline_admission_refused_total{pool=\"requests\"}"), Some(1.0));
    // The control plane and the probes have room of their own.
    assert_eq!(node.http("/readyz").0, 200);
    node.admin().await.list_moves(v1::ListMovesRequest {}).await.unwrap();

    assert!(running.await.unwrap().unwrap().into_inner().condition_failed.is_none());
    waiting.await.unwrap().unwrap();
    assert_eq!(value(&mut kv.clone(), "queued").await.unwrap(), b"value");
    assert_eq!(value(&mut kv.clone(), "key").await.unwrap(), b"value");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_hold_too_many_bytes_together_are_refused() {
    let folder = NodeDirectory::default();
    // The read must outlast the upload of both batches.
    let (node, key) = read_lasting(8, &folder, &["--max-running", "1", "--max-request-mebibytes", "72"]).await;
    let kv = node.kv().await;
    let mut slow = kv.clone();
    let running = tokio::spawn(async move { slow.write(slow_write(key)).await });
    until("the slow read", || (node.metric("thermocline_admission_running{pool=\"requests\"}")? > 0.0).then_some(()));
    // 40 MiB each: one has room beside the read, two have not.
    let half = || batch((0..5).map(|i| put_mutation(format!("large/{i}"), vec![0; 8 << 20])).collect());
    let mut writer = kv.clone();
    let waiting = tokio::spawn(async move { writer.write(half()).await });
    until("the batch behind it", || {
        (node.metric("thermocline_admission_waiting{pool=\"requests\"}")? > 0.0).then_some(())
    });
    let refused = kv.clone().write(half()).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("in-flight requests would exceed their limit of 75497472 bytes"), "{refused}");
    running.await.unwrap().unwrap();
    waiting.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_scans_hold_no_worker_and_end_when_their_clients_leave() {
    let node = Node::start(&["--max-scans", "1"]);
    let mut kv = node.kv().await;
    for i in 0..12_u64 {
        kv.put(put(format!("key/{i:02}"), noise(i, 1 << 20))).await.unwrap();
    }
    let metric_is = |name: &str, value: f64| until(name, || (node.metric(name)? == value).then_some(()));
    let mut idle = Vec::new();
    for _ in 0..8 {
        idle.push(node.kv().await.scan(v1::ScanRequest::default()).await.unwrap().into_inner());
    }
    metric_is("thermocline_admission_running{pool=\"scans\"}", 0.0);
    metric_is("thermocline_requests_in_flight", 8.0);
    assert_eq!(scan(&mut kv, v1::ScanRequest::default()).await.unwrap().len(), 12);
    kv.delete(delete("key/11")).await.unwrap();

    let (mut slow, mut found) = (idle.pop().unwrap(), 0);
    while let Some(chunk) = slow.message().await.unwrap() {
        found += chunk.records.len();
    }
    assert_eq!(found, 12, "the slow scan is complete, and from one snapshot");
    drop(idle);
    metric_is("thermocline_requests_total{code=\"CANCELLED\",rpc=\"scan\"}", 7.0);

    // An idle scan releases its snapshot at its deadline.
    let mut late = Request::new(v1::ScanRequest::default());
    late.set_timeout(Duration::from_millis(300));
    let _unread = kv.scan(late).await;
    eventually_within(PATIENCE, "it ends", async || node.metric("thermocline_requests_in_flight") == Some(0.0)).await;
}

/// The first part of a message whose rest does not come.
struct Unfinished(Option<bytes::Bytes>);

impl http_body::Body for Unfinished {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<bytes::Bytes>, Status>>> {
        self.0.take().map_or(Poll::Pending, |part| Poll::Ready(Some(Ok(http_body::Frame::data(part)))))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_arrives_is_bounded_before_it_is_a_request() {
    let node = Node::start(&["--max-request-mebibytes", "72"]);
    let half = || batch((0..5).map(|i| put_mutation(format!("large/{i}"), vec![0; 8 << 20])).collect());
    // The length of a message of 60 MiB, and 40 MiB of it.
    let mut part = vec![0, 3, 192, 0, 0];
    part.resize(40 << 20, 0);
    let request = http::Request::builder()
        .method("POST")
        .uri("/thermocline.v1.Kv/Write")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Unfinished(Some(part.into()))))
        .unwrap();
    let [mut channel, _] = node.channels().await;
    std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let arriving = tokio::spawn(async move { channel.call(request).await.map(drop) });
    let mut kv = node.kv().await;
    let refused = eventually("what arrives is counted", async || kv.write(half()).await.err()).await;
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(!arriving.is_finished());
    arriving.abort();
    eventually_within(PATIENCE, "it is no longer counted", async || kv.write(half()).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_ends_at_its_deadline_and_the_node_says_why() {
    let folder = NodeDirectory::default();
    let (node, key) = slow_read(&folder, &["--max-running", "1"]).await;
    let mut kv = node.kv().await;
    let late = |key: &'static str, timeout: Duration| {
        let mut request = Request::new(get(key));
        request.set_timeout(timeout);
        request
    };
    let began = Instant::now();
    // The first while it runs, the second while it waits for the first, which goes on without its client.
    for key in [key, OTHER_SLOW_KEY] {
        let expired = kv.get(late(key, Duration::from_millis(400))).await.unwrap_err();
        // On a busy machine the client's own clock may come first; it says CANCELLED.
        assert!(matches!(expired.code(), Code::DeadlineExceeded | Code::Cancelled), "{expired}");
    }
    let expired_after = began.elapsed();
    until("the count of the late reads", || {
        // By whichever clock came first, as above.
        let ended = |code: &str| {
            node.metric(&format!("thermocline_requests_total{{code=\"{code}\",rpc=\"get\"}}")).unwrap_or_default()
        };
        ended("DEADLINE_EXCEEDED") + ended("CANCELLED") == 2.0
    });
    assert!(
        kv.get(late(OTHER_SLOW_KEY, PATIENCE)).await.unwrap().into_inner().record.is_some(),
        "with time enough it is answered"
    );
    assert!(began.elapsed() > expired_after);
}
