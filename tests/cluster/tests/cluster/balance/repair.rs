//! Repair while two of five nodes are down.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, Shard, Spec};
use thermocline_proto::v1;

use super::{FIVE_NODES, Keys, conclude, connect, within};
use crate::sick_disk::fixture::{META, node_status};

const RECORDS: u64 = 100;
/// Two shards and the meta group.
const GROUPS: usize = 3;
/// A node counts as lost after 30 s.
const REPAIR_LIMIT: Duration = Duration::from_secs(120);

fn nodes_of(shard: &Shard) -> Result<[&str; 3]> {
    Ok([shard.follower()?, shard.leader.as_str(), shard.witness()?])
}

/// Makes two shards, and returns two nodes that each have the data of one. No group has a replica on both.
fn arrange(cluster: &Cluster) -> Result<[String; 2]> {
    let middle = Keys::Ascending.key(RECORDS / 2);
    cluster.split(&middle)?;
    let right = cluster.shard_of(&middle)?;
    let groups: Vec<Shard> = serde_json::from_value(cluster.run(&["shards"])?["shards"].take())?;
    let meta = nodes_of(groups.iter().find(|group| group.id == META).context("no meta group")?)?;
    let members = nodes_of(&right)?;
    let mut pairs = members[..2].iter().flat_map(|from| FIVE_NODES.map(|to| [*from, to]));
    let pair = pairs.find(|pair| !members.contains(&pair[1]) && pair.iter().any(|node| !meta.contains(node)));
    let [from, to] = pair.context("the meta group would lose its quorum")?;
    cluster.migrate([json!({"kind": "MoveReplica", "shard": right.id, "from": from, "to": to})])?;
    cluster.settled_shards()?;
    Ok([from.to_owned(), to.to_owned()])
}

fn is_repaired(shard: &v1::ShardStatus, down: &[u64]) -> bool {
    let data_replicas = shard.members.iter().filter(|member| !member.witness).count();
    (shard.members.len(), data_replicas) == (3, 2)
        && shard.members.iter().all(|member| member.votes && !down.contains(&member.node))
}

async fn lose_two_nodes(cluster: &Cluster) -> Result<()> {
    let victims = arrange(cluster)?;
    let live: Vec<&str> = FIVE_NODES.into_iter().filter(|node| victims.iter().all(|victim| victim != node)).collect();
    let (mut redis, mut down) = (connect(cluster, live[0]).await?, Vec::new());
    for record in 0..RECORDS {
        Keys::Ascending.write(&mut redis, record).await?;
    }
    for victim in &victims {
        down.push(node_status(cluster, victim).await?.node_id);
        cluster.pause(victim)?;
    }
    let took = within(Instant::now(), REPAIR_LIMIT, async || {
        let mut repaired = BTreeSet::new();
        for node in &live {
            let led = node_status(cluster, node).await?.shards.into_iter().filter(|shard| shard.leads);
            repaired.extend(led.filter(|shard| is_repaired(shard, &down)).map(|shard| shard.shard));
        }
        ensure!(repaired.len() == GROUPS, "without {victims:?}, only the shards {repaired:?} have all replicas");
        Ok(())
    })
    .await?;
    println!("two of five nodes down: all shards repaired after {took:.0?}");
    for record in 0..RECORDS {
        Keys::Ascending.verify(&mut redis, record).await?;
    }
    Ok(())
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_with_a_quorum_are_repaired_while_two_nodes_are_down() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().pool(json!({"replicas": 5})))?;
    let result = lose_two_nodes(&cluster).await;
    conclude(cluster, result)
}
