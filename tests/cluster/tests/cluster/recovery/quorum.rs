//! `thermoctl recover` brings a cluster of three back from one node.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use thermocline_client::{Client, Error, KeyRange, WatchOptions};
use thermocline_harness::{CLUSTER, Cluster, NODES, Node, Spec, eventually, until};
use thermocline_proto::CLUSTER_METADATA;
use thermocline_proto::replica::v1::{self as wire, shard_calls_client::ShardCallsClient};
use thermocline_proto::v1::{self, cuts_client::CutsClient, recovery_client::RecoveryClient};

use super::point_in_time::restorable_from;
use crate::watch::catch_up;

const LEFT: Range<u32> = 0..20;
const RIGHT: Range<u32> = 20..40;
const ALL: Range<u32> = 0..40;

fn key(number: u32) -> String {
    format!("key{number:02}")
}

/// Two shards, whose replicas have all records. The client outlives the recovery.
async fn start(spec: Spec) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(spec)?;
    let client = cluster.client().await?;
    write(&client, "old").await?;
    cluster.split(&key(LEFT.end))?;
    cluster.shards_within(0)?;
    Ok((cluster, client))
}

async fn write(client: &Client, value: &'static str) -> Result<()> {
    for number in ALL {
        eventually("a record is written", async || Ok(client.put(key(number), value).await?)).await?;
    }
    Ok(())
}

/// Checks that exactly the records in `kept` exist.
fn check(client: &Client, kept: Range<u32>, value: &str) -> Result<()> {
    for number in ALL {
        let read = || Ok(tokio::runtime::Handle::current().block_on(client.get(key(number)))?);
        let found = tokio::task::block_in_place(|| until("a record is read", read))?.map(|record| record.value);
        ensure!(found.as_deref() == kept.contains(&number).then_some(value.as_bytes()), "{number} is {found:?}");
    }
    Ok(())
}

fn pause_others(cluster: &Cluster, survivor: &str) -> Result<Vec<&'static str>> {
    let others: Vec<_> = NODES.into_iter().filter(|node| *node != survivor).collect();
    others.iter().try_for_each(|node| cluster.pause(node))?;
    Ok(others)
}

fn destroy_others(cluster: &Cluster, survivor: &str, directories: &[&str]) -> Result<Vec<&'static str>> {
    let others = pause_others(cluster, survivor)?;
    for node in &others {
        let pid = cluster.pid(node)?;
        for directory in directories {
            fs::remove_dir_all(cluster.node_directory(node).join(directory))?;
        }
        thermocline_faults::signal(pid, thermocline_faults::Signal::KILL)?;
    }
    Ok(others)
}

/// A paused node costs the whole timeout.
fn recover(cluster: &Cluster, lost: &[&str]) -> Result<Value> {
    let report = cluster.run(&["recover", "--timeout", "20s", "--yes", "--lost", &lost.join(",")])?;
    ensure!(report["recovered"] == true, "{report}");
    Ok(report)
}

