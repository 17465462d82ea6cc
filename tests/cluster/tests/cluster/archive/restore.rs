//! The loss of a cluster together with its cell.

use anyhow::{Result, ensure};
use thermocline_authority_client as authority;
use thermocline_client::Client;
use thermocline_harness::requests::noise;
use thermocline_harness::{Cluster, S3, eventually};

use super::{all_is_shipped, archive_range, cell_of, every_shard, spec, values};

/// Together they fill several pages of the cell's backup.
const BLOCKS: u64 = 10;
const BALANCE: &str = "state/balance";
const CLOSED: &str = "state/closed";
/// The cell's older backup follows the second, the cluster's backup the third, and the cell's newer backup the fourth.
const BALANCES: [&str; 5] = ["10", "20", "30", "40", "50"];

fn block(number: u64) -> (String, Vec<u8>) {
    (format!("block/{number:02}"), noise(number, 256 << 10))
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn backups_bring_back_the_records_and_the_history_of_a_lost_cluster_and_cell() -> Result<()> {
    let (s3, directory) = (S3::start()?, tempfile::tempdir()?);
    let files = format!("file://{}", directory.path().display());
    let lost = Cluster::start(s3.configure(spec()))?;
    let versions = Box::pin(write_and_back_up(&lost, &files)).await?;
    let refusal = lost.run(&["authority", "restore", &files]);
    assert!(format!("{refusal:?}").contains("cannot restore the cell"), "a cell with history: {refusal:?}");
    lost.finish()?;

    for (url, known) in [(files.as_str(), 2), (S3::URL, 4)] {
        let cluster = Cluster::start(s3.configure(spec()))?;
        let (client, cell) = (cluster.client().await?, cell_of(&cluster)?);
        cluster.split("block/05")?;
        all_is_shipped(&cluster).await?;
        let restored = cluster.run(&["authority", "restore", url])?;
        assert!(restored["pages"].as_u64() > Some(1), "{restored}");
        Box::pin(a_new_cluster_ships_nothing(&cluster, &client, versions[4])).await?;
        Box::pin(has_the_history(&cell, &versions, known)).await?;

        cluster.run(&["restore", &files, "--replace", "--yes"])?;
        Box::pin(the_history_continues(&cluster, &client, &cell, &versions, known)).await?;
        Box::pin(has_the_history(&cell, &versions, known)).await?;
        archive_blocks(&cluster).await?;
        for (key, value) in (0..BLOCKS).map(block) {
            assert!(client.get(key.clone()).await?.unwrap().value == value, "{key}");
            let history = cell.history(key.clone().into(), u64::MAX, 10).await?;
            assert_eq!(history.len(), 2, "{key} has its lost and its restored version");
            assert!(history.iter().all(|change| change.value == value), "{key}");
        }
        assert!(values(&cluster, "fetched")? as u64 >= BLOCKS, "every block came from the restored cell");
        cluster.finish()?;
    }
    Ok(())
}

/// Returns the versions of the balances.
async fn write_and_back_up(cluster: &Cluster, files: &str) -> Result<Vec<u64>> {
    let (client, cell, mut versions) = (cluster.client().await?, cell_of(cluster)?, Vec::new());
    cluster.split("state/")?;
    all_is_shipped(cluster).await?;
    for (key, value) in (0..BLOCKS).map(block) {
        client.put(key, value).await?;
    }
    client.put(CLOSED, "open").await?;
    versions.push(client.put(BALANCE, BALANCES[0]).await?);
    versions.push(client.put(BALANCE, BALANCES[1]).await?);
    is_shipped(&cell, versions[1]).await?;
    archive_blocks(cluster).await?;
    cluster.run(&["authority", "backup", files])?;

    client.delete(CLOSED).await?;
    versions.push(client.put(BALANCE, BALANCES[2]).await?);
    cluster.run(&["backup", files])?;
    assert!(values(cluster, "fetched")? as u64 >= BLOCKS, "the backup has read every block through its stub");

    versions.push(client.put(BALANCE, BALANCES[3]).await?);
    is_shipped(&cell, versions[3]).await?;
    let backup = cluster.run(&["authority", "backup", S3::URL])?;
    assert_eq!(cluster.run(&["authority", "backup", S3::URL, "--verify"])?, backup);
    assert_eq!(cluster.run(&["authority", "backup", S3::URL, "--list"])?[0], backup);

    versions.push(client.put(BALANCE, BALANCES[4]).await?);
    Ok(versions)
}

async fn archive_blocks(cluster: &Cluster) -> Result<()> {
    all_is_shipped(cluster).await?;
    archive_range(cluster, "block/", "block0").await
}

/// Until it is restored, it gives out the lost cluster's versions again.
async fn a_new_cluster_ships_nothing(cluster: &Cluster, client: &Client, last_version: u64) -> Result<()> {
    client.put("block/00", "stray").await?;
    while client.put(BALANCE, "stray").await? <= last_version {}
    every_shard(cluster, "shipping waits", |shard| shard.error.contains("restored too")).await
}

/// The first `known` balances are in the cell's backup, and the others are in its gap.
async fn has_the_history(cell: &authority::Client, versions: &[u64], known: usize) -> Result<()> {
    for (index, version) in versions.iter().enumerate() {
        let found = cell.get(BALANCE.into(), Some(*version)).await;
        if index < known {
            assert_eq!(found?.unwrap().value, BALANCES[index]);
        } else {
            assert!(matches!(found, Err(authority::Error::Gap { .. })), "balance {index}: {found:?}");
        }
    }
    assert_eq!(cell.get(CLOSED.into(), Some(versions[0])).await?.unwrap().value, "open");
    Ok(())
}

async fn the_history_continues(
    cluster: &Cluster,
    client: &Client,
    cell: &authority::Client,
    versions: &[u64],
    known: usize,
) -> Result<()> {
    let restored = client.get(BALANCE).await?.unwrap();
    assert_eq!(restored.value, BALANCES[2]);
    is_shipped(cell, restored.version).await?;
    let next = client.put(BALANCE, "60").await?;
    is_shipped(cell, next).await?;
    all_is_shipped(cluster).await?;
    assert_eq!(cell.get(CLOSED.into(), None).await?, None);

    let history = cluster.run(&["authority", "history", BALANCE])?;
    let listed = history["versions"].as_array().unwrap().iter().rev().filter_map(|change| change["version"].as_u64());
    assert!(listed.eq(versions[..known].iter().copied().chain([restored.version, next])), "{history}");
    let [gap] = &history["gaps"].as_array().unwrap()[..] else { panic!("{history}") };
    assert!((versions[known - 1]..versions[known]).contains(&gap["after"].as_u64().unwrap()), "{history}");
    assert_eq!(gap["before"], restored.version);
    Ok(())
}

async fn is_shipped(cell: &authority::Client, version: u64) -> Result<()> {
    eventually("the cell has the balance", async || {
        let found = cell.get(BALANCE.into(), None).await?;
        ensure!(found.as_ref().is_some_and(|change| change.version == version), "{found:?} is not {version}");
        Ok(())
    })
    .await
}
