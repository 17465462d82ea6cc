//! Replicas that only read: a person's, and the planner's for a shard that is hot.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use thermocline_client::{Client, Consistency};
use thermocline_harness::{FIRST, eventually_within};
use thermocline_proto::v1;

use super::migrations::{apply, filled, has_copy, members, until_phase};
use super::quickstart::*;
use super::replicated::statuses;

/// Heat comes and goes within half a minute, and the planner looks at averages of as long.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// The replicas of the users' first shard that do not vote: their nodes, and the reads a second that these answer.
pub async fn readers(client: &Client) -> Vec<(String, f64)> {
    let told = statuses(client).await;
    let led = told.iter().flat_map(|status| &status.shards).find(|shard| shard.shard == FIRST && shard.leads);
    let reading = led.iter().flat_map(|led| &led.members).filter(|member| !member.votes);
    let on = |member: &v1::MemberStatus| {
        let status = told.iter().find(|status| status.node_id == member.node)?;
        let here = status.shards.iter().find(|shard| shard.replica == member.replica)?;
        Some((status.node.clone(), here.reads_per_second))
    };
    reading.filter_map(on).collect()
}

/// `Some` once the reader on a node answers reads.
async fn answers(client: &Client, node: &str) -> Option<()> {
    readers(client).await.iter().any(|(on, reads)| on == node && *reads > 0.0).then_some(())
}

/// A filled pool whose first shard has three idle ones beside it, so that it can carry more than its share of a node's load.
pub async fn with_neighbours(nodes: usize) -> (Fleet, Client) {
    let (fleet, client) = filled(nodes).await;
    for (name, at) in [("split-x", "x"), ("split-y", "y"), ("split-z", "z")] {
        let last =
            statuses(&client).await.iter().flat_map(|status| &status.shards).map(|shard| shard.shard).max().unwrap();
        let shard = if at == "x" { FIRST } else { last };
        apply(&fleet, name, &format!("kind: SplitShard, shard: {shard}, at: {at}"));
        until_phase(&fleet, name, "Completed").await;
    }
    (fleet, client)
}

/// The keys of a filled pool, all in its first shard.
pub fn hot_keys() -> Vec<Bytes> {
    (0..200).map(|number| format!("key{number:03}").into()).collect()
}

/// Enables or disables HotDataReplication. No other trigger moves the shard.
pub fn set_trigger(fleet: &Fleet, enabled: bool) {
    let disabled = if enabled { "" } else { "HotDataReplication" };
    let policy = std::fs::read_to_string(small_shards().join("policy.yaml")).unwrap();
    let policy = policy.replace("minResidency: 5s", "minResidency: 1s")
        + &format!("    movesPerShard: 100\n  triggers:\n    disabled: [NodeOverload, Rebalance, {disabled}]\n");
    fleet.apply_manifests(&policy).unwrap();
}

/// The Migrations with this reason.
pub fn planned_for(fleet: &Fleet, reason: &str) -> Vec<Value> {
    let all = fleet.get(&["tcm"]);
    all.as_array().unwrap().iter().filter(|object| object["spec"]["reason"] == reason).cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_a_person_adds_answers_reads_until_it_is_removed() {
    let (fleet, client) = filled(4).await;
    let (voters, without) = members(&client).await;
    let node = without[0].clone();
    apply(&fleet, "reader", &format!("kind: AddReplica, shard: {FIRST}, to: {node}, role: Reader"));
    let done = until_phase(&fleet, "reader", "Completed").await;
    assert_eq!(condition(&done, "Complete")["message"], "the new replica serves reads");
    let near = fleet.client().await.with_consistency(Consistency::Follower);
    client.put("key000", "after").await.unwrap();
    eventually_within(PATIENCE, "the reader answers", async || {
        for _ in 0..30 {
            assert_eq!(near.get("key000").await.unwrap().unwrap().value, "after");
        }
        answers(&client, &node).await
    })
    .await;
    let shards: Value = serde_json::from_str(&fleet.ok(&["shards", "-o", "json"])).unwrap();
    let shard = shards["shards"].as_array().unwrap().iter().find(|shard| shard["shard"] == FIRST).unwrap();
    let told = shard["members"].as_array().unwrap().iter().find(|member| member["node"] == node.as_str()).unwrap();
    assert_eq!(told["role"], "reader");
    assert!(fleet.ok(&["shards"]).contains("READERS"));

    apply(&fleet, "no-reader", &format!("kind: RemoveReplica, shard: {FIRST}, from: {node}"));
    until_phase(&fleet, "no-reader", "Completed").await;
    assert!(!has_copy(&client, &node).await);
    assert_eq!(members(&client).await.0, voters);
    assert_eq!(near.get("key000").await.unwrap().unwrap().value, "after");
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_grows_hot_gets_a_reader_by_itself_and_loses_it_when_it_has_cooled() {
    let (fleet, client) = with_neighbours(4).await;
    // A replica that another trigger moves does not vote at first either, and would pass for a reader.
    set_trigger(&fleet, true);
    let keys = hot_keys();
    let near = client.with_consistency(Consistency::Stale(Duration::from_secs(5)));
    let node = eventually_within(PATIENCE, "it has a reader", async || {
        // Load is measured on the leader, and stale reads may all go to the follower.
        for _ in 0..20 {
            client.batch_get(&keys).await.unwrap();
            near.batch_get(&keys).await.unwrap();
        }
        readers(&client).await.first().map(|(node, _)| node.clone())
    })
    .await;
    let made = |kind: &str| {
        planned_for(&fleet, "HotDataReplication").iter().filter(|object| object["spec"]["kind"] == kind).count()
    };
    assert_eq!(made("AddReplica"), 1);
    eventually_within(PATIENCE, "it answers", async || {
        near.batch_get(&keys).await.unwrap();
        answers(&client, &node).await
    })
    .await;
    eventually_within(PATIENCE, "it is let go", async || readers(&client).await.is_empty()).await;
    assert_eq!((made("AddReplica"), made("RemoveReplica")), (1, 1), "and not begun anew");
}
