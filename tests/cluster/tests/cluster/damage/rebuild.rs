//! One replica is damaged, and the other one is intact.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use thermocline_client::Consistency;
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_proto::v1;

use super::{
    KEYS, VALUE_BYTES, append, await_healing, check_all, fill_both, flip, get, is_freed, key, move_to, plain_client,
    scrub, value, write_if_exists,
};

fn rebuilds(cluster: &Cluster) -> Result<f64> {
    NODES.iter().map(|node| cluster.metric(node, "thermocline_replica_rebuilds_total")).sum()
}

fn leader(cluster: &Cluster, number: usize) -> Result<String> {
    Ok(cluster.shard_of(&key(number))?.leader)
}

/// Two shards, whose keys share the files of a tier.
async fn filled(spec: Spec, tier: &str) -> Result<Cluster> {
    let cluster = Cluster::start(spec)?;
    fill_both(&cluster).await?;
    move_to(&cluster, tier)?;
    cluster.split(&key(200))?;
    Ok(cluster)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn reads_and_backups_of_a_corrupt_block_get_the_right_values() -> Result<()> {
    let cluster = filled(Spec::default().paused(), "cold").await?;
    let client = cluster.client().await?;

    let files = flip(&cluster, &leader(&cluster, 100)?, "cold", 100)?;
    assert_eq!(client.get(key(100)).await?.context("no record")?.value, value(100));
    await_healing(&cluster, &files)?;

    let files = flip(&cluster, &leader(&cluster, 400)?, "cold", 400)?;
    let keys = [10, 400].map(|number| Bytes::from(key(number))).to_vec();
    let mut witness = plain_client(&cluster, cluster.shard_of(&key(400))?.witness()?)?;
    let results = witness.batch_get(v1::BatchGetRequest { keys, ..Default::default() }).await?.into_inner().results;
    assert_eq!(results[1].record.as_ref().context("no record")?.value, value(400));
    await_healing(&cluster, &files)?;

    let follower = cluster.shard_of(&key(600))?.follower()?.to_owned();
    let files = flip(&cluster, &follower, "cold", 600)?;
    let read = v1::ReadOptions { consistency: v1::Consistency::Follower.into(), ..Default::default() };
    let request = v1::GetRequest { key: key(600).into(), read: Some(read), ..Default::default() };
    let found = plain_client(&cluster, &follower)?.get(request).await?.into_inner().record;
    assert_eq!(found.context("no record")?.value, value(600));
    await_healing(&cluster, &files)?;

    // The node has sent some chunks when its scan meets the block.
    let node = leader(&cluster, 1400)?;
    let files = flip(&cluster, &node, "cold", 1400)?;
    let mut chunks = plain_client(&cluster, &node)?.scan(v1::ScanRequest::default()).await?.into_inner();
    let mut scanned = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        scanned.extend(chunk.records.into_iter().map(|record| record.value));
    }
    assert!(scanned.into_iter().eq((0..KEYS).map(value)));
    await_healing(&cluster, &files)?;

    let files = flip(&cluster, &leader(&cluster, 1200)?, "cold", 1200)?;
    check_all(&client, None).await?;
    await_healing(&cluster, &files)?;

    let files = flip(&cluster, &leader(&cluster, 1000)?, "cold", 1000)?;
    let backup = cluster.run(&["backup", &cluster.repository()])?;
    assert_eq!(backup["records"], KEYS, "{backup}");
    await_healing(&cluster, &files)?;

    let files = flip(&cluster, &leader(&cluster, 800)?, "cold", 800)?;
    let exported = cluster.directory().join("export.jsonl");
    cluster.run(&["export", &exported.display().to_string()])?;
    assert_eq!(std::fs::read_to_string(exported)?.lines().count(), KEYS);
    await_healing(&cluster, &files)?;

    assert!(rebuilds(&cluster)? >= 1.0);
    move_to(&cluster, "warm")?;
    check_all(&client.with_consistency(Consistency::Follower), None).await?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_depend_on_a_corrupt_block_get_the_right_answers_and_no_replica_diverges() -> Result<()> {
    let cluster = filled(Spec::default().paused().redis(), "warm").await?;

    let node = leader(&cluster, 400)?;
    let files = flip(&cluster, &node, "warm", 400)?;
    assert!(write_if_exists(&mut plain_client(&cluster, &node)?, 400).await?);
    await_healing(&cluster, &files)?;

    let shard = cluster.shard_of(&key(700))?;
    let files = flip(&cluster, shard.follower()?, "warm", 700)?;
    assert!(write_if_exists(&mut plain_client(&cluster, &shard.leader)?, 700).await?);
    // A follower reads nothing for a write.
    scrub(&cluster, &[])?;
    await_healing(&cluster, &files)?;

    let shard = cluster.shard_of(&key(1000))?;
    let files = flip(&cluster, &shard.leader, "warm", 1000)?;
    assert_eq!(append(&cluster, shard.witness()?, 1000).await?, VALUE_BYTES + 1);
    await_healing(&cluster, &files)?;

    assert!(rebuilds(&cluster)? >= 1.0);
    let client = cluster.client().await?;
    for _ in 0..2 {
        check_all(&client, Some(1000)).await?;
        assert!(client.get("kez/400").await?.is_some() && client.get("kez/700").await?.is_some());
        cluster.move_leader(&key(1000))?;
    }
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_finds_and_repairs_blocks_that_nobody_reads() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    fill_both(&cluster).await?;
    let follower = cluster.shard_of("key/")?.follower()?.to_owned();
    // Recovery flushes the WAL to a level 0 file of the fastest tier.
    cluster.kill(&follower)?;
    let files = flip(&cluster, &follower, "hot", 500)?;
    until("the background scrub has had the replica rebuilt", || {
        ensure!(files.iter().all(|file| is_freed(file)) && rebuilds(&cluster)? >= 1.0, "{files:?}");
        Ok(())
    })?;
    assert!(cluster.metric(&follower, "thermocline_corrupt_files_total")? >= 1.0);

    move_to(&cluster, "cold")?;
    let shard = cluster.shard_of("key/")?;
    let files = flip(&cluster, &shard.leader, "cold", 900)?;
    let (code, report) = scrub(&cluster, &[])?;
    assert_eq!((code, &report["damageRemains"]), (Some(0), &false.into()), "{report}");
    let node = report["nodes"].as_array().into_iter().flatten().find(|node| node["node"] == shard.leader.as_str());
    let node = node.context("the node is not reported")?;
    assert_eq!(node["damagedFiles"][0]["path"].as_str(), files[0].to_str(), "{report}");
    let is_rebuilt = |own: &serde_json::Value| own["shard"] == shard.id && own["state"] == "rebuilt";
    assert!(node["shards"].as_array().is_some_and(|shards| shards.iter().any(is_rebuilt)), "{report}");

    cluster.transfer_leadership("key/", &shard.leader)?;
    assert_eq!(get(&mut plain_client(&cluster, &shard.leader)?, 900).await?, Some(value(900)));
    check_all(&cluster.client().await?, None).await?;
    cluster.finish()
}