fn wait_for_replacement(cluster: &Cluster, lost: &[&str]) -> Result<()> {
    cluster.settled_shards()?;
    until("the lost nodes are forgotten", || lost.iter().all(|node| cluster.run(&["get", "tcn", node]).is_err()));
    Ok(())
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_one_survivor_are_served_and_replicated_again() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused()).await?;
    ensure!(cluster.run(&["recover", "--yes"])?["recovered"] == false, "a healthy cluster was changed");
    let survivor = cluster.shard_of(&key(0))?.follower()?.to_owned();
    // The others restart on empty disks, and the survivor restarts after them.
    cluster.pause(&survivor)?;
    let lost = destroy_others(&cluster, &survivor, &["root", "tiers"])?;
    until("the emptied nodes run", || {
        lost.iter().try_for_each(|node| thermocline_harness::scrape(cluster.http(node)?).map(drop))
    })?;
    cluster.kill(&survivor)?;

    until("the plan names the lost nodes", || {
        let plan = cluster.run(&["recover"])?;
        ensure!(plan["lost"] == json!(lost) && plan["recovered"] == false, "{plan}");
        Ok(())
    })?;
    ensure!(recover(&cluster, &lost[..1]).is_err(), "a node that was not named was given up");
    recover(&cluster, &lost)?;
    check(&client, ALL, "old")?;
    cluster.kill(&survivor)?;
    cluster.on_both_replicas(|| check(&client, ALL, "old"))?;
    ensure!(cluster.run(&["recover", "--yes", "--lost", &lost.join(",")])?["recovered"] == false, "it ran twice");
    ensure!(client.put(key(0), "new").await? > 1 << 44, "a lost version can be given out again");
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn shards_with_only_a_witness_are_recreated_under_tls() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused().secured()).await?;
    let survivor = witness_of_meta(&cluster, &key(0), &key(20))?;
    let lost = destroy_others(&cluster, &survivor, &["root/raft-log"])?;

    let report = recover(&cluster, &lost)?;
    let risks = Vec::from_iter(report["shards"].as_array().into_iter().flatten().map(|shard| &shard["atRisk"]));
    ensure!(json!(risks) == json!(["later writes", "all records", "no user data"]), "{report}");
    check(&client, LEFT, "old")?;
    write(&client, "new").await?;
    wait_for_replacement(&cluster, &lost)?;
    ensure!(lost.iter().all(|node| cluster.node_directory(node).join("tiers").exists()), "a last copy was deleted");
    until("a new node has the features", || {
        ensure!(cluster.metric("main-3", "thermocline_feature_enabled{feature=\"operations\"}")? > 0.0);
        Ok(())
    })?;
    cluster.split(&key(10))?;
    cluster.merge(&key(20))?;
    check(&client, ALL, "new")?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_printed_commands_confirm_the_plan_and_restore_only_the_recreated_range() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused().redis()).await?;
    let survivor = witness_of_meta(&cluster, &key(0), &key(20))?;
    let url = cluster.repository();
    let schedule = json!({"schedule": "0 0 29 2 *", "continuous": true, "destination": {"url": url}});
    cluster.apply("BackupSchedule", "always", schedule)?;
    restorable_from(&cluster, Timestamp::now())?;
    // Only the change log has these writes. The other databases are stored in the last shard.
    write(&client, "logged").await?;
    let database = redis::Client::open(format!("redis://{}/1", cluster.redis(&survivor)?))?;
    redis::cmd("SET").arg("job").arg("logged").exec(&mut database.get_connection()?)?;
    restorable_from(&cluster, Timestamp::now() + Duration::from_secs(1))?;
    let outdated = cluster.run(&["recover"])?["plan"].as_str().context("the plan has no digest")?.to_owned();
    destroy_others(&cluster, &survivor, &["root", "tiers"])?;

    let plan = until("a plan is printed", || cluster.run(&["recover"]))?;
    let refused = cluster.thermoctl(&["recover", "--yes", "--plan", &outdated]).output()?;
    ensure!(refused.status.code() == Some(1) && format!("{refused:?}").contains("the plan has changed"), "{refused:?}");
    let report = cluster.run(&["recover", "--yes", "--plan", plan["plan"].as_str().unwrap_or_default()])?;
    check(&client, LEFT, "logged")?;
    client.put(key(0), "newer").await?;
    // The newest backup then lacks the range.
    restorable_from(&cluster, Timestamp::now())?;

    let shards = report["shards"].as_array().into_iter().flatten();
    let commands: Vec<&str> = shards.filter_map(|shard| shard["restore"].as_str()).collect();
    ensure!(commands.len() == 1, "{report}");
    cluster.run(&Vec::from_iter(commands[0].split(' ').skip(1)))?;
    for number in ALL {
        let found = client.get(key(number)).await?.with_context(|| format!("{number} is missing"))?;
        assert_eq!(found.value, if number == 0 { "newer" } else { "logged" }, "{number}");
    }
    assert_eq!(redis::cmd("GET").arg("job").query::<String>(&mut database.get_connection()?)?, "logged");
    cluster.finish()
}

