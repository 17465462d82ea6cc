//! Neither clients nor backups see a part of a restore.

use std::fs;
use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use redis::Connection;
use serde_json::{Value, json};
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_proto::v1::{self, kv_client::KvClient};
use thermocline_proto::watch::WatchClient;

use super::point_in_time::restorable_from;
use super::restores::{asking, get, largest_object, refused};
use crate::transfer::{command, fill};

const FENCED: &str = "the restore of these keys is unfinished";

/// Starts a continuous schedule, and waits for its first window.
pub(super) fn ship_changes(cluster: &Cluster) -> Result<()> {
    let spec = json!({"schedule": "0 0 29 2 *", "continuous": true, "destination": {"url": cluster.repository()}});
    cluster.apply("BackupSchedule", "always", spec)?;
    restorable_from(cluster, Timestamp::now()).map(drop)
}

fn ensure_fenced(redis: &mut Connection, line: &str) -> Result<()> {
    let reply = command(line).query::<redis::Value>(redis);
    let is_fenced =
        reply.as_ref().is_err_and(|error| error.code() == Some("TRYAGAIN") && error.to_string().contains(FENCED));
    ensure!(is_fenced, "{line}: {reply:?}");
    Ok(())
}

/// Waits for a condition of the cluster, and returns its message.
fn await_condition(cluster: &Cluster, about: &str, status: &str) -> Result<String> {
    until(&format!("{about} is {status}"), || {
        let found = cluster.condition(about)?;
        ensure!(found["status"] == status, "{found}");
        Ok(found["message"].to_string())
    })
}

/// Runs a `--replace` that fails after its delete.
fn interrupt(cluster: &Cluster, restore: &[&str]) -> Result<()> {
    let (mut process, mut input) = asking(cluster, restore)?;
    let (object, aside) = (largest_object(cluster)?, cluster.directory().join("aside"));
    fs::rename(&object, &aside)?;
    writeln!(input, "y")?;
    ensure!(process.wait()?.code() == Some(1), "the restore did not fail");
    Ok(fs::rename(aside, object)?)
}

/// Discards the cluster's state, so that its next start creates a cluster with this `restoreFrom`.
fn lose(cluster: &Cluster, restore_from: &Value) -> Result<()> {
    cluster.down()?;
    fs::remove_dir_all(cluster.site.state())?;
    let declare = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(mut object) if object["kind"] == "StorageCluster" => {
            object["spec"]["restoreFrom"] = restore_from.clone();
            object.to_string()
        }
        _ => line.to_owned(),
    };
    let lines: Vec<String> = fs::read_to_string(cluster.site.manifests())?.lines().map(declare).collect();
    Ok(fs::write(cluster.site.manifests(), lines.join("\n"))?)
}

