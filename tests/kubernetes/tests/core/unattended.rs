//! A cluster without a MigrationPolicy stays healthy without any approval.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::layers::forwarded;
use crate::place::{Place, QUICKSTART};

const VALUE_BYTES: usize = 10 << 10;
/// 200 MiB.
const RECORDS: usize = 20_480;
const CONNECTIONS: usize = 16;
/// Between two writes on one connection. All together write 1 MiB/s.
const PACE: Duration = Duration::from_millis(156);
/// The operator counts a deleted pod as a restart when the node's uptime falls, so each pod has to gain some.
const UPTIME: Duration = Duration::from_secs(15);

/// Starts the quick start's cluster without its policy. `patches` has further `spec` fields by object name.
fn start(namespace: &str, patches: &Value) -> Place {
    let place = Place::new(namespace);
    for file in ["tiers", "pool", "cluster"] {
        let text = std::fs::read_to_string(format!("{QUICKSTART}/{file}.yaml")).expect("a manifest");
        for document in text.split("\n---\n") {
            let mut object: Value = serde_yaml::from_str(document).expect("YAML");
            let patch = &patches[object["metadata"]["name"].as_str().expect("a name")];
            for (field, value) in patch.as_object().into_iter().flatten() {
                object["spec"][field] = value.clone();
            }
            place.feed(&["create", "-f", "-"], &object.to_string());
        }
    }
    place.wait_ready();
    place
}

/// A `SET` of a random key to an incompressible value.
fn set_command(record: usize) -> Vec<u8> {
    let mut state = BuildHasherDefault::<DefaultHasher>::default().hash_one(record);
    let mut command = format!("*3\r\n$3\r\nSET\r\n$16\r\n{state:016x}\r\n${VALUE_BYTES}\r\n").into_bytes();
    for _ in 0..VALUE_BYTES / 8 {
        // xorshift64
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        command.extend_from_slice(&state.to_le_bytes());
    }
    command.extend_from_slice(b"\r\n");
    command
}

/// Writes all records without a retry, and returns the longest latency.
fn write_paced(address: &str) -> io::Result<Duration> {
    let (mut connections, mut slowest) = (Vec::new(), Duration::ZERO);
    for _ in 0..CONNECTIONS {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        connections.push(BufReader::new(stream));
    }
    for first in (0..RECORDS).step_by(CONNECTIONS) {
        let sent = Instant::now();
        for (connection, record) in connections.iter_mut().zip(first..) {
            connection.get_mut().write_all(&set_command(record))?;
        }
        for connection in &mut connections {
            let mut reply = String::new();
            connection.read_line(&mut reply)?;
            if reply != "+OK\r\n" {
                return Err(io::Error::other(format!("{reply:?} after {} MiB", (first * VALUE_BYTES) >> 20)));
            }
        }
        slowest = slowest.max(sent.elapsed());
        sleep(PACE.saturating_sub(sent.elapsed()));
    }
    Ok(slowest)
}

/// For each node, the sum of a status field over its tiers.
fn mib_by_node(place: &Place, field: &str) -> Vec<u64> {
    let of_node = |node: &String| {
        let tiers = place.field(&format!("storagenode/{node}"), &format!("{{.status.tiers[*].{field}}}"));
        tiers.split_whitespace().map(|bytes| bytes.parse::<u64>().expect("a number")).sum::<u64>() >> 20
    };
    place.nodes().iter().map(of_node).collect()
}

#[test]
fn five_nodes_take_more_data_than_one_holds() {
    let tier = |size: &str| json!({"size": size, "reserve": "1Mi"});
    // The test cluster has four Kubernetes nodes.
    let pool = json!({"replicas": 5, "spread": {"machines": "Preferred"}, "replication": {"shardSize": "8Mi"}});
    let patches = json!({"hot": tier("32Mi"), "warm": tier("16Mi"), "cold": tier("64Mi"), "main": pool});
    let place = start("growth", &patches);
    let started = Instant::now();
    let written = forwarded(&place, "service/demo", 6379, write_paced);
    let (took, used) = (started.elapsed(), mib_by_node(&place, "usedBytes"));
    let slowest = written.unwrap_or_else(|error| panic!("{error}, used {used:?} MiB\n{}", place.describe()));
    println!("200 MiB in {took:.0?}, slowest {slowest:.2?}, used {used:?} MiB");
    assert_eq!(mib_by_node(&place, "capacityBytes"), [112; 5]);
    assert!(used.iter().all(|mib| *mib >= 8), "a node has less than one shard: {used:?} MiB");
}

/// The shards that a node leads, including the meta group. `None` while a shard has no leader.
fn led_by(place: &Place, node: &str) -> Option<BTreeSet<u64>> {
    let report: Value = serde_json::from_str(&place.thermoctl(&["shards", "-o", "json"], "")).ok()?;
    let mut led = BTreeSet::new();
    for shard in report["shards"].as_array()? {
        if shard["leader"].as_str()?.split('.').next() == Some(node) {
            led.insert(shard["shard"].as_u64()?);
        }
    }
    Some(led)
}

/// Whether the last columns of `kubectl get storagenodes` have a score under 50 and the reason `Restarting`.
fn shows_restarting(place: &Place, node: &str) -> bool {
    let row = place.kubectl(&["get", "storagenodes", node, "--no-headers"]);
    let columns: Vec<&str> = row.split_whitespace().collect();
    matches!(columns[..], [.., score, "Restarting"] if score.parse::<u8>().is_ok_and(|score| score < 50))
}

#[test]
fn a_node_whose_pod_keeps_being_deleted_leads_nothing_until_it_recovers() {
    let place = start("restarts", &json!({}));
    let (written, victim) = (place.fill(200), place.leader());
    let shards = led_by(&place, &victim).expect("every shard has a leader");
    assert!(!shards.is_empty(), "{victim} has lost its leadership too early");
    let ready = ["get", "pod", &victim, "-o", "jsonpath={.status.containerStatuses[0].ready}"];
    for _ in 0..3 {
        sleep(UPTIME);
        place.kubectl(&["delete", "pod", &victim]);
        place.wait_for("the next pod", || place.printed(&ready) == "true");
    }
    place.wait_for("the reason Restarting", || shows_restarting(&place, &victim));
    place.wait_for("it to lead nothing", || led_by(&place, &victim).is_some_and(|led| led.is_empty()));
    assert!(shows_restarting(&place, &victim), "{victim} led until it had recovered");
    place.wait_for("its leaderships to return", || led_by(&place, &victim).is_some_and(|led| led.is_superset(&shards)));
    assert!(!shows_restarting(&place, &victim), "{victim} leads before it has recovered");
    place.holds(&written);
}

#[test]
fn the_service_follows_the_traffic_distribution() {
    let place = start("traffic", &json!({}));
    for wanted in [Some("PreferClose"), None] {
        place.declare("storagecluster/demo", &json!({"trafficDistribution": wanted}).to_string());
        place.wait_for(&format!("the Service to have {wanted:?}"), || {
            place.field("service/demo", "{.spec.trafficDistribution}") == wanted.unwrap_or_default()
        });
    }
}
