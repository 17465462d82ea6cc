//! Backup and restore between local clusters, through a real S3 server or a directory.

mod interruptions;
mod repository;
mod restores;
mod retention;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use thermocline_client::{Client, ScanOptions};
use thermocline_harness::{S3, eventually, manifest, secret, until};

use self::repository::*;
use super::quickstart::*;
use super::{balance, migrations};

fn key(number: u64) -> String {
    format!("data/{number:05}")
}

/// Writes records of 4 KiB that do not compress.
async fn fill(client: &Client, numbers: impl Iterator<Item = u64>, seed: u64) {
    let value = |number: u64| balance::value(seed << 32 | number);
    for group in numbers.collect::<Vec<_>>().chunks(64) {
        futures::future::try_join_all(group.iter().map(|number| client.put(key(*number), value(*number))))
            .await
            .unwrap();
    }
}

async fn contents(client: &Client, prefix: &'static str) -> BTreeMap<Bytes, Bytes> {
    let (mut scan, mut found) = (client.scan(ScanOptions::prefix(prefix)), BTreeMap::new());
    while let Some(record) = scan.next().await.unwrap() {
        found.insert(record.key, record.value);
    }
    found
}

fn object(kind: &str, name: &str, mut spec: Value) -> String {
    spec["cluster"] = json!("demo");
    manifest(kind, name, &spec)
}

fn apply(fleet: &Fleet, objects: &[String]) {
    fleet.apply_manifests(&objects.concat()).unwrap();
}

/// Starts the quick start's cluster with more fields in its spec, and with further objects.
fn up(fleet: &Fleet, nodes: usize, mut spec: Value, others: &[String]) -> std::process::Output {
    let pool = format!("replicas: {nodes}\n  replication: {{data: {}}}", nodes.min(2));
    let manifests = fleet.manifests("pool.yaml", "replicas: 3", &pool);
    spec["version"] = json!("0.1.0");
    let documents = others.concat() + &manifest("StorageCluster", "demo", &spec);
    std::fs::write(format!("{manifests}/cluster.yaml"), documents).unwrap();
    fleet.output(&["local", "up", "-f", &manifests, "--address", &fleet.address])
}

fn cluster(nodes: usize, spec: Value, others: &[String]) -> Fleet {
    let fleet = Fleet::pinned();
    let output = up(&fleet, nodes, spec, others);
    assert!(output.status.success(), "{}\n{}", text(&output.stderr), fleet.log());
    fleet
}

async fn migrate(fleet: &Fleet, name: &str, spec: &str) {
    migrations::apply(fleet, name, spec);
    migrations::until_phase(fleet, name, "Completed").await;
}

/// Waits for a status of a Backup. An unexpected end fails the test.
fn until_backup(fleet: &Fleet, name: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(&format!("the expected status of Backup {name}"), || {
        let status = fleet.get(&["tcb", name])["status"].take();
        assert!(is_so(&status) || status["endedAt"].is_null(), "{status:#}");
        is_so(&status).then_some(status)
    })
}

fn is_completed(status: &Value) -> bool {
    status["phase"] == "Completed"
}

fn is_uploading(status: &Value) -> bool {
    status["phase"] == "Running" && status["uploadedBytes"] != 0
}
