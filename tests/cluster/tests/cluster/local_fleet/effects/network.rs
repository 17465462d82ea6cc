//! The planner on a network with delay between zones, or with a slow link.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;
use thermocline_faults::Flow;
use thermocline_harness::{FIRST, eventually_within};
use thermocline_proto::v1::{self, kv_client::KvClient, statistics_client::StatisticsClient};

use super::links::{CLIENTS, Links, admin_address};
use crate::local_fleet::balance::load;
use crate::local_fleet::migrations::{apply, members, until_phase};
use crate::local_fleet::quickstart::*;
use crate::local_fleet::readers::{PATIENCE, planned_for};
use crate::local_fleet::replicated::{statuses, whole};

/// Each way between zones. The round trip is half as long again as the default `crossZoneLatency`.
const DELAY: Duration = Duration::from_millis(75);
const CROSS_ZONE_MICROS: u64 = 100_000;
const MOVE_TIMEOUT: Duration = Duration::from_secs(90);
const MIB: u64 = 1 << 20;
/// Bytes per second.
const SLOW_LINK: u64 = 2 * MIB;

/// Starts a cluster whose leader `main-0` is in the zone east, far from the other nodes and the clients in the west.
async fn up_in_two_zones(fleet: &Fleet) -> Links {
    let manifests = fleet.manifests("policy.yaml", "minResidency: 10m", "minResidency: 1s");
    let links = Links::up_in_zones(fleet, &manifests, ["east", "west"]).await;
    let client = fleet.client().await;
    whole(fleet, FIRST).await;
    bench(fleet, &["--zone", "east", "--keep", "--operations", "1"]);
    let [east, west_0, west_1] = ["main-0", "main-1", "main-2"].map(|node| admin_address(fleet, node).ip());
    for in_west in [west_0, west_1, CLIENTS] {
        links.set(east, in_west, Flow::Delay(DELAY));
    }
    eventually_within(PATIENCE, "the leader has measured the delay", async || {
        let east = statuses(&client).await.into_iter().find(|status| status.zone == "east")?;
        east.round_trips.iter().all(|trip| trip.micros > CROSS_ZONE_MICROS).then_some(())
    })
    .await;
    links
}

