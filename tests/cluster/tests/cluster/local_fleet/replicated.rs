//! What a pool's nodes keep together, while nodes come, go and are lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use thermocline_client::{Client, NodeEndpoint};
use thermocline_harness::{ControlPlane, FIRST, META, eventually_within, until};
use thermocline_proto::v1;

use super::migrations::{Frozen, assert_filled, fill, members};
use super::quickstart::*;

/// A node counts as lost after 30 s, and is replaced then.
const PATIENCE: Duration = Duration::from_secs(180);

/// A node that has not answered by then is left out.
const ANSWER: Duration = Duration::from_secs(5);

pub async fn statuses(client: &Client) -> Vec<v1::NodeStatus> {
    statuses_of(client.nodes()).await
}

async fn statuses_of(nodes: &[NodeEndpoint]) -> Vec<v1::NodeStatus> {
    let addresses = nodes.iter().map(|node| node.admin.parse().unwrap()).collect();
    ControlPlane::new(addresses, ANSWER).statuses().await.into_iter().map(|(_, status)| status).collect()
}

/// Waits until the leader of a shard tells of members as they should be, each voting on a node that is there.
async fn until_members(fleet: &Fleet, shard: u64, so: impl Fn(&[v1::MemberStatus]) -> bool) {
    let check = async || {
        // Who is there changes.
        let told = statuses_of(fleet.endpoints()?.nodes()).await;
        let there: BTreeSet<u64> = told.iter().map(|status| status.node_id).collect();
        let led = told.iter().flat_map(|status| &status.shards).find(|found| found.shard == shard && found.leads);
        let sound = |member: &v1::MemberStatus| member.votes && there.contains(&member.node);
        let is_so = led.is_some_and(|led| led.job.is_none() && led.members.iter().all(sound) && so(&led.members));
        is_so.then_some(()).with_context(|| format!("shard {shard}: {led:?}"))
    };
    eventually_within(PATIENCE, "the shard has its members", check).await.unwrap();
}

/// Waits until a shard has two data replicas and a witness.
pub async fn whole(fleet: &Fleet, shard: u64) {
    until_members(fleet, shard, |members| members.len() == 3).await;
}

