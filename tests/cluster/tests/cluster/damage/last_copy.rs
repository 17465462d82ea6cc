//! No intact replica can be reached.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_client::{Authenticated, KeyRange};
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1::{self, kv_client::KvClient};
use tonic::Code;

use super::{
    KEYS, VALUE_BYTES, advised_deletes, append, await_healing, check_all, fill, fill_both, flip, get, is_freed, key,
    move_to, plain_client, scrub, value, write_if_exists,
};

/// Waits until a key is reported as lost with its range, and returns the lost keys near it. All others must be right.
async fn lost_around(client: &mut KvClient<Authenticated>, number: usize) -> Result<Vec<usize>> {
    eventually("the error names the lost range", async || {
        let status = get(client, number).await.err().context("the key is readable")?;
        ensure!(status.code() == Code::DataLoss && status.message().contains("key range [key/"), "{status}");
        Ok(())
    })
    .await?;
    let mut lost = Vec::new();
    for near in (number - 50..number + 50).chain([0, KEYS - 1]) {
        match get(client, near).await {
            Ok(found) => assert_eq!(found, Some(value(near))),
            Err(status) if status.code() == Code::DataLoss => lost.push(near),
            Err(status) => return Err(status.into()),
        }
    }
    ensure!(lost.len() < 40, "one block has cost {lost:?}");
    Ok(lost)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_block_of_the_only_replica_costs_only_its_own_keys() -> Result<()> {
    let (cluster, node) = (Cluster::start(Spec::default().single_node().redis())?, "main-0");
    let (client, mut plain) = (cluster.client().await?, plain_client(&cluster, node)?);
    fill(&client).await?;
    move_to(&cluster, "warm")?;

    // Evaluation is the first to read these blocks: for a plain write, and for an operation.
    let files = flip(&cluster, node, "warm", 400)?;
    assert_eq!(write_if_exists(&mut plain, 400).await.unwrap_err().code(), Code::DataLoss);
    assert!(write_if_exists(&mut plain, 100).await?);
    let lost = lost_around(&mut plain, 400).await?;
    eventually("the file is freed", async || {
        ensure!(is_freed(&files[0]));
        Ok(())
    })
    .await?;
    flip(&cluster, node, "warm", 900)?;
    let refusal = append(&cluster, node, 900).await.unwrap_err().to_string();
    assert!(refusal.contains("unreadable data") && !refusal.contains("unknown"), "{refusal}");
    assert_eq!(append(&cluster, node, 200).await?, VALUE_BYTES + 1);
    lost_around(&mut plain, 900).await?;

    move_to(&cluster, "cold")?;
    cluster.kill(node)?;
    assert_eq!(lost_around(&mut plain, 400).await?, lost);
    client.put(key(400), value(400)).await?;
    assert_eq!(get(&mut plain, 400).await?, Some(value(400)));
    assert!(client.get("kez/400").await?.is_none());

    let repository = cluster.repository();
    assert!(cluster.run(&["backup", &repository]).is_err(), "a backup must not lack records in silence");
    assert!(cluster.run(&["shards"])?.to_string().contains("key range [key/"));
    assert_eq!(cluster.metric(node, "thermocline_replicas_damaged")?, 1.0);
    let (code, report) = scrub(&cluster, &["--rebuild-timeout", "0s"])?;
    let shard = &report["nodes"][0]["shards"][1];
    assert_eq!((code, &shard["state"]), (Some(1), &"damaged".into()), "{report}");

    for range in shard["lostRanges"].as_array().context("no ranges")? {
        let bound = |name: &str| range[name].as_str().map(str::to_owned).context("no bound");
        client.delete_range(&KeyRange::new(bound("start")?, bound("end")?)?).await?;
    }
    await_healing(&cluster, &files)?;
    assert_eq!(get(&mut plain, 900).await?, None);
    cluster.run(&["backup", &repository])?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_leader_serves_its_other_keys_until_its_follower_returns() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    fill_both(&cluster).await?;
    move_to(&cluster, "warm")?;
    let shard = cluster.shard_of("key/")?;
    let (mut plain, follower) = (plain_client(&cluster, &shard.leader)?, cluster.pid(shard.follower()?)?);
    cluster.pause(shard.follower()?)?;

    let files = flip(&cluster, &shard.leader, "warm", 400)?;
    lost_around(&mut plain, 400).await?;
    assert_eq!(write_if_exists(&mut plain, 400).await.unwrap_err().code(), Code::DataLoss);
    assert!(write_if_exists(&mut plain, 100).await?);
    let put = v1::PutRequest { key: "kez/put".into(), value: "written".into(), ..Default::default() };
    plain.put(put).await?;

    thermocline_faults::signal(follower, thermocline_faults::Signal::CONT)?;
    await_healing(&cluster, &files)?;
    cluster.transfer_leadership("key/", &shard.leader)?;
    let client = cluster.client().await?;
    check_all(&client, None).await?;
    assert!(client.get("kez/400").await?.is_none() && client.get("kez/put").await?.is_some());
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_last_copy_with_a_bad_block_gets_a_second_copy_of_its_other_keys() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    fill_both(&cluster).await?;
    move_to(&cluster, "warm")?;
    let shard = cluster.shard_of("key/")?;
    cluster.pause(shard.follower()?)?;
    let files = flip(&cluster, &shard.leader, "warm", 400)?;
    let lost = lost_around(&mut plain_client(&cluster, &shard.leader)?, 400).await?;
    for disk in ["root", "tiers"] {
        std::fs::remove_dir_all(cluster.node_directory(shard.follower()?).join(disk))?;
    }
    cluster.kill(shard.follower()?)?;
    cluster.apply("MigrationPolicy", "prompt", json!({"triggers": {"nodeLostAfter": "10s"}}))?;

    until("the shard has all its replicas again", || {
        let report = cluster.run(&["shards"])?;
        let found = report["shards"].as_array().into_iter().flatten().find(|found| found["shard"] == shard.id);
        let found = found.context("the shard is not listed")?;
        let count = |role: &str| {
            found["members"].as_array().into_iter().flatten().filter(|member| member["role"] == role).count()
        };
        let copies: f64 = NODES.iter().flat_map(|node| cluster.metric(node, "thermocline_replicas_damaged")).sum();
        ensure!(copies == 2.0 && found["job"].is_null() && (count("data"), count("witness")) == (2, 1), "{found}");
        Ok(())
    })?;

    // The new copy serves alone, and passes no lost key off as absent.
    cluster.apply("StorageCluster", CLUSTER, json!({"pause": true}))?;
    cluster.pause(&shard.leader)?;
    let mut plain = plain_client(&cluster, shard.witness()?)?;
    assert_eq!(lost_around(&mut plain, 400).await?, lost);
    for number in (0..KEYS).filter(|number| !lost.contains(number)) {
        assert_eq!(get(&mut plain, number).await?, Some(value(number)));
    }
    cluster.resume(&shard.leader)?;

    let delete = until("the scrub advises a delete", || advised_deletes(&cluster)?.pop().context("it does not"))?;
    cluster.run(&Vec::from_iter(delete.split(' ')))?;
    await_healing(&cluster, &files)?;
    cluster.finish()
}
