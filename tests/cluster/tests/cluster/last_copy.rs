//! A shard whose follower has missed more than the kept log has one current copy: the leader's.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec, eventually, until};

/// 30 MiB in all, which is about twice the kept log. They are so few that a lag in entries looks harmless.
const RECORDS: u64 = 60;
const VALUE_BYTES: usize = 512 << 10;

const LEADERLESS: &str = "thermocline_replicas_leaderless";
const SINGLE_COPY: &str = "thermocline_shards_single_copy";
const WITNESSES: &str = r#"thermocline_replicas{role="witness"}"#;

/// A cluster of three with the default replication, and the nodes of its users' shard.
struct Scene {
    cluster: Cluster,
    shard: u64,
    leader: String,
    follower: String,
    witness: String,
}

impl Scene {
    fn start(spec: Spec) -> Result<Self> {
        let cluster = Cluster::start(spec.object("StorageTier", "hot", json!({"size": "32Mi"})))?;
        // A leader keeps a longer log for two minutes after it has sent a snapshot.
        cluster.down()?;
        cluster.up()?;
        let shard = cluster.shard_of("key")?;
        let (follower, witness) = (shard.follower()?.to_owned(), shard.witness()?.to_owned());
        Ok(Self { cluster, shard: shard.id, leader: shard.leader, follower, witness })
    }

    /// While it is paused, the controller restarts no node and starts no repair.
    fn pause_controller(&self, pause: bool) -> Result<()> {
        self.cluster.apply("StorageCluster", CLUSTER, json!({"pause": pause}))?;
        until("the controller has seen the change", || {
            let progressing = self.cluster.condition("Progressing")?;
            ensure!((progressing["reason"] == "Paused") == pause, "{progressing}");
            Ok(())
        })
    }

