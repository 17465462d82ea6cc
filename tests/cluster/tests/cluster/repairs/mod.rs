//! Under the default policy, a lasting fault ends in a serving cluster without a person.

mod scene;
mod slow;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use thermocline_harness::{CLUSTER, Spec, eventually, until};

use self::scene::{Scene, check_voters};
use crate::sick_disk::clients::Clients;
use crate::sick_disk::fixture::{Disk, Fault};

/// Breaks a disk of a follower, and returns its node.
fn break_follower(scene: &Scene, disk: Disk, fault: Fault) -> Result<String> {
    let sick = scene.cluster().shard_of("a")?.follower()?.to_owned();
    scene.fixture.set(&sick, disk, fault, true)?;
    scene.until_condition("Degraded", &sick)?;
    Ok(sick)
}

async fn drain(fault: Fault) -> Result<()> {
    let scene = Scene::start(Spec::default(), 3).await?;
    let sick = break_follower(&scene, Disk::Cold, fault)?;
    scene.cluster().run(&["drain", &sick, "--no-wait"])?;
    until("the node is empty", || scene.shards()?.iter().try_for_each(|shard| check_voters(shard, &sick, 1)))?;
    scene.until_replaced(&[&sick])?;
    scene.check_and_finish(Vec::new()).await
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drain_of_a_node_with_a_failed_disk_ends() -> Result<()> {
    drain(Fault::Eio).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drain_of_a_node_with_a_hung_disk_ends() -> Result<()> {
    drain(Fault::Hang).await
}

async fn stay_sick(nodes: usize, disk: Disk, fault: Fault) -> Result<()> {
    let scene = Scene::start(Spec::default(), nodes).await?;
    let mut clients = Clients::connect(scene.cluster()).await?;
    let sick = break_follower(&scene, disk, fault)?;
    scene.until_single_copies(true)?;
    let problems = scene.shards()?[1]["problems"].to_string();
    ensure!(problems.contains(&format!("the replica on {sick}")), "{problems}");

    clients.start();
    let witnesses = usize::from(nodes > 3);
    let is_repaired = || scene.shards()?.iter().try_for_each(|shard| check_voters(shard, &sick, witnesses));
    until("every shard is repaired", is_repaired)?;
    let repaired = Instant::now();
    until("every client is served", || clients.are_served_since(repaired))?;
    let acknowledged = clients.stop().await?;
    scene.until_single_copies(false)?;
    scene.until_condition("Degraded", &sick)?;

    scene.fixture.set(&sick, disk, fault, false)?;
    scene.until_condition("Ready", "")?;
    eventually("the node has wiped its removed replicas", async || {
        let memberships = scene.shards()?.iter().filter(|shard| has_member(shard, &sick)).count();
        let replicas = scene.fixture.status(&sick).await?.shards;
        ensure!(replicas.len() == memberships, "{replicas:?}");
        Ok(())
    })
    .await?;
    scene.check_and_finish(acknowledged).await
}

fn has_member(shard: &Value, node: &str) -> bool {
    shard["members"].as_array().into_iter().flatten().any(|member| member["node"] == node)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_of_a_sick_node_move_to_a_spare() -> Result<()> {
    stay_sick(4, Disk::Cold, Fault::Eio).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_of_a_node_with_a_hung_log_move_to_a_spare() -> Result<()> {
    stay_sick(4, Disk::Log, Fault::Hang).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn witnesses_stand_in_for_a_sick_node_until_it_heals() -> Result<()> {
    stay_sick(3, Disk::Cold, Fault::Eio).await
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_lost_nodes_are_both_replaced() -> Result<()> {
    let scene = Scene::start(Spec::default(), 5).await?;
    // Without the shim, which lets no node start once a directory that it watches is gone.
    scene.cluster().down()?;
    scene.cluster().up()?;
    let (cluster, shard, shards) = (scene.cluster(), scene.cluster().shard_of("a")?, scene.shards()?);
    // Both get replicas, but no shard has one on both.
    let are_apart = |pair: &[&str; 2]| shards.iter().all(|shard| !pair.iter().all(|node| has_member(shard, node)));
    let members = [shard.follower()?, shard.leader.as_str(), shard.witness()?];
    let mut pairs = members.into_iter().flat_map(|from| scene.nodes.iter().map(move |to| [from, to.as_str()]));
    let lost = pairs.find(are_apart).context("any two nodes share a shard")?;
    cluster.migrate([json!({"kind": "MoveReplica", "shard": shard.id, "from": lost[0], "to": lost[1]})])?;
    cluster.settled_shards()?;

    // The controller must not replace the first node before the second one is lost.
    cluster.apply("StorageCluster", CLUSTER, json!({"pause": true}))?;
    until("the controller has paused", || {
        let conditions = cluster.run(&["get", "tc", CLUSTER])?["status"]["conditions"].to_string();
        ensure!(conditions.contains("Paused"), "{conditions}");
        Ok(())
    })?;
    for node in lost {
        cluster.kill(node)?;
        until("its disks are gone", || Ok(std::fs::remove_dir_all(cluster.node_directory(node))?))?;
    }
    cluster.apply("StorageCluster", CLUSTER, json!({"pause": false}))?;
    scene.until_replaced(&lost)?;
    scene.check_and_finish(Vec::new()).await
}
