//! A restore gives exactly the backup, with versions that are new.

use anyhow::{Result, ensure};
use redis::cmd;
use thermocline_client::Client;
use thermocline_harness::{Cluster, Spec, until};

use super::{assert_same, command, contents, fill};

#[suite::slow]
#[test]
fn hidden_records_of_an_emptied_cluster_neither_win_nor_come_back() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let (mut redis, url) = (cluster.connect("main-0")?, format!("file://{}/backups", cluster.directory().display()));
    fill(&mut redis, "HSET deleted", "f# backup", 6000)?;
    fill(&mut redis, "ZADD expired", "# m#", 500)?;
    fill(&mut redis, "MSET", "s# backup", 1000)?;
    cluster.run(&["backup", &url])?;
    let backed_up = contents(&mut redis)?;

    fill(&mut redis, "HSET deleted", "f# later", 7000)?;
    fill(&mut redis, "ZADD expired", "-# m#", 600)?;
    let others: Vec<String> = (1..1000).map(|number| format!("s{number}")).collect();
    cmd("DEL").arg(others).exec(&mut redis)?;
    for line in ["PEXPIRE s0 1", "PEXPIRE expired 1", "DEL deleted"] {
        command(line).exec(&mut redis)?;
    }
    until("the keys have expired", || {
        ensure!(command("EXISTS s0 expired").query::<usize>(&mut redis)? == 0);
        Ok(())
    })?;
    cluster.run(&["restore", &url])?;
    assert_same(&contents(&mut redis)?, &backed_up);
    cluster.finish()
}

/// Writes to both shards, and returns the lowest and the highest version.
async fn write(client: &Client) -> Result<(u64, u64)> {
    let mut versions = Vec::new();
    for key in ["doc", "new"].into_iter().cycle().take(40) {
        versions.push(client.put(key, "later").await?);
    }
    client.delete("new").await?;
    versions.sort_unstable();
    Ok((versions[0], versions[39]))
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_continues_above_every_version_of_its_source() -> Result<()> {
    restore_in_turn(&[("one", "one")]).await
}

/// The last restore goes back to a backup that is older than its source.
#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn versions_grow_through_repeated_restores() -> Result<()> {
    restore_in_turn(&[("one", "one"), ("two", "two"), ("three", "one")]).await
}

/// Each round names the backup to take, and the one to restore into the next cluster.
async fn restore_in_turn(rounds: &[(&str, &str)]) -> Result<()> {
    let repository = tempfile::tempdir()?;
    let url = format!("file://{}", repository.path().display());
    let mut cluster = Cluster::start(Spec::default())?;
    cluster.client().await?.put("doc", "first").await?;
    for &(backup, restored) in rounds {
        cluster.run(&["backup", &url, "--name", backup])?;
        let (_, highest) = write(&cluster.client().await?).await?;
        cluster.finish()?;

        cluster = Cluster::start(Spec::default())?;
        // The second shard gets no record.
        cluster.split("m")?;
        cluster.run(&["restore", &url, "--name", restored])?;
        let client = cluster.client().await?;
        let version = client.get("doc").await?.unwrap().version;
        let (lowest, _) = write(&client).await?;
        assert!(version.min(lowest) > highest, "{version} and {lowest} after {highest}");
    }
    cluster.finish()
}
