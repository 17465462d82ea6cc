//! Imports that are large enough to be sorted.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use thermocline_client::{Client, Credentials, KeyRange, ScanOptions, WatchOptions};
use thermocline_harness::{Cluster, NODES, Process, Signal, Spec, eventually};
use thermocline_proto::v1::{StatusRequest, admin_client::AdminClient};

use super::run;
use crate::recovery::point_in_time::restorable_from;

const KEYS: u64 = 70_000;

/// Has each key twice, out of order.
fn write_input(cluster: &Cluster) -> Result<PathBuf> {
    let path = cluster.directory().join("large.jsonl");
    let mut file = BufWriter::new(File::create(&path)?);
    for width in [1_usize, 1000] {
        for number in (0..KEYS).map(|index| index * 7919 % KEYS) {
            writeln!(file, r#"{{"key":"{number:05}","value":"{number:width$}"}}"#)?;
        }
    }
    file.flush()?;
    Ok(path)
}

async fn check_records(client: &Client) -> Result<()> {
    let mut scan = client.scan(ScanOptions::default());
    for number in 0..KEYS {
        let record = scan.next().await?.context("a record is missing")?;
        assert_eq!((record.key, record.value), (format!("{number:05}").into(), format!("{number:1000}").into()));
    }
    assert!(scan.next().await?.is_none());
    Ok(())
}

async fn check_acceptance(cluster: &Cluster, expected: bool) -> Result<()> {
    ensure!(accepts(cluster, &cluster.credentials()?).await? == expected);
    Ok(())
}

async fn accepts(cluster: &Cluster, login: &Credentials) -> Result<bool> {
    let mut accepts = true;
    for node in NODES {
        let address = if login.administers_on_client_port() { cluster.kv(node)? } else { cluster.admin(node)? };
        let mut admin = AdminClient::new(cluster.channel_as(address, login)?);
        let mut statuses = admin.status(StatusRequest { interval_ms: 0, once: true }).await?.into_inner();
        accepts &= statuses.message().await?.context("no status")?.accepts_sorted_imports;
    }
    Ok(accepts)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_pipe_is_sorted_into_several_shards_unless_a_watch_is_open() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    cluster.until_features_are_enabled()?;
    check_acceptance(&cluster, true).await?;
    let path = write_input(&cluster)?;
    let imported = run(cluster.thermoctl(&["import"]).stdin(File::open(&path)?))?;
    assert_eq!((imported.code, imported.stderr.lines().count()), (Some(0), 1), "{imported:?}");
    assert!(imported.stderr.contains(r#"repeated keys, such as "00000": at least 70,000 records"#), "{imported:?}");
    assert!(cluster.settled_shards()?.len() > NODES.len());

    let client = cluster.client().await?;
    check_records(&client).await?;

    let mut watch = client.watch(WatchOptions::range(&KeyRange::all()))?;
    watch.next_batch().await?;
    check_acceptance(&cluster, false).await?;
    drop(watch);
    eventually("the watch ends", async || check_acceptance(&cluster, true).await).await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_resumes_and_keeps_newer_values_of_the_keys_that_it_wrote() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    cluster.until_features_are_enabled()?;
    let path = write_input(&cluster)?;
    let (file, progress) = (path.display().to_string(), path.with_added_extension("progress"));
    let written_key = || -> Option<String> {
        let saved: Value = serde_json::from_slice(&fs::read(&progress).ok()?).ok()?;
        String::from_utf8(serde_json::from_value(saved["segments"][0]["written"][0][1].clone()).ok()?).ok()
    };
    let mut import = Process::spawn(&mut cluster.thermoctl(&["import", &file]))?;
    let key = loop {
        if let Some(key) = written_key() {
            break key;
        }
        ensure!(import.try_wait()?.is_none(), "the import ended before it saved a key range");
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    assert!(!import.stop(Signal::KILL)?.success());

    let client = cluster.client().await?;
    let imported = client.get(key.clone()).await?.context("the progress names a key that is not written")?;
    client.put(key.clone(), "newer").await?;
    assert_eq!(run(&mut cluster.thermoctl(&["import", &file]))?.code, Some(2));
    assert_eq!(cluster.run(&["import", &file, "--resume"])?["records"], 2 * KEYS);
    assert!(!progress.exists());
    assert_eq!(client.get(key.clone()).await?.context("the key is gone")?.value, "newer");
    client.put(key, imported.value).await?;
    check_records(&client).await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_backup_gets_a_large_import_as_unsorted_writes() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let url = cluster.repository();
    let schedule = json!({"schedule": "0 0 29 2 *", "continuous": true, "destination": {"url": url}});
    cluster.apply("BackupSchedule", "always", schedule)?;
    restorable_from(&cluster, Timestamp::now())?;
    check_acceptance(&cluster, false).await?;
    let shards = cluster.settled_shards()?.len();
    cluster.run(&["import", &write_input(&cluster)?.display().to_string()])?;
    assert_eq!(cluster.settled_shards()?.len(), shards, "only a sorted import splits shards");

    // A restore takes the last cut before its time.
    let time = restorable_from(&cluster, Timestamp::now() + Duration::from_secs(10))?;
    cluster.run(&["restore", &url, "--at", &time.to_string(), "--replace", "--yes"])?;
    check_records(&cluster.client().await?).await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_an_archive_accept_no_sorted_import() -> Result<()> {
    let cluster = Cluster::start(crate::archive::spec())?;
    crate::archive::all_is_shipped(&cluster).await?;
    check_acceptance(&cluster, false).await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_login_that_may_write_all_keys_sorts() -> Result<()> {
    let cluster = Cluster::start(Spec::default().secured())?;
    for (user, prefix) in [("loader", ""), ("app", "app/")] {
        let login = cluster.add_user(user, json!([{"prefix": prefix, "access": "ReadWrite"}]))?;
        assert_eq!(accepts(&cluster, &login).await?, prefix.is_empty(), "{user}");
    }
    cluster.finish()
}
