//! Imports that are large enough to be sorted.

use std::fs::File;
use std::io::{BufWriter, Write};

use anyhow::{Context, Result, ensure};
use thermocline_client::{Client, KeyRange, Options, ScanOptions, WatchOptions};
use thermocline_harness::{Cluster, NODES, Spec, eventually};
use thermocline_proto::v1::{StatusRequest, admin_client::AdminClient};

use super::run;

const KEYS: u64 = 70_000;

async fn check_acceptance(cluster: &Cluster, expected: bool) -> Result<()> {
    let mut accepts = true;
    for node in NODES {
        let mut admin = AdminClient::new(cluster.channel(cluster.admin(node)?)?);
        let mut statuses = admin.status(StatusRequest { interval_ms: 0, once: true }).await?.into_inner();
        accepts &= statuses.message().await?.context("no status")?.accepts_sorted_imports;
    }
    ensure!(accepts == expected);
    Ok(())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_pipe_is_sorted_into_several_shards_unless_a_watch_is_open() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    cluster.until_features_are_enabled()?;
    check_acceptance(&cluster, true).await?;
    let path = cluster.directory().join("large.jsonl");
    let mut file = BufWriter::new(File::create(&path)?);
    for width in [1_usize, 1000] {
        for number in (0..KEYS).map(|index| index * 7919 % KEYS) {
            writeln!(file, r#"{{"key":"{number:05}","value":"{number:width$}"}}"#)?;
        }
    }
    file.flush()?;
    let imported = run(cluster.thermoctl(&["import"]).stdin(File::open(&path)?))?;
    assert_eq!((imported.code, imported.stderr.as_str()), (Some(0), ""));
    assert!(cluster.settled_shards()?.len() > NODES.len());

    let client = Client::connect(cluster.endpoints()?, Options::default()).await?;
    let mut scan = client.scan(ScanOptions::default());
    for number in 0..KEYS {
        let record = scan.next().await?.context("a record is missing")?;
        assert_eq!((record.key, record.value), (format!("{number:05}").into(), format!("{number:1000}").into()));
    }
    assert!(scan.next().await?.is_none());

    let mut watch = client.watch(WatchOptions::range(&KeyRange::all()))?;
    watch.next_batch().await?;
    check_acceptance(&cluster, false).await?;
    drop(watch);
    eventually("the watch ends", async || check_acceptance(&cluster, true).await).await?;
    cluster.finish()
}