/// Runs YCSB-C, and returns the median and the 99th percentile of its reads in milliseconds.
fn bench(fleet: &Fleet, options: &[&str]) -> (f64, f64) {
    let arguments = ["bench", "ycsb-c", "--records", "100", "--workers", "4", "--seed", "1", "-o", "json"];
    let report: Value = serde_json::from_str(&fleet.ok(&[&arguments[..], options].concat())).unwrap();
    let reads = &report["kinds"][0];
    assert!(reads["errors"] == 0 && reads["notFound"] == 0, "{report:#}");
    let millis = |field: &str| reads[field].as_f64().unwrap() / 1000.0;
    (millis("p50Micros"), millis("p99Micros"))
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_moves_to_the_zone_that_its_clients_declare() {
    let fleet = Fleet::pinned();
    let links = up_in_two_zones(&fleet).await;
    let client = fleet.client().await;
    let [west_0, west_1] = ["main-1", "main-2"].map(|node| admin_address(&fleet, node).ip());

    let before = bench(&fleet, &["--zone", "east", "--skip-load", "--duration", "8s"]);
    assert_eq!(members(&client).await.0[0], "main-0", "clients in the leader's zone move no leader");
    assert_eq!(planned_for(&fleet, "NetworkOptimization"), Vec::<Value>::new());

    let moved = eventually_within(PATIENCE, "the leader has moved", async || {
        bench(&fleet, &["--zone", "west", "--skip-load", "--duration", "3s"]);
        planned_for(&fleet, "NetworkOptimization").into_iter().find(|moved| moved["status"]["phase"] == "Completed")
    })
    .await;
    let after = bench(&fleet, &["--zone", "west", "--skip-load", "--duration", "8s"]);
    let leader = members(&client).await.0.remove(0);
    assert!(leader != "main-0", "{leader} leads after {moved:#}");
    assert!(moved["spec"]["kind"] == "TransferLeader" && moved["spec"]["to"] == leader.as_str(), "{moved:#}");

    // As with one node per zone: the leader is near its clients, but its quorum is not.
    links.set(west_0, west_1, Flow::Delay(DELAY));
    let remote_quorum = bench(&fleet, &["--zone", "west", "--skip-load", "--duration", "5s"]);
    for (case, (p50, p99)) in [("before", before), ("after", after), ("after, remote quorum", remote_quorum)] {
        println!("{case}: p50 {p50:.1} ms ({:+.0} %), p99 {p99:.1} ms", (p50 / before.0 - 1.0) * 100.0);
    }
}

/// Repeats a read through a node in the west until the leader has moved there, and prints its latency.
async fn leader_follows(fleet: &Fleet, protocol: &str, mut read: impl AsyncFnMut()) {
    let mut mean_latency = async || {
        let start = Instant::now();
        for _ in 0..20 {
            read().await;
        }
        start.elapsed() / 20
    };
    let (start, before) = (Instant::now(), mean_latency().await);
    let is_done = |moved: &Value| moved["spec"]["shard"] == FIRST && moved["status"]["phase"] == "Completed";
    while !planned_for(fleet, "NetworkOptimization").iter().any(is_done) {
        let reports = [&["tiers"][..], &["shards"], &["get", "tcm"], &["describe", "tcp", "main"]];
        let state = || reports.map(|report| text(&fleet.output(report).stdout)).join("\n");
        assert!(start.elapsed() < MOVE_TIMEOUT, "the leader has not moved:\n{}", state());
        mean_latency().await;
    }
    let (took, after) = (start.elapsed(), mean_latency().await);
    println!("{protocol} without a zone: moved after {took:.0?}, mean latency {before:.1?} before, {after:.1?} after");
    assert_ne!(members(&fleet.client().await).await.0[0], "main-0");
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_moves_to_the_zone_that_redis_clients_connect_to() {
    let fleet = Fleet::pinned();
    let _links = up_in_two_zones(&fleet).await;
    let mut redis = TcpStream::connect((admin_address(&fleet, "main-1").ip(), 6379)).unwrap();
    redis.set_read_timeout(Some(MOVE_TIMEOUT)).unwrap();
    leader_follows(&fleet, "Redis", async || {
        let mut reply = [0; 5];
        redis.write_all(b"GET missing\r\n").unwrap();
        redis.read_exact(&mut reply).unwrap();
        assert_eq!(text(&reply), "$-1\r\n");
    })
    .await;
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_moves_to_the_zone_that_grpc_clients_connect_to() {
    let fleet = Fleet::pinned();
    let _links = up_in_two_zones(&fleet).await;
    let mut kv = KvClient::connect(format!("http://{}:7400", admin_address(&fleet, "main-1").ip())).await.unwrap();
    leader_follows(&fleet, "gRPC", async || {
        kv.get(v1::GetRequest { key: "missing".into(), ..v1::GetRequest::default() }).await.unwrap();
    })
    .await;
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_move_over_a_slow_link_is_forecast_with_the_bandwidth_that_an_earlier_one_measured() {
    let fleet = Fleet::pinned();
    let links = Links::up(&fleet, &fleet.manifests("pool.yaml", "replicas: 3", "replicas: 4")).await;
    let client = fleet.client().await;
    whole(&fleet, FIRST).await;
    // 16 MiB that do not compress.
    load(&client, 0..4096).await;
    eventually_within(PATIENCE, "the leader reports the shard's size", async || {
        let shards = statuses(&client).await.into_iter().flat_map(|status| status.shards);
        let led = shards.filter(|shard| shard.shard == FIRST && shard.leads).flat_map(|shard| shard.bytes);
        led.map(|tier| tier.bytes).sum::<u64>() > 12 * MIB
    })
    .await;
    let (voters, spare) = members(&client).await;
    for voter in &voters {
        links.set(
            admin_address(&fleet, voter).ip(),
            admin_address(&fleet, &spare[0]).ip(),
            Flow::Slow { bytes: SLOW_LINK },
        );
    }
    // Adds and removes a read replica, and returns whether the forecast allowed for the slow link.
    let copy = async |round: u32| {
        let (add, remove) = (format!("add-{round}"), format!("remove-{round}"));
        apply(&fleet, &add, &format!("kind: AddReplica, shard: {FIRST}, to: {}, role: Reader", spare[0]));
        let added = until_phase(&fleet, &add, "Completed").await;
        apply(&fleet, &remove, &format!("kind: RemoveReplica, shard: {FIRST}, from: {}", spare[0]));
        until_phase(&fleet, &remove, "Completed").await;
        let number = |part: &str, field: &str| added["status"][part][field].as_u64().unwrap();
        let (bytes, forecast) = (number("forecast", "bytes"), number("forecast", "milliseconds"));
        println!("move {round}: {bytes} bytes, forecast {forecast} ms, took {} ms", number("result", "milliseconds"));
        forecast >= bytes * 1000 / SLOW_LINK
    };
    assert!(!copy(1).await, "nothing is measured yet");

    let mut measured = Vec::new();
    for voter in &voters {
        let mut node = StatisticsClient::connect(format!("http://{}", admin_address(&fleet, voter))).await.unwrap();
        measured.extend(node.get_statistics(v1::GetStatisticsRequest {}).await.unwrap().into_inner().bandwidths);
    }
    println!("{measured:?}");
    assert!(matches!(measured[..], [link] if !link.lower_bound && link.bytes_per_second <= SLOW_LINK), "{measured:?}");
    // The controller may fetch the measurement only after the second move has started.
    assert!(copy(2).await || copy(3).await, "the forecast ignores the measurement");
}
