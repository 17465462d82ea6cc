//! Backups of shards with different leaders, of which only some have changed.

use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, Spec};
use thermocline_proto::v1::{self, backups_client::BackupsClient};

use super::cuts::records;

/// Returns the number of records of the first shard, and the end of their stream.
async fn export(cluster: &Cluster, if_none_match: &str) -> Result<(usize, v1::ExportEnd)> {
    let mut backups = BackupsClient::new(cluster.channel(cluster.admin("main-0")?)?);
    let cluster_id = backups.describe_cluster(v1::DescribeClusterRequest {}).await?.into_inner().cluster_id;
    let header = Some(v1::BackupHeader { cluster_id, forwarded: false });
    let request = v1::ExportShardRequest { header, if_none_match: if_none_match.to_owned(), ..Default::default() };
    let (mut stream, mut count) = (backups.export_shard(request).await?.into_inner(), 0);
    loop {
        let message = stream.message().await?.context("the export has no end")?;
        count += message.records.len();
        if let Some(end) = message.end {
            return Ok((count, end));
        }
    }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_skipped_until_it_is_written() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let (client, url) = (cluster.client().await?, cluster.repository());
    cluster.split("m")?;
    cluster.move_leader("z")?;
    for number in 0..10 {
        client.write(records(&format!("{}/{number}", ["a", "z"][number % 2]), 1000)).await?;
    }
    let backed_up = |name: &str| -> Result<Option<u64>> {
        cluster.run(&["backup", &url, "--name", name])?;
        Ok(cluster.run(&["verify", &url, "--name", name])?["backups"][0]["records"].as_u64())
    };
    assert_eq!(backed_up("first")?, Some(10_000));
    let (_, before) = export(&cluster, "").await?;
    client.write(records("z/new", 1)).await?;
    assert_eq!(backed_up("second")?, Some(10_001));
    let (count, end) = export(&cluster, &before.etag).await?;
    ensure!(end.not_modified && count == 0, "an idle shard has sent {count} records");
    client.write(records("a/new", 1)).await?;
    assert_eq!(export(&cluster, &before.etag).await?.0, 5001);
    assert_eq!(backed_up("third")?, Some(10_002));
    cluster.finish()
}