    fn nodes(&self) -> Result<Vec<String>> {
        let nodes = self.cluster.run(&["get", "tcn"])?;
        let names = nodes.as_array().into_iter().flatten().filter_map(|node| node["metadata"]["name"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    async fn write(&self) -> Result<()> {
        let client = self.cluster.client().await?;
        for number in 0..RECORDS {
            client.put(format!("key{number}"), value(number)).await?;
        }
        Ok(())
    }

    async fn assert_all_records(&self) -> Result<()> {
        let client = eventually("a client connects", async || self.cluster.client().await).await?;
        for number in 0..RECORDS {
            let record = client.get(format!("key{number}")).await?.with_context(|| format!("key{number} is lost"))?;
            ensure!(record.value == value(number), "key{number} has another value");
        }
        Ok(())
    }

    /// Kills the leader and moves its directory. Returns where that is now.
    fn take_the_leaders_disks_away(&self) -> Result<PathBuf> {
        let away = self.cluster.directory().join("away");
        self.cluster.kill(&self.leader)?;
        std::fs::rename(self.cluster.node_directory(&self.leader), &away)?;
        Ok(away)
    }

    fn until_metric(&self, node: &str, series: &str, holds: impl Fn(f64) -> bool) -> Result<()> {
        until(series, || {
            let value = self.cluster.metric(node, series)?;
            ensure!(holds(value), "it is {value} on {node}");
            Ok(())
        })
    }

    fn until_ready(&self) -> Result<()> {
        until("the cluster is Ready and Available", || {
            let conditions = [self.cluster.condition("Ready")?, self.cluster.condition("Available")?];
            ensure!(conditions.iter().all(|condition| condition["status"] == "True"), "{conditions:?}");
            Ok(())
        })
    }

    /// Waits until the status names the shard and the leader's node, and checks that this lasts and that no node is replaced.
    fn assert_the_leader_is_awaited(&self) -> Result<()> {
        let needs = format!("shard {} needs {}, which may hold its only current copy", self.shard, self.leader);
        let is_awaited = || {
            assert_eq!(self.nodes()?, NODES, "a node was replaced");
            let available = self.cluster.condition("Available")?;
            let names_both = available["message"].as_str().is_some_and(|message| message.contains(&needs));
            ensure!(available["status"] == "False" && names_both, "{available}");
            Ok(())
        };
        until("the status names the shard and the node", is_awaited)?;
        let since = Instant::now();
        while since.elapsed() < Duration::from_secs(3) {
            std::thread::sleep(Duration::from_millis(500));
            until("the status still names them", is_awaited)?;
        }
        Ok(())
    }

    /// Leaves only the witness and an outdated data replica running. Returns where the leader's directory is.
    async fn lose_the_only_current_copy(&self) -> Result<PathBuf> {
        self.pause_controller(true)?;
        self.cluster.kill(&self.follower)?;
        self.write().await?;
        until("the log is purged past the follower", || {
            let log = std::fs::read_to_string(self.cluster.node_directory(&self.leader).join("node.log"))?;
            ensure!(log.contains("they will need a snapshot"));
            Ok(())
        })?;
        // The purge is an entry of the log. This write follows it, and each replica purges within a fraction of a second.
        self.cluster.run(&["put", "last", "write"])?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let away = self.take_the_leaders_disks_away()?;
        self.pause_controller(false)?;
        until("the witness leads", || {
            assert_eq!(self.nodes()?, NODES, "a node was replaced");
            let shards = self.cluster.thermoctl(&["shards"]).output()?.stdout;
            let shards: Value = serde_json::from_slice(&shards)?;
            let mut all = shards["shards"].as_array().into_iter().flatten();
            ensure!(all.any(|shard| shard["shard"] == self.shard && shard["leader"] == self.witness), "{shards}");
            Ok(())
        })?;
        Ok(away)
    }
}

/// A value that does not compress.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0_u8; VALUE_BYTES];
    ChaCha8Rng::seed_from_u64(number).fill(&mut value[..]);
    value
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_node_with_the_only_current_copy_is_awaited_and_its_shard_serves_when_the_disks_return() -> Result<()> {
    let scene = Scene::start(Spec::default().paused())?;
    let away = scene.lose_the_only_current_copy().await?;
    scene.assert_the_leader_is_awaited()?;
    for node in [&scene.follower, &scene.witness] {
        scene.until_metric(node, LEADERLESS, |replicas| replicas >= 1.0)?;
    }

    std::fs::rename(away, scene.cluster.node_directory(&scene.leader))?;
    scene.until_ready()?;
    scene.assert_all_records().await?;
    assert_eq!(scene.nodes()?, NODES);
    scene.cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_witness_is_promoted_while_the_follower_is_down_and_demoted_when_it_returns() -> Result<()> {
    // So only the purge of the log can start the repair.
    let scene = Scene::start(Spec::default().paused().policy(json!({"triggers": {"nodeLostAfter": "1h"}})))?;
    let witnesses = scene.cluster.metric(&scene.witness, WITNESSES)?;
    scene.pause_controller(true)?;
    scene.cluster.pause(&scene.follower)?;
    scene.write().await?;
    scene.until_metric(&scene.leader, SINGLE_COPY, |shards| shards >= 1.0)?;

    scene.pause_controller(false)?;
    scene.until_metric(&scene.witness, WITNESSES, |now| now < witnesses)?;

    scene.cluster.resume(&scene.follower)?;
    until("the declared layout is back", || {
        ensure!(scene.cluster.shard_of("key")?.witness()? == scene.witness);
        Ok(())
    })?;
    scene.until_ready()?;
    scene.until_metric(&scene.leader, SINGLE_COPY, |shards| shards == 0.0)?;
    scene.cluster.transfer_leadership("key", &scene.follower)?;
    scene.assert_all_records().await?;
    scene.cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_witness_keeps_the_data_when_the_leader_loses_its_disks() -> Result<()> {
    let scene = Scene::start(Spec::default().paused())?;
    let witnesses = scene.cluster.metric(&scene.witness, WITNESSES)?;
    scene.cluster.pause(&scene.follower)?;
    scene.write().await?;
    scene.until_metric(&scene.witness, WITNESSES, |now| now < witnesses)?;
    // The meta shard may be promoted too, and later.
    scene.until_metric(&scene.leader, SINGLE_COPY, |shards| shards == 0.0)?;

    scene.pause_controller(true)?;
    scene.take_the_leaders_disks_away()?;
    scene.cluster.resume(&scene.follower)?;
    scene.pause_controller(false)?;
    until("the leader's node is replaced", || {
        let nodes = scene.nodes()?;
        ensure!(nodes.len() == 3 && !nodes.contains(&scene.leader), "{nodes:?}");
        Ok(())
    })?;
    scene.until_ready()?;
    scene.cluster.settled_shards()?;
    scene.assert_all_records().await?;
    scene.cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn neither_a_drain_nor_time_removes_the_node_with_the_only_current_copy() -> Result<()> {
    let scene = Scene::start(Spec::default().paused())?;
    let away = scene.lose_the_only_current_copy().await?;
    let offline = json!({"cluster": CLUSTER, "pool": "main", "offline": true});
    scene.cluster.apply("StorageNode", &scene.leader, offline)?;
    until("the status explains why the node stays", || {
        let degraded = scene.cluster.condition("Degraded")?;
        let why = format!("shard {} has no confirmed current copy on another node", scene.shard);
        ensure!(degraded["message"].as_str().is_some_and(|message| message.contains(&why)), "{degraded}");
        Ok(())
    })?;
    tokio::time::sleep(Duration::from_secs(10)).await;
    ensure!(scene.nodes()?.contains(&scene.leader) && scene.cluster.condition("Available")?["status"] == "False");

    std::fs::rename(away, scene.cluster.node_directory(&scene.leader))?;
    until("the drain has ended", || {
        ensure!(!scene.nodes()?.contains(&scene.leader));
        Ok(())
    })?;
    scene.until_ready()?;
    scene.assert_all_records().await?;
    scene.cluster.finish()
}