#[suite::slow]
#[test]
fn clients_that_reconnect_to_a_new_cluster_continue_from_its_latest_state() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let mut redis = cluster.connect(NODES[0])?;
    fill(&mut redis, "RPUSH jobs", "job#", 5000)?;
    ship_changes(&cluster)?;
    command("SET sequence 5000").exec(&mut redis)?;
    restorable_from(&cluster, Timestamp::now() + Duration::from_secs(1))?;
    lose(&cluster, &json!({"url": cluster.repository(), "latest": true}))?;

    let enqueue = |node: &str| {
        until("a job is accepted", || {
            let mut job = redis::pipe();
            Ok(job.atomic().rpush("jobs", node).incr("sequence", 1).query::<(u64, u64)>(&mut cluster.connect(node)?)?)
        })
    };
    std::thread::scope(|scope| {
        let clients = NODES.map(|node| scope.spawn(move || enqueue(node)));
        cluster.start_supervisor()?;
        for client in clients {
            let (jobs, sequence) = client.join().unwrap()?;
            ensure!(jobs > 5000 && sequence == jobs, "{jobs} jobs, and a sequence at {sequence}");
        }
        Ok(())
    })?;
    let message = await_condition(&cluster, "Restored", "True")?;
    ensure!(message.contains("cannot be restored"), "{message}");
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_new_cluster_without_its_backup_refuses_clients_until_restore_from_is_removed() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().single_node())?;
    lose(&cluster, &json!({"url": cluster.repository()}))?;
    ensure!(cluster.start_supervisor().is_err(), "an empty repository was restored");
    let mut redis = cluster.connect(NODES[0])?;
    ensure_fenced(&mut redis, "SET key early")?;
    command("INFO").exec(&mut redis)?;
    cluster.apply("StorageCluster", &cluster.name, json!({"restoreFrom": null}))?;
    await_condition(&cluster, "Ready", "True")?;
    command("SET key late").exec(&mut redis)?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_replace_is_reported_and_hidden_from_clients_and_backups() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("users/5")?;
    let (url, mut redis) = (cluster.repository(), cluster.connect(NODES[0])?);
    fill(&mut redis, "MSET", "users/# value#", 3000)?;
    ship_changes(&cluster)?;
    let restore = ["restore", &url, "--prefix", "users/", "--at", "latest"];
    interrupt(&cluster, &restore)?;
    let interrupted = Timestamp::now();

    for node in NODES {
        let mut redis = cluster.connect(node)?;
        for line in ["GET users/1", "SET users/1 x", "MGET a users/7", "MSET a x users/7 x", "KEYS users/*", "FLUSHDB"]
        {
            ensure_fenced(&mut redis, line)?;
        }
        for line in
            ["MSET a x z x", "KEYS a*", "EVAL return(redis.call('INCR','b')) 1 a", "INFO", "SELECT 3", "SET a x"]
        {
            command(line).exec(&mut redis).context(line)?;
        }
        ensure_fenced(&mut redis, "SET users/1 x")?;
        let mut kv = KvClient::new(cluster.channel(cluster.kv(node)?)?);
        let read = Some(v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms: 60_000 });
        let get = kv.get(v1::GetRequest { header: None, key: "users/1".into(), read }).await.map(drop);
        let scan = async { kv.scan(v1::ScanRequest::default()).await?.into_inner().message().await.map(drop) }.await;
        for outcome in [get, scan] {
            ensure!(outcome.as_ref().is_err_and(|status| status.message().contains(FENCED)), "{outcome:?}");
        }
    }
    let message = await_condition(&cluster, "Degraded", "True")?;
    ensure!(message.contains("users/") && message.contains("is unfinished"), "{message}");
    refused(&cluster, &["backup", &url], 1, "is unfinished")?;
    refused(&cluster, &["restore", &url, "--start", "users/2", "--replace", "--yes"], 1, "is unfinished")?;
    cluster.apply("Backup", "waiting", json!({"destination": {"url": url}}))?;
    until("the change log waits", || {
        let status = cluster.run(&["get", "tcbs", "always"])?["status"].take();
        let end: Timestamp = status["windows"][0]["to"].as_str().context("no window")?.parse()?;
        ensure!(status.to_string().contains("is unfinished") && end <= interrupted, "{status}");
        Ok(())
    })?;

    // A script waits for a key that it has not declared.
    let script = std::thread::spawn(move || {
        until("the script has run", || {
            Ok(command("EVAL return(redis.call('APPEND','users/1','!')) 1 a").exec(&mut redis)?)
        })
    });
    cluster.run(&restore)?;
    script.join().unwrap()?;
    for node in NODES {
        assert_eq!(get(&mut cluster.connect(node)?, "users/1")?.as_deref(), Some("value1!"));
    }
    await_condition(&cluster, "Degraded", "False")?;
    until("the backup has the whole prefix", || {
        let status = cluster.run(&["get", "tcb", "waiting"])?["status"].take();
        ensure!(status["phase"] == "Completed" && status["records"].as_u64() >= Some(3000), "{status}");
        Ok(())
    })?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_of_a_watch_waits_for_an_unfinished_restore() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().single_node())?;
    let url = cluster.repository();
    fill(&mut cluster.connect(NODES[0])?, "MSET", "users/# value#", 3000)?;
    cluster.run(&["backup", &url])?;
    let restore = ["restore", &url, "--prefix", "users/"];
    interrupt(&cluster, &restore)?;

    let mut client = WatchClient::new(cluster.channel(cluster.kv(NODES[0])?)?);
    let mut watch = client.watch(v1::WatchRequest { snapshot: true, ..Default::default() }).await?.into_inner();
    let early = tokio::time::timeout(Duration::from_secs(1), watch.message()).await;
    ensure!(early.is_err(), "the watch did not wait: {early:?}");
    cluster.run(&restore)?;
    let page = watch.message().await?.context("the watch has ended")?;
    ensure!(page.snapshot.is_some() && !page.events.is_empty(), "{page:?}");
    drop(watch);
    cluster.finish()
}

#[suite::slow]
#[test]
fn the_fence_and_the_pin_outlast_a_restart_until_the_restore_is_abandoned() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().single_node())?;
    let url = cluster.repository();
    fill(&mut cluster.connect(NODES[0])?, "MSET", "key# value#", 3000)?;
    cluster.run(&["backup", &url, "--name", "source"])?;
    interrupt(&cluster, &["restore", &url])?;
    let delete = ["backup", &url, "--delete", "--name", "source"];
    refused(&cluster, &delete, 1, "a restore needs this backup")?;
    ensure!(await_condition(&cluster, "Ready", "False")?.contains("is unfinished"));
    cluster.kill(NODES[0])?;
    let mut redis = until("the node is back", || {
        let mut redis = cluster.connect(NODES[0])?;
        Ok(command("PING").exec(&mut redis).map(|()| redis)?)
    })?;
    ensure_fenced(&mut redis, "GET key1")?;
    cluster.run(&["restore", &url, "--abandon"])?;
    command("SET key1 new").exec(&mut redis)?;
    cluster.run(&delete)?;
    await_condition(&cluster, "Ready", "True")?;
    cluster.finish()
}
