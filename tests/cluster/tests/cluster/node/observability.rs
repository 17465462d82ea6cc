//! What tells a person or a machine how the node is: metrics, probes, gRPC health and reflection.

use std::collections::BTreeSet;

use prost::Message;
use thermocline_harness::requests::{delete, get, move_range, noise, put, range_mismatch, scan, value};
use thermocline_harness::{Node, until};
use thermocline_proto::v1;
use thermocline_proto::v1::statistics_client::StatisticsClient;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_what_happened() {
    let node = Node::start(&["--range-end", "z"]);
    let mut kv = node.kv().await;
    for i in 0..10 {
        kv.put(put(format!("key/{i}"), [b'v'; 100])).await.unwrap();
    }
    kv.delete(delete("key/0")).await.unwrap();
    assert!(value(&mut kv, "key/1").await.is_some());
    let all = v1::ScanRequest { end: "z".into(), ..v1::ScanRequest::default() };
    assert_eq!(scan(&mut kv, all).await.unwrap().len(), 9);
    assert!(range_mismatch(&kv.get(get("zz")).await.unwrap_err()).is_some());
    // In two steps: what leaves the fastest tier is first in memory, between slower ones files are made.
    move_range(&mut node.admin().await, "", "", "warm").await;
    move_range(&mut node.admin().await, "", "", "cold").await;
    assert!(value(&mut kv, "key/2").await.is_some());
    for (series, expected) in [
        ("thermocline_requests_total{code=\"OK\",rpc=\"put\"}", 10.0),
        ("thermocline_requests_total{code=\"OK\",rpc=\"delete\"}", 1.0),
        ("thermocline_requests_total{code=\"FAILED_PRECONDITION\",rpc=\"get\"}", 1.0),
        ("thermocline_requests_total{code=\"OK\",rpc=\"batch_get\"}", 0.0),
        ("thermocline_request_duration_seconds_count{rpc=\"put\"}", 10.0),
        ("thermocline_requests_in_flight", 0.0),
        ("thermocline_writes_total", 10.0),
        ("thermocline_deletes_total", 1.0),
        ("thermocline_scans_total", 1.0),
        ("thermocline_health{state=\"serving\"}", 1.0),
        ("thermocline_health{state=\"read_only\"}", 0.0),
        ("thermocline_tier_reads_total{tier=\"cold\"}", 1.0),
        ("thermocline_tier_under_reserve{tier=\"hot\"}", 0.0),
    ] {
        assert_eq!(node.metric(series), Some(expected), "{series}");
    }
    for positive in [
        "thermocline_tier_size_bytes{tier=\"cold\"}",
        "thermocline_tier_capacity_bytes{tier=\"warm\"}",
        "thermocline_disk_usage_ratio{tier=\"hot\"}",
        "thermocline_wal_written_bytes_total",
        "thermocline_memory_bytes",
        "thermocline_uptime_seconds",
        "thermocline_moved_records_total{from=\"warm\",to=\"cold\",reason=\"manual\"}",
    ] {
        let value = until(positive, || node.metric(positive).filter(|value| *value > 0.0));
        assert!(value.is_finite(), "{positive}");
    }
    assert_eq!(node.metric("thermocline_memory_limit_bytes"), Some(f64::from(256 << 20)));
}

