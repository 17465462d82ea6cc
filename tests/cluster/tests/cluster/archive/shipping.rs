//! Compares the archive's history with the writes that were acknowledged.

use anyhow::Result;
use thermocline_authority_client::{self as authority, ChangeKind};
use thermocline_client::{Client, KeyRange};
use thermocline_harness::{Cluster, NODES};
use thermocline_proto::v1;

use super::{TWO_VALIDATORS, all_is_shipped, archivers, cell_of, spec, total};
use crate::watch::writers::{History, Writers, crash, reshape, rounds};

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn every_change_is_shipped_once_and_in_order_until_the_spool_overflows() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let archive = cell_of(&cluster)?;
    let client = cluster.client().await?;
    all_is_shipped(&cluster).await?;

    let writers = Writers::start(&client);
    for _ in 0..rounds() {
        reshape(&cluster)?;
        crash(&cluster, &[&cluster.shard_of("k")?.leader])?;
    }
    // Afterwards, only the spools have these changes, under ranges that no longer exist and on a node that the shard has left.
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    reshape(&cluster)?;
    crash(&cluster, &NODES)?;
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.resume(node))?;
    let history = writers.finish().await?;
    all_is_shipped(&cluster).await?;
    check(&archive, &history).await?;
    assert_eq!(total(&cluster, "resyncs_total")?, 0);

    an_overflow_ends_in_a_resync(&cluster, &client, &archive).await?;
    cluster.finish()
}

async fn check(archive: &authority::Client, history: &History) -> Result<()> {
    for (key, writes) in history {
        let mut archived = Vec::<(u64, _)>::new();
        loop {
            let older = archive
                .history(key.clone(), archived.last().map_or(u64::MAX, |(version, _)| version - 1), 1024)
                .await?;
            if older.is_empty() {
                break;
            }
            archived.extend(
                older
                    .into_iter()
                    .map(|change| (change.version, (change.kind() == ChangeKind::Put).then_some(change.value))),
            );
        }
        let written: Vec<_> = writes.iter().rev().map(|write| (write.version, write.value.clone())).collect();
        assert_eq!(archived, written, "{key:?}");
    }
    let changes = history.values().flatten().count();
    assert!(changes >= 50, "only {changes} changes were written");
    println!("the archive matched {changes} changes");
    Ok(())
}

async fn an_overflow_ends_in_a_resync(cluster: &Cluster, client: &Client, archive: &authority::Client) -> Result<()> {
    for key in ["x/deleted", "x/in-range", "x/stub"] {
        client.put(key, "old").await?;
    }
    let first = client.put("x/rewritten", "first").await?;
    client.delete_range(&KeyRange::new("x/i", "x/j")?).await?;
    all_is_shipped(cluster).await?;
    assert_eq!(archive.get("x/in-range".into(), None).await?, None);
    let mut stubs = 0;
    for mut node in archivers(cluster)? {
        stubs += node
            .archive_range(v1::ArchiveRangeRequest { start: "x/s".into(), end: "y".into() })
            .await?
            .into_inner()
            .records;
    }
    assert_eq!(stubs, 1);

    TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    let (mut versions, mut skipped) = ([0; 20], 0);
    for write in 0..100 {
        versions[write % 20] = client.put(format!("x/large/{}", write % 20), vec![1; 256 << 10]).await?;
        if write == 20 {
            client.delete("x/deleted").await?;
            skipped = client.put("x/rewritten", "second").await?;
            client.put("x/rewritten", "third").await?;
        }
    }
    for node in NODES {
        let files = std::fs::read_dir(cluster.node_directory(node).join("root/archive-spool"))?;
        assert!(files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>() <= 16 << 20);
    }
    TWO_VALIDATORS.iter().try_for_each(|node| cluster.resume(node))?;
    all_is_shipped(cluster).await?;
    assert_eq!(total(cluster, "resyncs_total")?, 1);
    for (key, version) in versions.into_iter().enumerate() {
        assert_eq!(archive.get(format!("x/large/{key}").into(), None).await?.unwrap().version, version);
    }
    assert_eq!(archive.get("x/deleted".into(), None).await?, None);
    assert_eq!(archive.get("x/stub".into(), None).await?.unwrap().value, "old");
    assert_eq!(client.get("x/stub").await?.unwrap().value, "old");

    let at = |version: u64| cluster.run(&["authority", "get", "x/rewritten", "--at", &version.to_string()]);
    assert_eq!(at(first)?["value"], "first");
    assert!(format!("{:#}", at(skipped).unwrap_err()).contains("the history has a gap"));
    assert_eq!(at(u64::MAX)?["value"], "third");
    let gaps = &cluster.run(&["authority", "history", "x/rewritten"])?["gaps"];
    assert!(gaps[0]["after"].as_u64() < Some(skipped) && Some(skipped) < gaps[0]["before"].as_u64(), "{gaps}");
    Ok(())
}