/// Returns the node of the meta shard's witness, after giving it the data of the key `with`, and not that of `without`.
fn witness_of_meta(cluster: &Cluster, with: &str, without: &str) -> Result<String> {
    let shards: Vec<thermocline_harness::Shard> = serde_json::from_value(cluster.run(&["shards"])?["shards"].take())?;
    let node = shards.iter().find(|shard| shard.id == 0).context("no meta shard")?.witness()?;
    if cluster.shard_of(with)?.witness()? == node {
        cluster.move_shard(with)?;
    }
    if cluster.shard_of(without)?.leader == node {
        cluster.move_leader(without)?;
    }
    if cluster.shard_of(without)?.witness()? != node {
        cluster.move_shard(without)?;
    }
    cluster.shards_within(0)?;
    Ok(node.to_owned())
}

/// Stages a write to the right shard, as part of a transaction whose anchor is in the left one.
async fn lock(cluster: &Cluster, cluster_id: &str) -> Result<()> {
    let change = wire::Change { key: key(30).into(), value: Some("staged".into()), ..Default::default() };
    let prepare = wire::Prepare {
        transaction: Some(wire::TransactionId { anchor: key(0).into(), version: 1 }),
        update: Some(wire::Update { conditions: Vec::new(), changes: vec![change] }),
        timeout_ms: 10_000,
        ..Default::default()
    };
    let operation = wire::Operation { kind: Some(wire::operation::Kind::Prepare(prepare)), ..Default::default() };
    let call = wire::ShardCall { kind: Some(wire::shard_call::Kind::Operation(operation)), ..Default::default() };
    let mut request = tonic::Request::new(futures::stream::iter([call]));
    request.metadata_mut().insert(CLUSTER_METADATA, cluster_id.parse()?);
    let peer = (cluster.kv(&cluster.shard_of(&key(30))?.leader)?.ip(), cluster.site.ports[3]);
    let mut answers = ShardCallsClient::new(cluster.channel(peer.into())?).exchange(request).await?.into_inner();
    let answer = answers.message().await?.unwrap_or_default();
    let outcome = answer.outcome.clone().unwrap_or_default().kind;
    ensure!(matches!(outcome, Some(wire::outcome::Kind::Prepared(_))), "{answer:?}");
    cluster.shards_within(0).map(drop)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_recovery_continues_frees_locks_and_leaves_a_gap_in_the_feed() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused()).await?;
    let survivor = witness_of_meta(&cluster, &key(20), &key(0))?;
    let channel = cluster.channel(cluster.admin(&survivor)?)?;
    let (mut recovery, mut cuts) = (RecoveryClient::new(channel.clone()), CutsClient::new(channel));
    let before = recovery.describe_survivor(v1::DescribeSurvivorRequest {}).await?.into_inner();
    let header = Some(v1::BackupHeader { cluster_id: before.cluster_id.clone(), forwarded: false });
    let cut = eventually("a cut", async || Ok(cuts.take_cut(v1::TakeCutRequest { header: header.clone() }).await?));
    let after = cut.await?.into_inner().positions;
    let mut watches = Vec::new();
    for keys in [LEFT, RIGHT] {
        let options = || anyhow::Ok(WatchOptions::range(&KeyRange::new(key(keys.start), key(keys.end))?));
        watches.push(options()?.resume(client.watch(options()?)?.next_batch().await?.resume_token));
    }
    lock(&cluster, &before.cluster_id).await?;
    let lost = destroy_others(&cluster, &survivor, &[""])?;

    // The first steps of a run that then ends.
    let nodes = before.peers.iter().map(|peer| peer.node).collect();
    let fence = v1::RecoveryFence { nodes, id_floor: 1 << 20, version_floor: 1 << 44, ..Default::default() };
    recovery.fence_nodes(fence).await?;
    let replica = before.replicas.iter().find(|replica| replica.has_data).context("no data replica")?.replica;
    recovery.force_quorum(v1::ForceQuorumRequest { replica, ..Default::default() }).await?;
    until("the recovery continues", || recover(&cluster, &lost))?;

    check(&client, RIGHT, "old")?;
    write(&client, "new").await?;
    let request = v1::ReadChangesRequest { header, after, through: None };
    eventually("both shards report a gap", async || {
        let read = cuts.read_changes(request.clone()).await?.into_inner();
        ensure!(read.changes.is_empty() && read.gaps.len() == 2, "{read:?}");
        Ok(())
    })
    .await?;
    for options in watches {
        let error = catch_up(&mut client.watch(options)?).await.err().context("a watch has passed the recovery")?;
        ensure!(matches!(error.downcast_ref(), Some(Error::ResyncRequired(_))), "{error}");
    }
    wait_for_replacement(&cluster, &lost)?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn lost_nodes_that_return_with_a_quorum_of_their_own_are_fenced() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused()).await?;
    // Otherwise the supervisor would stop them.
    cluster.apply("StorageCluster", CLUSTER, json!({"pause": true}))?;
    let lost = pause_others(&cluster, cluster.shard_of(&key(0))?.follower()?)?;
    let directory = cluster.node_directory(lost[0]);
    let unfenced = fs::read(directory.join("root/cluster.json"))?;
    recover(&cluster, &lost)?;
    write(&client, "new").await?;

    lost.iter().try_for_each(|node| cluster.resume(node))?;
    until("the lost nodes have stopped", || lost.iter().all(|node| cluster.pid(node).is_err()));
    // A node that was down all the time learns of its fence before it listens.
    until("a returning node refuses to start", || {
        fs::write(directory.join("root/cluster.json"), &unfenced)?;
        let (_, log) = Node::refusal(&cluster.programs, &directory, &[])?;
        ensure!(log.contains("the node is fenced") && !log.contains("ready"), "{log}");
        Ok(())
    })?;

    cluster.apply("StorageCluster", CLUSTER, json!({"pause": false}))?;
    until("the lost volumes are deleted", || lost.iter().all(|node| !cluster.node_directory(node).exists()));
    let shards: Vec<thermocline_harness::Shard> = serde_json::from_value(cluster.run(&["shards"])?["shards"].take())?;
    ensure!(shards.iter().all(|shard| shard.witness().is_ok()), "deleted before re-replication: {shards:?}");
    check(&client, ALL, "new")?;
    cluster.finish()
}

