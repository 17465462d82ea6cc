//! One wrong clock expires nothing.

use std::time::Duration;

use anyhow::{Result, ensure};
use thermocline_client::{Client, Expiry, KeyRange, WatchOptions};
use thermocline_harness::{Cluster, Spec, until};
use thermocline_proto::v1;

use super::{Clocks, HOUR, NODES, YEAR, await_reply, await_state, check_new_expiries, count, fill, redis, restart};
use crate::watch::{catch_up, mirror};

const RECORDS: usize = 110;

async fn fill_mixed(cluster: &Cluster) -> Result<Client> {
    let client = cluster.client().await?;
    fill(&client, "expiring/", 100, HOUR).await?;
    fill(&client, "plain/", 10, Expiry::Never).await?;
    Ok(client)
}

/// Reads all records on every path through one node.
async fn check_nothing_expired(cluster: &Cluster, node: &str) -> Result<()> {
    let backup = cluster.run(&["backup", &cluster.repository()])?;
    ensure!(backup["records"] == RECORDS, "{backup}");
    let client = cluster.client_of(cluster.kv(node)?).await?;
    ensure!(count(&client).await? == RECORDS, "a scan lacks records");
    let snapshot = mirror(&catch_up(&mut client.watch(WatchOptions::prefix("expiring/").snapshot(true))?).await?);
    ensure!(snapshot.len() == 100, "a watch snapshot has {} records", snapshot.len());
    await_reply(cluster, node, "GET expiring/0000", "v")?;

    // A generated client, because the library would choose the replica.
    let mut kv = v1::kv_client::KvClient::new(cluster.channel(cluster.kv(node)?)?);
    let consistency = v1::Consistency::Stale.into();
    let read = Some(v1::ReadOptions { consistency, max_staleness_ms: 60_000 });
    let get = v1::GetRequest { header: None, key: "expiring/0000".into(), read };
    ensure!(kv.get(get).await?.into_inner().record.is_some(), "a stale read lacks the record");
    Ok(())
}

fn await_no_leadership(cluster: &Cluster, node: &str) -> Result<()> {
    until("the outlier leads nothing", || {
        ensure!(cluster.metric(node, r#"thermocline_replicas{role="leader"}"#)? == 0.0);
        Ok(())
    })
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_jumps_expires_nothing_and_steps_aside() -> Result<()> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), 0)?;
    cluster.split("m")?;
    fill_mixed(&cluster).await?;
    for seconds in [YEAR, -YEAR] {
        let outlier = cluster.shard_of("expiring/")?.leader;
        clocks.set(&outlier, seconds)?;
        check_nothing_expired(&cluster, &outlier).await?;
        await_state(&cluster, &outlier, "outlier")?;
        let offset = cluster.metric(&outlier, "thermocline_clock_offset_seconds")?;
        assert!((offset - seconds as f64).abs() < 60.0, "{offset}");
        await_no_leadership(&cluster, &outlier)?;
        check_new_expiries(&cluster, &outlier)?;
        clocks.set(&outlier, 0)?;
        await_state(&cluster, &outlier, "trusted")?;
    }
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn an_outlier_uses_the_time_of_its_peers_from_its_start_and_when_it_has_to_lead() -> Result<()> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), 0)?;
    let client = fill_mixed(&cluster).await?;
    let shard = cluster.shard_of("expiring/")?;
    let (first, second) = (shard.leader.as_str(), shard.follower()?);
    // After a restart of all nodes, none has an earlier time to go by.
    clocks.set(first, YEAR)?;
    restart(&cluster, &NODES)?;
    check_nothing_expired(&cluster, first).await?;
    await_state(&cluster, first, "outlier")?;
    let nodes = cluster.run(&["clocks"])?["nodes"].clone();
    let outliers = nodes.as_array().into_iter().flatten().filter(|node| node["state"] == "outlier");
    assert_eq!(outliers.map(|node| node["node"].clone()).collect::<Vec<_>>(), [first]);

    // Now both data replicas are on outliers, and they disagree with each other.
    NODES.iter().filter(|node| **node != first).try_for_each(|node| await_state(&cluster, node, "trusted"))?;
    clocks.set(second, 2 * YEAR)?;
    await_state(&cluster, second, "outlier")?;
    check_new_expiries(&cluster, second)?;
    check_nothing_expired(&cluster, second).await?;
    client.delete_range(&KeyRange::all()).await?;
    cluster.run(&["restore", &cluster.repository()])?;
    assert_eq!(count(&client).await?, RECORDS);
    NODES.iter().try_for_each(|node| clocks.set(node, 0))?;
    check_new_expiries(&cluster, first)?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_snapshot_of_a_quiet_shard_omits_expired_records() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    let client = cluster.client().await?;
    // Among so many records, the sweeper leaves one for hours.
    fill(&client, "k/", 3000, Expiry::Never).await?;
    client.put_expiring("k/brief", "v", Expiry::After(Duration::from_secs(3))).await?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let snapshot = mirror(&catch_up(&mut client.watch(WatchOptions::prefix("k/").snapshot(true))?).await?);
    assert_eq!(snapshot.len(), 3000);
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_stays_wrong_expires_nothing() -> Result<()> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), 0)?;
    fill_mixed(&cluster).await?;
    let outlier = cluster.shard_of("expiring/")?.leader;
    clocks.set(&outlier, YEAR)?;
    for second in 0..70 {
        await_reply(&cluster, &outlier, "SET plain/0000 v", "OK")?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if second == 30 {
            assert_eq!(cluster.metric(&outlier, r#"thermocline_replicas{role="leader"}"#)?, 0.0);
        }
    }
    check_nothing_expired(&cluster, &outlier).await?;
    await_state(&cluster, &outlier, "outlier")?;
    clocks.set(&outlier, 0)?;
    await_state(&cluster, &outlier, "trusted")?;
    cluster.transfer_leadership("expiring/", &outlier)?;
    check_new_expiries(&cluster, &outlier)?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_that_disagree_from_their_start_serve_and_expire_nothing_early() -> Result<()> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), 0)?;
    let client = fill_mixed(&cluster).await?;
    for (key, seconds) in [("ahead", YEAR), ("behind", -YEAR)] {
        let shard = cluster.shard_of("expiring/")?;
        let (pair, third) = ([shard.leader.as_str(), shard.follower()?], shard.witness()?);
        cluster.pause(third)?;
        clocks.set(pair[0], seconds)?;
        restart(&cluster, &pair)?;
        await_reply(&cluster, pair[0], &format!("SET {key} v EX 3600"), "OK")?;
        for node in pair {
            await_reply(&cluster, node, "GET expiring/0000", "v")?;
            await_state(&cluster, node, "in_doubt")?;
        }
        cluster.resume(third)?;
        await_state(&cluster, pair[0], "outlier")?;
        await_state(&cluster, pair[1], "trusted")?;
        await_no_leadership(&cluster, pair[0])?;
        assert!(redis(&cluster, pair[1], &format!("TTL {key}"))?.parse::<i64>()? > 3000);
        client.delete(key).await?;
        assert_eq!(count(&client).await?, RECORDS);
        clocks.set(pair[0], 0)?;
    }
    cluster.finish()
}
