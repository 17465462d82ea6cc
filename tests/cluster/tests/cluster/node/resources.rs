//! A node on the hosts that people have: few file descriptors, newly formatted volumes, IPv6.

use std::fs;
use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::process::Command;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::{Value, json};
use thermocline_harness::requests::{noise, put, value};
use thermocline_harness::{Node, NodeDirectory, eventually, eventually_within, free_address, until};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;

use super::{PATIENCE, after_shell, standard_error};

/// Makes RocksDB create files all the time.
const SMALL_BUFFER: [&str; 2] = ["--set", "tiers[0].profile.writeBuffer=64Ki"];

/// The node's binary under an open file limit.
fn with_open_files(soft: u32, hard: u32) -> Command {
    after_shell(&format!("ulimit -Sn {soft} && ulimit -Hn {hard}"))
}

/// Makes the node one of a cluster, with these entries under `shards`.
fn with_shards(folder: &NodeDirectory, host: &str, shards: Value) {
    let any = format!("{host}:0");
    folder.configure(json!({"listen": {"kv": any, "admin": any, "http": any, "peer": any}, "shards": shards}));
}

#[test]
fn an_open_file_limit_that_is_too_low_is_refused_before_anything_is_created() {
    let folder = NodeDirectory::default();
    let output = with_open_files(100, 100).arg("--config").arg(folder.config()).output().unwrap();
    let error = standard_error(&output);
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("the open file limit is 100") && error.contains("at least 256"), "{error}");
    assert!(!folder.path().join("root").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_beyond_the_open_file_limit_starve_neither_storage_nor_probes_nor_new_clients() {
    let folder = NodeDirectory::default();
    let node = Node::spawn(with_open_files(64, 256).args(SMALL_BUFFER), folder.path()).unwrap();
    let ports = [node.ready.kv, node.ready.admin];
    let _idle: Vec<TcpStream> = (0..300).map(|index| TcpStream::connect(ports[index % 2]).unwrap()).collect();
    let dropped = |reason: &str| {
        let series = format!("thermocline_connections_dropped_total{{listener=\"kv\",reason=\"{reason}\"}}");
        node.metric(&series).unwrap()
    };
    let limit = node.metric("thermocline_connections_limit{listener=\"kv\"}").unwrap();
    until("the limit", || dropped("refused") + dropped("evicted") + dropped("handshake_timeout") + limit >= 150.0);
    assert!(node.metric("thermocline_connections{listener=\"kv\"}").unwrap() <= limit);

    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", node.ready.kv)).unwrap();
    let mut kv = KvClient::new(endpoint.connect_lazy());
    eventually_within(PATIENCE, "a new client is served", async || kv.put(put("first", "value")).await.is_ok()).await;
    for index in 0..20 {
        kv.put(put(format!("key/{index}"), noise(index, 64 << 10))).await.unwrap();
    }
    assert_eq!(node.http("/readyz"), (200, "serving\n".to_owned()));
    assert_eq!(node.metric("thermocline_accept_errors_total{listener=\"kv\"}"), Some(0.0));
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_storage_ran_out_of_descriptors_recovers_by_itself_and_loses_no_write() {
    let folder = NodeDirectory::default();
    // The ports must outlast the restart.
    folder.configure(json!({"listen": {"kv": free_address(), "admin": free_address(), "http": free_address()}}));
    let node = folder.start(&SMALL_BUFFER);
    let mut kv = node.kv().await;
    kv.put(put("key", "value")).await.unwrap();
    let ready = folder.path().join("ready.json");
    assert_eq!(serde_json::from_slice::<Value>(&fs::read(&ready).unwrap()).unwrap()["node"], "node-a");
    fs::remove_file(&ready).unwrap();

    // Leaves the dynamic loader a few descriptors at the restart, and the running node none.
    let pid = Pid::from_child(&node.process);
    prlimit(Some(pid), Resource::Nofile, Rlimit { current: Some(6), ..getrlimit(Resource::Nofile) }).unwrap();
    let _unaccepted = TcpStream::connect(node.ready.kv).unwrap();
    until("the warning", || node.log().contains("cannot accept a connection"));
    let mut acknowledged = 0;
    while kv.put(put(format!("key/{acknowledged}"), noise(acknowledged, 64 << 10))).await.is_ok() {
        acknowledged += 1;
        assert!(acknowledged < 2000, "storage never needed a descriptor");
    }
    drop(kv);

    until("the restart", || ready.exists());
    assert!(node.log().contains("Too many open files"), "{}", node.log());
    assert_eq!(node.http("/readyz"), (200, "serving\n".to_owned()));
    let mut kv = node.kv().await;
    assert_eq!(value(&mut kv, "key").await.unwrap(), b"value");
    for index in 0..acknowledged {
        assert_eq!(value(&mut kv, format!("key/{index}")).await, Some(noise(index, 64 << 10)));
    }
    kv.put(put("key", "other")).await.unwrap();
    node.stop();
}

#[test]
fn a_node_starts_and_restarts_on_volumes_that_hold_lost_and_found() {
    let folder = NodeDirectory::default();
    with_shards(&folder, "127.0.0.1", json!({"clusterId": "test"}));
    let volumes =
        ["root", "root/raft-log", "hot", "warm", "cold"].map(|name| folder.path().join(name).join("lost+found"));
    volumes.iter().for_each(|volume| fs::create_dir_all(volume).unwrap());
    for _ in 0..2 {
        folder.start(&[]).stop();
    }
    assert!(volumes.iter().all(|volume| volume.is_dir()));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_by_ipv6_literals() {
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        return eprintln!("skipped: the host has no IPv6");
    }
    let (first, second) = (NodeDirectory::default(), NodeDirectory::default());
    with_shards(&first, "[::1]", json!({"clusterId": "test", "advertise": "[::1]"}));
    let seed = first.start(&[]);
    let ready: Value = serde_json::from_slice(&fs::read(first.path().join("ready.json")).unwrap()).unwrap();
    seed.admin().await.initialize(v1::InitializeRequest { cluster_id: "test".to_owned() }).await.unwrap();
    with_shards(&second, "[::1]", json!({"clusterId": "test", "seeds": [ready["peer"]]}));
    let other = second.start(&[]);
    // It has no replica, so it must forward the request to the advertised address.
    eventually("it is forwarded", async || other.kv().await.put(put("key", "value")).await.is_ok()).await;
    assert_eq!(value(&mut seed.kv().await, "key").await.unwrap(), b"value");
}
