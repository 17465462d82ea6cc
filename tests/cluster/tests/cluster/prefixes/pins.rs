//! Rules that bound the tiers of a prefix.

use futures::TryStreamExt;
use thermocline_client::ScanOptions;
use thermocline_harness::NODES;
use thermocline_proto::v1::ArchiveRangeRequest;

use super::*;
use crate::archive;
use crate::transfer::{command, fill};

const PINNED: usize = 4 * MIB;
/// Twice the fastest tier.
const FLOOD: usize = 64 * MIB;
const STAGES: usize = 4;
/// Too many to be stored inline.
const ELEMENTS: usize = 520;

fn slow_reads(cluster: &Cluster) -> Result<u64> {
    let reads = |tier: &str| cluster.total(&format!("thermocline_tier_reads_total{{tier=\"{tier}\"}}"));
    Ok((reads("warm")? + reads("cold")?) as u64)
}

/// Reads a prefix in every way, and returns the requests that waited for a slow device, even if they found nothing there.
///
/// Each stage reads keys that no earlier one has read, so neither heat nor the row cache can help.
async fn slow_requests(cluster: &Cluster, client: &Client, prefix: &str, stage: usize) -> Result<Vec<Value>> {
    for node in NODES {
        command("CONFIG SET slowlog-max-len 1000").exec(&mut cluster.connect(node)?)?;
    }
    cluster.run(&["slow", "--threshold", "0s", "--reset"])?;
    let hundred = format!("{prefix}{stage:04}");
    let scanned: Vec<_> = client.scan(ScanOptions::prefix(hundred)).into_stream().try_collect().await?;
    let expected = (stage * 100..(stage + 1) * 100).map(value);
    ensure!(scanned.iter().map(|record| record.value.to_vec()).eq(expected), "a scan got {} records", scanned.len());

    let redis = &mut cluster.connect(NODES[stage % NODES.len()])?;
    assert_eq!(command(&format!("LRANGE {prefix}-list{stage} 0 -1")).query::<Vec<String>>(redis)?.len(), ELEMENTS);
    assert_eq!(command(&format!("HGETALL {prefix}-hash{stage}")).query::<Vec<String>>(redis)?.len(), 2 * ELEMENTS);

    let numbers = (STAGES * 100 + stage..PINNED).step_by(STAGES);
    for number in numbers.clone() {
        assert!(client.get(key(prefix, number) + "-missing").await?.is_none());
    }
    verify(client, prefix, numbers).await?;
    let log = cluster.run(&["slow", "--limit", "1000"])?;
    let requests = log["requests"].as_array().filter(|all| !all.is_empty()).context("the slow log is empty")?;
    Ok(requests.iter().filter(|one| one["tier"] == "warm" || one["tier"] == "cold").cloned().collect())
}

