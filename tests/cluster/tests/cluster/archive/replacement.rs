//! The loss of a cell whose cluster survives.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use thermocline_harness::{Cluster, until};

use super::{TWO_VALIDATORS, all_is_shipped, archive_range, spec};

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_surviving_cluster_keeps_its_writes_and_continues_the_restored_cell() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let (client, url) = (cluster.client().await?, cluster.repository());
    cluster.split("m")?;
    all_is_shipped(&cluster).await?;
    client.put("cold/kept", "old").await?;
    client.put("cold/lost", "old").await?;
    let known = client.put("balance", "10").await?;
    until_shipped(&cluster, "ledger", "balance", "10")?;
    cluster.run(&["authority", "backup", &url])?;

    // A load interrupts the feed, which could otherwise still deliver the few changes since the backup.
    cluster.run(&["backup", &url])?;
    cluster.run(&["restore", &url, "--prefix", "balance", "--as", "copy"])?;
    let skipped = client.put("balance", "20").await?;
    client.put("cold/lost", "new").await?;
    until_shipped(&cluster, "ledger", "cold/lost", "new")?;
    archive_range(&cluster, "cold/", "cold0").await?;
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    let last = client.put("balance", "30").await?;
    client.put("other-shard", "written").await?;

    replace_the_cell(&cluster, &url)?;
    until_shipped(&cluster, "spare", "balance", "30")?;
    until_shipped(&cluster, "spare", "other-shard", "written")?;
    let at = |version: u64| ask(&cluster, "spare", &["get", "balance", "--at", &version.to_string()]);
    assert_eq!(at(known)?["value"], "10");
    fails(&at(skipped), "the history has a gap")?;
    assert_eq!(at(last)?["value"], "30");
    for (key, value) in [("balance", "30"), ("cold/kept", "old")] {
        assert_eq!(until("the record is read", || cluster.run(&["get", key]))?["value"], value);
    }
    the_newer_stub_is_reported_until_it_is_overwritten(&cluster)?;
    cluster.finish()
}

fn replace_the_cell(cluster: &Cluster, url: &str) -> Result<()> {
    let resources = json!({"limits": {"memory": "512Mi"}});
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "cold"}], "resources": resources});
    cluster.apply("StoragePool", "spare", cell)?;
    until("the new cell is restored", || ask(cluster, "spare", &["restore", url]))?;
    assert_eq!(ask(cluster, "spare", &["backup", url])?["versionFloor"], 0, "the cell recognizes its cluster");
    cluster.apply("StoragePool", "main", json!({"archive": {"pool": "spare", "replaces": "ledger"}}))
}

fn the_newer_stub_is_reported_until_it_is_overwritten(cluster: &Cluster) -> Result<()> {
    until("the read names the loss", || fails(&cluster.run(&["get", "cold/lost"]), "does not have it"))?;
    fails(&ask(cluster, "spare", &["get", "cold/lost"]), "lost with an earlier cell")?;
    let records = &ask(cluster, "spare", &["scan", "--prefix", "cold/"])?["records"];
    assert!(records[0]["value"] == "old" && records[1]["change"] == "lost", "{records}");
    until("the key is written", || cluster.run(&["put", "cold/lost", "again"]))?;
    until_shipped(cluster, "spare", "cold/lost", "again")
}

fn ask(cluster: &Cluster, pool: &str, arguments: &[&str]) -> Result<Value> {
    cluster.run(&[&["authority", "--pool", pool][..], arguments].concat())
}

fn until_shipped(cluster: &Cluster, pool: &str, key: &str, value: &str) -> Result<()> {
    until(&format!("{pool} has {key} = {value}"), || {
        let found = ask(cluster, pool, &["get", key])?;
        ensure!(found["value"] == value, "{found}");
        Ok(())
    })
}

fn fails(outcome: &Result<Value>, message: &str) -> Result<()> {
    ensure!(outcome.as_ref().is_err_and(|error| format!("{error:#}").contains(message)), "{outcome:?}");
    Ok(())
}
