//! Faults that leave every node running: broken links, and slow or nearly full log devices. The planner has its default policy.

mod full_logs;
mod links;
mod slow_syncs;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1;
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::v1::change_shard_request::Change;

use crate::sick_disk::fixture::node_status;

/// One key of each shard. Each starts with itself as its value.
const KEYS: [&str; 2] = ["a", "z"];
/// A bound for hangs of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

fn spec() -> Spec {
    Spec::default().redis()
}

async fn start(spec: Spec) -> Result<Cluster> {
    let cluster = Cluster::start(spec)?;
    cluster.split("m")?;
    for key in KEYS {
        cluster.client().await?.put(key, key).await?;
    }
    Ok(cluster)
}

fn connect(cluster: &Cluster, node: &str) -> Result<redis::Connection> {
    let connection = cluster.connect(node)?;
    connection.set_read_timeout(Some(CALL_TIMEOUT))?;
    Ok(connection)
}

fn redis<T: redis::FromRedisValue>(cluster: &Cluster, node: &str, words: &[&str]) -> Result<T> {
    let reply = redis::cmd(words[0]).arg(&words[1..]).query(&mut connect(cluster, node)?);
    reply.with_context(|| format!("{words:?} on {node}"))
}

/// Waits until each of these nodes has served a read of every shard.
fn until_read(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    for (node, key) in nodes.iter().flat_map(|node| KEYS.map(|key| (node, key))) {
        assert_eq!(until("the node serves reads", || redis::<String>(cluster, node, &["GET", key]))?, key);
    }
    Ok(())
}

/// Waits until each of these nodes has served a write to every shard.
fn until_written(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    for (node, key) in nodes.iter().flat_map(|node| KEYS.map(|key| (node, key))) {
        until("the node serves writes", || redis::<()>(cluster, node, &["SET", key, key]))?;
    }
    Ok(())
}

/// Waits until a condition of the StorageCluster has this status, and this text in its message.
fn until_condition(cluster: &Cluster, kind: &str, status: &str, text: &str) -> Result<()> {
    until(&format!("{kind} is {status} with {text:?}"), || {
        let found = cluster.condition(kind)?;
        ensure!(found["status"] == status && found["message"].to_string().contains(text), "{found}");
        Ok(())
    })
}

/// The data replicas that lead, and their nodes.
async fn leaders(cluster: &Cluster) -> Result<Vec<(&'static str, v1::ShardStatus)>> {
    let mut leaders = Vec::new();
    for node in NODES {
        let shards = node_status(cluster, node).await?.shards.into_iter();
        leaders.extend(shards.filter(|shard| shard.leads && !shard.witness).map(|shard| (node, shard)));
    }
    Ok(leaders)
}

/// Has every leader transfer its leadership, and waits until each shard has a leader of a later term.
async fn change_leaders(cluster: &Cluster) -> Result<()> {
    let before = eventually("every shard has a leader", async || {
        Some(leaders(cluster).await?).filter(|leaders| leaders.len() > KEYS.len()).context("a leader is missing")
    })
    .await?;
    eventually("every shard has elected a leader", async || {
        let (now, mut pending) = (leaders(cluster).await?, Vec::new());
        for (node, old) in &before {
            if now.iter().any(|(_, new)| new.shard == old.shard && new.term > old.term) {
                continue;
            }
            let follower = old.members.iter().find(|member| !member.witness && member.replica != old.replica);
            let change = Change::TransferLeader(v1::TransferLeader { node: follower.context("no follower")?.node });
            let request = v1::ChangeShardRequest { shard: old.shard, epoch: 0, change: Some(change) };
            let mut admin = AdminClient::new(cluster.channel(cluster.admin(node)?)?);
            pending.push((old.shard, admin.change_shard(request).await.map(drop)));
        }
        ensure!(pending.is_empty(), "{pending:?}");
        Ok(())
    })
    .await
}