async fn reads_are_fast(cluster: &Cluster, client: &Client, stage: usize) -> Result<()> {
    for name in ["state", "late"] {
        until_rule(cluster, name, "is placed", |rule| rule["placement"] == "Placed")?;
    }
    // The cluster's own records would count too.
    let before = until("no slow tier is being read", || {
        let before = slow_reads(cluster)?;
        std::thread::sleep(std::time::Duration::from_secs(2));
        ensure!(slow_reads(cluster)? == before);
        Ok(before)
    })?;
    for prefix in ["state/", "late/"] {
        let slow = Box::pin(slow_requests(cluster, client, prefix, stage)).await?;
        ensure!(slow.is_empty(), "{} requests waited for a slow device, such as {}", slow.len(), slow[0]);
    }
    let reads = slow_reads(cluster)? - before;
    ensure!(reads == 0, "slow tiers served {reads} reads");
    Ok(())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn an_unread_pinned_prefix_stays_fast_after_a_flood_a_split_a_move_and_a_failover() -> Result<()> {
    let pin = |name: &str| json!({"name": name, "prefix": format!("{name}/"), "slowestTier": "hot"});
    let cluster = Cluster::start(spec().redis().policy(json!({"prefixes": [pin("state")]})))?;
    until_condition(&cluster, "RulesApplied", &[])?;
    let client = cluster.client().await?;
    for prefix in ["state/", "late/", "unpinned/"] {
        write(&client, prefix, 0..PINNED).await?;
        let redis = &mut cluster.connect(NODES[0])?;
        for stage in 0..STAGES {
            fill(redis, &format!("RPUSH {prefix}-list{stage}"), "e#", ELEMENTS)?;
            fill(redis, &format!("HSET {prefix}-hash{stage}"), "f# v", ELEMENTS)?;
        }
    }
    write(&client, "flood/", 0..FLOOD).await?;
    // This rule finds its records in a slow tier.
    set_rules(&cluster, &json!([pin("state"), pin("late")]))?;
    until_rule(&cluster, "late", "is loaded", |rule| rule["placement"] == "Placed" && bytes_in(rule, "hot") > 3 << 20)?;
    write(&client, "flood/", FLOOD..2 * FLOOD).await?;

    let before = slow_reads(&cluster)?;
    let slow = Box::pin(slow_requests(&cluster, &client, "unpinned/", 0)).await?;
    ensure!(!slow.is_empty(), "the slow log names no slow tier for the unpinned prefix");
    ensure!(slow_reads(&cluster)? > before + 32, "the flood has not evicted the unpinned prefix");
    reads_are_fast(&cluster, &client, 0).await.context("after the flood")?;

    // The shard in between has all of `late/` and half of `state/`.
    cluster.split("g")?;
    cluster.split(&key("state/", PINNED / 2))?;
    reads_are_fast(&cluster, &client, 1).await.context("after the split")?;

    cluster.move_shard("g")?;
    cluster.move_leader("g")?;
    reads_are_fast(&cluster, &client, 2).await.context("after the move")?;

    let leader = cluster.shard_of("g")?.leader;
    cluster.pause(&leader)?;
    client.put("g", "needs a new leader").await?;
    cluster.kill(&leader)?;
    until("all nodes serve again", || NODES.iter().try_for_each(|node| cluster.metrics(node).map(drop)))?;
    cluster.settled_shards()?;
    reads_are_fast(&cluster, &client, 3).await.context("after the failover")?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_rule_with_an_unknown_tier_or_too_much_data_is_reported_and_stalls_nothing() -> Result<()> {
    let blocks = json!({"name": "blocks", "prefix": "block/", "fastestTier": "cold"});
    let rules = |tier: &str| json!([{"name": "large", "prefix": "large/", "slowestTier": tier}, blocks]);
    let cluster = Cluster::start(spec().policy(json!({"prefixes": rules("tape")})))?;
    until_condition(&cluster, "InvalidTier", &["large", "tape"])?;
    let client = cluster.client().await?;
    write(&client, "large/", 0..MIB).await?;
    write(&client, "block/", 0..4 * MIB).await?;
    until_rule(&cluster, "blocks", "has sunk", |rule| bytes_in(rule, "cold") > 3 << 20)?;

    set_rules(&cluster, &rules("hot"))?;
    until_condition(&cluster, "RulesApplied", &[])?;
    write(&client, "large/", MIB..FLOOD).await?;
    until_condition(&cluster, "DoesNotFit", &["large"])?;
    write(&client, "other/", 0..FLOOD / 2).await?;
    verify(&client, "large/", (0..FLOOD).step_by(61)).await?;
    assert_eq!(cluster.condition("Ready")?["status"], "True");
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_archive_leaves_pinned_values_and_returns_those_of_a_new_pin() -> Result<()> {
    let rules = |prefix: &str| json!([{"name": "state", "prefix": prefix, "slowestTier": "warm"}]);
    let cluster = Cluster::start(archive::spec().policy(json!({"prefixes": rules("state/a/")})))?;
    until_condition(&cluster, "RulesApplied", &[])?;
    let client = cluster.client().await?;
    write(&client, "state/a/", 0..5).await?;
    write(&client, "state/b/", 0..3).await?;
    archive::all_is_shipped(&cluster).await?;
    let mut stubs = 0;
    for mut node in archive::archivers(&cluster)? {
        stubs += node.archive_range(ArchiveRangeRequest::default()).await?.into_inner().records;
    }
    assert_eq!(stubs, 3);

    cluster.apply("MigrationPolicy", "manual", json!({"mode": "Propose", "prefixes": rules("state/")}))?;
    until("the stubs are recalled", || {
        let recalled = cluster.total("thermocline_archive_values_total{action=\"recalled\"}")?;
        ensure!(recalled >= 3.0, "{recalled} are");
        Ok(())
    })?;
    verify(&client, "state/b/", 0..3).await?;
    cluster.finish()
}