/// The first line of a Redis reply. Empty if the connection ends first.
fn reply(connection: &TcpStream) -> Result<String> {
    connection.set_read_timeout(Some(Duration::from_secs(60)))?;
    Ok(BufReader::new(connection).lines().next().and_then(Result::ok).unwrap_or_default())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn frozen_nodes_that_wake_after_a_recovery_serve_no_request() -> Result<()> {
    let (cluster, client) = start(Spec::default().paused().redis()).await?;
    // Otherwise the supervisor would stop them.
    cluster.apply("StorageCluster", CLUSTER, json!({"pause": true}))?;
    // Without a recovery, a pause only delays requests.
    let mut connection = TcpStream::connect(cluster.redis(NODES[0])?)?;
    NODES.iter().try_for_each(|node| cluster.pause(node))?;
    connection.write_all(b"GET key00\r\n")?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    NODES.iter().try_for_each(|node| cluster.resume(node))?;
    assert_eq!(reply(&connection)?, "$3");

    let shard = cluster.shard_of(&key(0))?;
    let (frozen, mut connections) = ([shard.witness()?, &shard.leader], Vec::new());
    for node in frozen.repeat(8) {
        let mut connection = TcpStream::connect(cluster.redis(node)?)?;
        connection.write_all(b"SET key00 old\r\n")?;
        assert_eq!(reply(&connection)?, "+OK");
        connections.push(connection);
    }
    let pids = [cluster.pid(frozen[0])?, cluster.pid(frozen[1])?];
    recover(&cluster, &pause_others(&cluster, shard.follower()?)?)?;
    write(&client, "new").await?;

    let commands = ["SET key00 lost\r\n", "GET key01\r\n", "MGET key02 key30\r\n"];
    for (connection, command) in connections.iter_mut().zip(commands.iter().cycle()) {
        connection.write_all(command.as_bytes())?;
    }
    pids.into_iter().try_for_each(|pid| thermocline_faults::signal(pid, thermocline_faults::Signal::CONT))?;
    let replies = connections.iter().map(reply).collect::<Result<Vec<_>>>()?;
    ensure!(replies.iter().all(|line| line.is_empty() || line.starts_with('-')), "a fenced node served: {replies:?}");
    check(&client, ALL, "new")?;
    cluster.finish()
}