async fn statistics(node: &Node) -> v1::NodeStatistics {
    let [_, admin] = node.channels().await;
    StatisticsClient::new(admin).get_statistics(v1::GetStatisticsRequest {}).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_the_size_of_the_data_plane_messages() {
    /// The compression flag and the length before each gRPC message.
    const PREFIX: usize = 5;
    let node = Node::start(&[]);
    let mut kv = node.kv().await;
    let (write, read, all) = (put("key", noise(1, 100_000)), get("key"), v1::ScanRequest::default());
    let received = (3 * PREFIX + write.encoded_len() + read.encoded_len() + all.encoded_len()) as u64;
    let written = kv.put(write).await.unwrap().into_inner();
    let found = kv.get(read).await.unwrap().into_inner();
    let chunk = kv.scan(all).await.unwrap().into_inner().message().await.unwrap().unwrap();
    let sent = (3 * PREFIX + written.encoded_len() + found.encoded_len() + chunk.encoded_len()) as u64;

    let counted = statistics(&node).await;
    assert_eq!((counted.received_bytes, counted.sent_bytes, counted.client_writes), (received, sent, 1));
    assert_eq!(node.metric("thermocline_received_bytes_total"), Some(received as f64));
    assert_eq!(node.metric("thermocline_sent_bytes_total"), Some(sent as f64));
    assert_eq!(node.metric("thermocline_client_writes_total"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn flushes_compactions_and_files_are_counted_for_their_tier() {
    let node = Node::start(&[]);
    let mut kv = node.kv().await;
    // A move out of the fastest tier flushes it, and compacts it to drop the moved records.
    for round in 0..6 {
        for key in 0..8 {
            kv.put(put(format!("key/{key}"), noise(round * 8 + key, 64 << 10))).await.unwrap();
        }
        move_range(&mut node.admin().await, "", "", "cold").await;
    }
    for name in [
        "sst_files{tier=\"cold\"}",
        "flushes_total{tier=\"hot\"}",
        "compactions_total{tier=\"hot\"}",
        "compaction_seconds_total{tier=\"hot\"}",
        "compaction_read_bytes_total{tier=\"hot\"}",
    ] {
        let series = format!("thermocline_tier_{name}");
        until(&series, || node.metric(&series).filter(|value| *value > 0.0));
    }
    let tiers = statistics(&node).await.tiers;
    let [hot, warm, cold] = &tiers[..] else { panic!("{tiers:?}") };
    assert_eq!([&hot.name, &warm.name, &cold.name], ["hot", "warm", "cold"]);
    assert!(hot.flushes > 0 && hot.compactions > 0 && hot.compaction_micros > 0, "{hot:?}");
    assert!(hot.compaction_read_bytes > hot.compaction_written_bytes, "the moved records are dropped: {hot:?}");
    assert!(cold.files_per_level.iter().sum::<u64>() > 0 && cold.sst_bytes >= 8 * (64 << 10), "{cold:?}");
}

#[test]
fn probes_answer_and_other_paths_do_not() {
    let node = Node::start(&[]);
    assert_eq!(node.http("/healthz"), (200, "ok\n".to_owned()));
    assert_eq!(node.http("/readyz"), (200, "serving\n".to_owned()));
    assert_eq!(node.http("/").0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_grpc_ports_tell_their_health() {
    let node = Node::start(&[]);
    for channel in node.channels().await {
        let mut health = HealthClient::new(channel);
        for service in ["", "thermocline.v1.Kv", "thermocline.v1.Admin"] {
            let request = HealthCheckRequest { service: service.to_owned() };
            let answer = health.check(request).await.unwrap().into_inner();
            assert_eq!(answer.status(), ServingStatus::Serving, "{service:?}");
        }
        let unknown = HealthCheckRequest { service: "thermocline.v1.Nothing".to_owned() };
        assert_eq!(health.check(unknown).await.unwrap_err().code(), tonic::Code::NotFound);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_grpc_ports_describe_their_services() {
    let node = Node::start(&[]);
    for channel in node.channels().await {
        let mut reflection = ServerReflectionClient::new(channel);
        let mut ask = async |question: MessageRequest| {
            let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
            let stream = reflection.server_reflection_info(tokio_stream::once(request)).await.unwrap();
            stream.into_inner().message().await.unwrap().unwrap().message_response.unwrap()
        };
        let MessageResponse::ListServicesResponse(list) = ask(MessageRequest::ListServices(String::new())).await else {
            panic!("no list of services");
        };
        let names: BTreeSet<String> = list.service.into_iter().map(|service| service.name).collect();
        for expected in ["thermocline.v1.Kv", "thermocline.v1.Admin", "grpc.health.v1.Health"] {
            assert!(names.contains(expected), "{expected}: {names:?}");
        }
        let symbol = MessageRequest::FileContainingSymbol("thermocline.v1.Kv.Scan".to_owned());
        let answer = ask(symbol).await;
        assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_audit_log_ignores_the_log_filter() {
    let node = Node::start(&["--log-format", "json", "--log", "off"]);
    node.admin().await.checkpoint(v1::CheckpointRequest { folder: "not\nabsolute".to_owned() }).await.unwrap_err();
    let log = node.log();
    let line = log.lines().find(|line| line.contains("Admin/Checkpoint")).unwrap_or_else(|| panic!("{log}"));
    let entry: serde_json::Value = serde_json::from_str(line).unwrap();
    let fields = ["target", "user", "outcome", "reason"].map(|field| entry[field].as_str().unwrap());
    assert_eq!(fields, ["audit", "(anonymous)", "failed", "InvalidArgument"]);
    assert!(entry["resource"].as_str().unwrap().contains("absolute"), "{line}");
}