/// As [`whole`], for both shards of a new cluster.
pub async fn all_whole(fleet: &Fleet) {
    whole(fleet, META).await;
    whole(fleet, FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_begins_on_one_node_and_grows_to_what_its_pool_declares() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    client.put("greeting", "hello").await.unwrap();
    all_whole(&fleet).await;
    assert_eq!(client.get("greeting").await.unwrap().unwrap().value, "hello");
    let cluster = fleet.get(&["tc", "demo"]);
    assert_eq!((&cluster["status"]["begunOn"], &cluster["status"]["nodes"]), (&"main-0".into(), &"3/3".into()));
    assert_eq!(condition(&cluster, "Ready")["status"], "True");
    let described = fleet.ok(&["describe", "tcp", "main"]);
    assert!(described.contains("Moving") && described.contains("witness"), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disks_are_gone_is_replaced_while_writes_go_on_and_nothing_is_lost() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    all_whole(&fleet).await;
    for number in 0..200 {
        client.put(format!("before{number:03}"), "value").await.unwrap();
    }
    let (name, pid) = fleet.pids()[1].clone();
    // Away before it ends, so that it cannot start from it again.
    let disks = fleet.layout().nodes().join(&name);
    std::fs::rename(&disks, fleet.directory().join("gone")).unwrap();
    kill(pid);
    for number in 0..200 {
        client.put(format!("after{number:03}"), "value").await.unwrap();
    }
    all_whole(&fleet).await;
    for number in 0..200 {
        for key in [format!("before{number:03}"), format!("after{number:03}")] {
            assert!(client.get(key.clone()).await.unwrap().is_some(), "{key}");
        }
    }
    // Whether it held data or was the witness is the planner's choice.
    let described = fleet.ok(&["describe", "tcp", "main"]);
    assert!(described.contains("move the "), "{described}");
    let nodes: Vec<String> = fleet.pids().into_iter().map(|(name, _)| name).collect();
    assert!(nodes.len() == 3 && !nodes.contains(&name) && nodes.contains(&"main-3".to_owned()), "{nodes:?}");
    assert!(!disks.exists(), "nothing of that name comes again");
}

/// Writes in the background until it is told to stop; how many were acknowledged.
fn writing(client: &Client) -> (Arc<AtomicBool>, tokio::task::JoinHandle<usize>) {
    let (stop, client) = (Arc::new(AtomicBool::new(false)), client.clone());
    let told = Arc::clone(&stop);
    let written = tokio::spawn(async move {
        let mut number = 0;
        while !told.load(Ordering::SeqCst) {
            client.put(format!("during{number:06}"), "value").await.unwrap();
            number += 1;
        }
        number
    });
    (stop, written)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_drained_and_replaced_another_is_wanted_again_and_the_pool_shrinks_while_writes_go_on() {
    let fleet = Fleet::new().started(3);
    let client = fleet.client().await;
    all_whole(&fleet).await;
    let (stop, written) = writing(&client);
    let names = || fleet.pids().into_iter().map(|(name, _)| name).collect::<Vec<_>>();

    // Of three nodes none can be spared: the one that takes its place is there first.
    fleet.ok(&["drain", "main-0"]);
    assert_eq!(names(), ["main-1", "main-2", "main-3"]);
    assert!(!fleet.layout().node("main-0").exists(), "what it had is elsewhere");
    until("the cluster is ready", || condition(&fleet.get(&["tc", "demo"]), "Ready")["status"] == "True");
    fleet.ok(&["drain", "main-1", "--no-wait"]);
    until("another one is there for it", || names().contains(&"main-4".to_owned()));
    fleet.ok(&["drain", "main-1", "--cancel"]);
    until("the other one has gone again", || names() == ["main-1", "main-2", "main-3"]);

    let pool = |replicas: usize| {
        let text = fleet.ok(&["get", "tcp", "main", "-o", "yaml"]);
        let old = text.lines().find(|line| line.trim_start().starts_with("replicas:")).unwrap().to_owned();
        fleet.apply_manifests(&text.replacen(&old, &format!("  replicas: {replicas}"), 1)).unwrap();
    };
    pool(4);
    // Its process begins a moment before its object is there.
    until("the new node is ready", || {
        let nodes = fleet.get(&["tcn"]);
        let nodes = nodes.as_array()?;
        (nodes.len() == 4 && nodes.iter().all(|node| node["status"]["state"] == "Ready")).then_some(())
    });
    pool(3);
    until("the last node was emptied and is gone", || names() == ["main-1", "main-2", "main-3"]);
    stop.store(true, Ordering::SeqCst);
    let written = written.await.unwrap();
    // It found the nodes by itself, though some that it knew are gone.
    let client = fleet.client().await;
    for number in (0..written).step_by(7) {
        assert!(client.get(format!("during{number:06}")).await.unwrap().is_some(), "{number} of {written}");
    }
    all_whole(&fleet).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_pool_that_is_deleted_gives_all_to_one_with_other_tiers_while_writes_go_on() {
    let fleet = Fleet::new().started(3);
    whole(&fleet, FIRST).await;
    let apply = |example| fleet.ok(&["apply", "-f", examples(example).to_str().unwrap()]);
    apply("pools");
    until("all nodes serve", || fleet.get(&["tc", "demo"])["status"]["nodes"] == "6/6");
    let client = fleet.client().await;
    for number in 0..300 {
        client.put(format!("logs/{number:04}"), "x".repeat(500)).await.unwrap();
    }
    // To a tier that the new pool does not have.
    apply("migrations/archive-logs.yaml");
    until("they are cold", || fleet.get(&["tcm", "archive-logs"])["status"]["phase"] == "Completed");
    fleet.ok(&["move", "--prefix", "other/", "--to", "cold"]);
    let (stop, written) = writing(&client);
    fleet.ok(&["delete", "tcp", "main"]);
    // Nodes without a pool keep nothing from being applied.
    apply("pools");
    for left in (0..3).rev() {
        let folders = || (0..3).filter(|number| fleet.layout().node(&format!("main-{number}")).exists()).count();
        until("another node is gone with its disks", || folders() <= left);
    }
    stop.store(true, Ordering::SeqCst);
    let during = (0..written.await.unwrap()).step_by(7).map(|number| format!("during{number:06}"));
    whole(&fleet, FIRST).await;
    for key in during.chain((0..300).map(|number| format!("logs/{number:04}"))) {
        assert!(client.get(key.clone()).await.unwrap().is_some(), "{key}");
    }
}

/// Waits until the users' shard has so many members, each with its data.
async fn until_copies(fleet: &Fleet, copies: usize) {
    until_members(fleet, FIRST, |all| all.len() == copies && all.iter().all(|member| !member.witness)).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_pool_keeps_its_data_three_times_then_five_times_and_then_serves_without_two_of_its_nodes() {
    let fleet = Fleet::new();
    let kept = |times: usize| format!("replicas: 5\n  replication: {{data: {times}}}");
    let manifests = fleet.manifests("pool.yaml", "replicas: 3", &kept(3));
    fleet.up_from(&manifests).unwrap();
    let client = fleet.client().await;
    fill(&client).await;
    until_copies(&fleet, 3).await;
    fleet.ok(&["apply", "-f", &fleet.edited("pool.yaml", "replicas: 3", &kept(5))]);
    until_copies(&fleet, 5).await;
    let (with, _) = members(&client).await;
    let frozen = [Frozen::node(&fleet, &with[1]), Frozen::node(&fleet, &with[2])];
    client.put("without-two", "value").await.unwrap();
    assert_filled(&client).await;
    drop(frozen);
}
