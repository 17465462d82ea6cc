//! The controller's handling of Edge and Authority pools.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use thermocline_harness::{CLUSTER, Cluster, Spec, until};

const VALIDATORS: [&str; 4] = ["ledger-3", "ledger-4", "ledger-5", "ledger-6"];

fn until_nodes(cluster: &Cluster, pool: &str, wanted: &[&str]) -> Result<()> {
    until("the pool has these ready nodes", || {
        let nodes = cluster.run(&["get", "tcn"])?;
        let nodes: Vec<_> =
            nodes.as_array().into_iter().flatten().filter(|node| node["spec"]["pool"] == pool).collect();
        ensure!(nodes.iter().map(|node| &node["metadata"]["name"]).eq(wanted), "{nodes:?}");
        ensure!(nodes.iter().all(|node| node["status"]["state"] == "Ready"), "{nodes:?}");
        Ok(())
    })
}

/// Waits until an object's status or events contain a text.
fn until_reported(cluster: &Cluster, kind: &str, name: &str, text: &str) -> Result<()> {
    until(text, || {
        let described = cluster.run(&["describe", kind, name])?.to_string();
        ensure!(described.contains(text), "{described}");
        Ok(())
    })
}

#[test]
fn a_new_edge_gets_the_hot_keys_of_its_own_region() -> Result<()> {
    let edges = |region| json!({"layer": "Edge", "region": region, "replicas": 1, "cacheSize": "8Mi"});
    let spec = Spec::default().object("StoragePool", "eu", edges("eu")).object("StoragePool", "us", edges("us"));
    let cluster = Cluster::start(spec)?;
    let (active, edge) = (cluster.pid("main-0")?, cluster.kv("eu-3")?);
    cluster.run(&["put", "hot", "value"])?;
    cluster.apply("StoragePool", "eu", json!({"replicas": 2}))?;
    until_nodes(&cluster, "eu", &["eu-3", "eu-5"])?;
    let runtime = tokio::runtime::Runtime::new()?;
    until("the new edge has the key", || {
        runtime.block_on(read_often(&cluster, edge, "hot"))?;
        ensure!(cluster.metric("eu-5", "thermocline_edge_preloaded_keys_total")? > 0.0);
        Ok(())
    })?;
    assert_eq!(cluster.metric("us-4", "thermocline_edge_cache_keys")?, 0.0);

    cluster.apply("StoragePool", "eu", json!({"replicas": 1}))?;
    cluster.run(&["delete", "tcp", "us"])?;
    until_nodes(&cluster, "eu", &["eu-3"])?;
    until_nodes(&cluster, "us", &[])?;
    assert_eq!((cluster.pid("main-0")?, cluster.endpoints()?.nodes().len()), (active, 3));
    cluster.finish()
}

async fn read_often(cluster: &Cluster, edge: std::net::SocketAddr, key: &'static str) -> Result<()> {
    use thermocline_proto::v1;
    let mut kv = v1::kv_client::KvClient::new(cluster.channel(edge)?);
    let read = Some(v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms: 60_000 });
    for _ in 0..50 {
        kv.get(v1::GetRequest { header: None, key: key.into(), read }).await?;
    }
    Ok(())
}

fn cluster_with_archive() -> Result<Cluster> {
    let resources = json!({"limits": {"memory": "256Mi"}});
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "cold"}], "resources": resources});
    let spec = Spec::default().object("StoragePool", "ledger", cell);
    let cluster = Cluster::start(spec.pool(json!({"archive": {"pool": "ledger", "coldAfter": "1s"}})))?;
    cluster.run(&["put", "cold", &value()])?;
    until("the value is archived", || {
        ensure!(cluster.total(r#"thermocline_archive_values_total{action="archived"}"#)? > 0.0);
        Ok(())
    })?;
    Ok(cluster)
}

fn value() -> String {
    "v".repeat(4096)
}

#[suite::long]
#[test]
fn authority_validators_are_rebuilt_and_restarted_one_at_a_time() -> Result<()> {
    let cluster = cluster_with_archive()?;
    // Only a rebuild that waits for the one before it leaves the cell a quorum.
    for validator in &VALIDATORS[..2] {
        cluster.run(&["drain", validator])?;
    }
    until_reported(&cluster, "tcp", "ledger", "entered epoch 3")?;
    until_nodes(&cluster, "ledger", &VALIDATORS)?;

    let processes = || -> Result<Vec<Value>> {
        let status = cluster.run(&["local", "status"])?;
        Ok((0..VALIDATORS.len()).map(|index| status["nodes"][index]["process"].clone()).collect())
    };
    let before = processes()?;
    cluster.apply("StoragePool", "ledger", json!({"resources": {"limits": {"memory": "320Mi"}}}))?;
    for (index, old) in before.iter().enumerate() {
        until("the validator has restarted", || {
            let now = processes()?;
            assert!(now.iter().filter(|process| process.is_null()).count() <= 1, "{now:?}");
            ensure!(now[index].is_u64() && now[index] != *old, "{now:?}");
            Ok(())
        })?;
    }
    until_nodes(&cluster, "ledger", &VALIDATORS)?;
    cluster.pause(VALIDATORS[2])?;
    assert_eq!(until("the rebuilt validators serve the value", || cluster.run(&["get", "cold"]))?["value"], value());
    cluster.finish()
}

#[suite::long]
#[test]
fn authority_pools_are_unlinked_only_after_a_recall() -> Result<()> {
    let cluster = cluster_with_archive()?;
    let delete = || cluster.run(&["delete", "tcp", "ledger", "--yes"]);
    assert!(format!("{:#}", delete().unwrap_err()).contains("spec.archive.pool refers to it"));
    cluster.apply("StoragePool", "main", json!({"archive": null}))?;
    let deleted = cluster.thermoctl(&["delete", "tcp", "ledger", "--yes"]).output()?;
    let warning = String::from_utf8(deleted.stderr)?;
    assert!(deleted.status.success() && warning.contains("only copy") && !warning.contains("discard"), "{warning}");
    until_reported(&cluster, "tc", CLUSTER, "ledger remains the archive")?;
    until_reported(&cluster, "tc", CLUSTER, "apply its StoragePool again")?;
    assert_eq!(cluster.run(&["get", "cold"])?["value"], value());

    cluster.apply("StoragePool", "ledger", json!({}))?;
    cluster.apply("StoragePool", "main", json!({"archive": {"pool": "ledger", "recall": true}}))?;
    until_reported(&cluster, "tcp", "main", "ArchiveRecalled")?;
    cluster.apply("StoragePool", "main", json!({"archive": null}))?;
    delete()?;
    until_nodes(&cluster, "ledger", &[])?;
    assert_eq!(until("the value is read without the archive", || cluster.run(&["get", "cold"]))?["value"], value());
    assert!(cluster.node_directory(VALIDATORS[0]).join("root").is_dir());
    cluster.finish()
}
