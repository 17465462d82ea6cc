//! A node whose own files are lost, damaged or reverted is replaced without a person, on a pool of three.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use thermocline_client::Client;
use thermocline_harness::{Cluster, Spec, until};
use tokio::runtime::Runtime;

const KEYS: u64 = 40;

/// A cluster with two shards, and the records that it must have.
struct Scene {
    cluster: Cluster,
    /// One for all writes: the first write of a new client has an unknown outcome if it meets a stopped node.
    client: Client,
    runtime: Runtime,
    /// Each write replaces all values, so that an outdated replica shows.
    generation: u64,
    value_bytes: usize,
}

impl Scene {
    fn start(node_lost_after: &str) -> Result<Self> {
        let cluster =
            Cluster::start(Spec::default().paused().policy(json!({"triggers": {"nodeLostAfter": node_lost_after}})))?;
        let runtime = Runtime::new()?;
        let client = runtime.block_on(cluster.client())?;
        let mut scene = Self { cluster, client, runtime, generation: 0, value_bytes: 0 };
        scene.write(100)?;
        scene.cluster.split(&key(KEYS / 2))?;
        scene.write(100)?;
        Ok(scene)
    }

    fn value(&self, number: u64) -> Vec<u8> {
        let mut value = vec![0; self.value_bytes];
        ChaCha8Rng::seed_from_u64(self.generation * KEYS + number).fill(&mut value[..]);
        value
    }

    fn write(&mut self, value_bytes: usize) -> Result<()> {
        (self.generation, self.value_bytes) = (self.generation + 1, value_bytes);
        self.runtime.block_on(async {
            for number in 0..KEYS {
                self.client.put(key(number), self.value(number)).await?;
            }
            Ok(())
        })
    }

    fn check_values(&self) -> Result<()> {
        self.runtime.block_on(async {
            for number in 0..KEYS {
                let found = self.client.get(key(number)).await?.with_context(|| format!("{} is gone", key(number)))?;
                ensure!(found.value == self.value(number), "{} has a wrong value", key(number));
            }
            Ok(())
        })
    }

    fn leader(&self) -> Result<String> {
        Ok(self.cluster.shard_of(&key(0))?.leader)
    }

    /// Changes the directory of a node at a crash. The supervisor starts the node again.
    fn crash(&self, node: &str, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        self.cluster.pause(node)?;
        change(&self.cluster.node_directory(node))?;
        self.cluster.kill(node)
    }

    /// Restarts a node, which moves the WALs of its databases into SST files.
    fn restart(&self, node: &str) -> Result<()> {
        let ready = self.cluster.node_directory(node).join("ready.json");
        self.crash(node, |_| Ok(fs::remove_file(&ready)?))?;
        self.cluster.kv(node).map(drop)
    }

    fn wait_for_supervisor(&self, words: &str) -> Result<()> {
        until(&format!("the supervisor has logged {words:?}"), || {
            ensure!(fs::read_to_string(self.cluster.site.state().join("supervisor.log"))?.contains(words));
            Ok(())
        })
    }

    /// Checks the values during the repair, and on both data replicas after it.
    fn expect_replacement(&mut self, node: &str) -> Result<()> {
        self.check_values()?;
        until("the node is replaced and its directory removed", || {
            ensure!(!self.cluster.node_directory(node).exists(), "{node} is still there");
            Ok(())
        })?;
        for shard in self.cluster.settled_shards()? {
            ensure!(![shard.leader.as_str(), shard.follower()?, shard.witness()?].contains(&node), "{shard:?}");
        }
        self.client = self.runtime.block_on(self.cluster.client())?;
        self.cluster.on_both_replicas(|| self.check_values())?;
        self.write(100)
    }

    fn damage_leader(&mut self, damage: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let leader = self.leader()?;
        self.crash(&leader, |directory| damage(&directory.join("root")))?;
        self.expect_replacement(&leader)
    }
}

fn key(number: u64) -> String {
    format!("key{number:02}")
}

/// The largest file whose name contains `part`.
fn largest(directory: &Path, part: &str) -> Result<PathBuf> {
    let files = fs::read_dir(directory)?.flatten().filter(|file| file.file_name().to_string_lossy().contains(part));
    let largest = files.max_by_key(|file| file.metadata().map_or(0, |metadata| metadata.len()));
    Ok(largest.with_context(|| format!("{} has no {part}", directory.display()))?.path())
}

/// Flips one byte in every `step`, within a part of the file that is given in percent.
fn flip(file: &Path, percent: Range<usize>, step: usize) -> Result<()> {
    let mut bytes = fs::read(file)?;
    let [start, end] = [percent.start, percent.end].map(|percent| bytes.len() * percent / 100);
    bytes[start..end].iter_mut().step_by(step).for_each(|byte| *byte ^= 0x10);
    Ok(fs::write(file, bytes)?)
}

fn flip_one(file: &Path) -> Result<()> {
    flip(file, 10..100, usize::MAX)
}

fn truncate(file: &Path) -> Result<()> {
    let file = fs::File::options().write(true).open(file)?;
    Ok(file.set_len(file.metadata()?.len() / 2)?)
}

/// Moves the contents of a node's fast disk to another directory with the same layout, and leaves the disk empty.
fn move_fast_disk(from: &Path, to: &Path) -> Result<()> {
    for part in ["root", "tiers/hot"] {
        fs::create_dir_all(to.join(part))?;
        fs::remove_dir_all(to.join(part))?;
        fs::rename(from.join(part), to.join(part))?;
    }
    Ok(())
}

#[suite::slow]
#[test]
fn a_leader_with_a_flipped_byte_in_its_raft_log_is_replaced() -> Result<()> {
    let mut scene = Scene::start("1h")?;
    scene.damage_leader(|root| flip_one(&largest(&root.join("raft-log/db"), ".seg")?))?;
    scene.cluster.finish()
}

#[suite::slow]
#[test]
fn a_fast_disk_that_is_mounted_late_is_waited_for_and_one_that_stays_empty_is_replaced() -> Result<()> {
    let mut scene = Scene::start("1h")?;
    let (node, aside) = (scene.leader()?, scene.cluster.directory().join("unmounted"));
    let directory = scene.cluster.node_directory(&node);
    scene.crash(&node, |directory| move_fast_disk(directory, &aside))?;
    scene.wait_for_supervisor("empty or not mounted")?;
    scene.write(100)?;
    // A start that is under way may create the directories again.
    scene.cluster.apply("StorageCluster", thermocline_harness::CLUSTER, json!({"pause": true}))?;
    until("the disk is back", || {
        let paused = scene.cluster.run(&["get", "storagecluster", thermocline_harness::CLUSTER])?;
        ensure!(paused["status"]["observedGeneration"] == paused["metadata"]["generation"], "{paused:#}");
        ensure!(scene.cluster.pid(&node).is_err(), "{node} is starting");
        move_fast_disk(&aside, &directory)
    })?;
    scene.cluster.apply("StorageCluster", thermocline_harness::CLUSTER, json!({"pause": false}))?;
    let shard = scene.cluster.shard_of(&key(0))?;
    ensure!(shard.leader == node || shard.follower()? == node, "{node} was replaced: {shard:?}");

    scene.cluster.apply("MigrationPolicy", "manual", json!({"triggers": {"nodeLostAfter": "10s"}}))?;
    scene.crash(&node, |directory| move_fast_disk(directory, &aside))?;
    scene.expect_replacement(&node)?;
    scene.cluster.finish()
}

#[suite::slow]
#[test]
fn a_follower_that_is_restored_from_a_volume_snapshot_is_replaced() -> Result<()> {
    let mut scene = Scene::start("1h")?;
    let node = scene.cluster.shard_of(&key(0))?.follower()?.to_owned();
    let snapshot = scene.cluster.directory().join("snapshot");
    scene.cluster.pause(&node)?;
    ensure!(Command::new("cp").arg("-a").arg(scene.cluster.node_directory(&node)).arg(&snapshot).status()?.success());
    scene.cluster.resume(&node)?;
    scene.write(100)?;
    scene.cluster.settled_shards()?;

    scene.crash(&node, |directory| move_fast_disk(&snapshot, directory))?;
    scene.wait_for_supervisor("has lost log entries that it had acknowledged")?;
    scene.expect_replacement(&node)?;
    scene.cluster.finish()
}

#[suite::long]
#[test]
fn a_node_whose_raft_log_is_truncated_or_deleted_is_replaced() -> Result<()> {
    let mut scene = Scene::start("10s")?;
    scene.damage_leader(|root| truncate(&largest(&root.join("raft-log/db"), ".seg")?))?;
    scene.damage_leader(|root| truncate(&largest(&root.join("raft-log/db"), "MANIFEST-")?))?;
    scene.damage_leader(|root| Ok(fs::remove_dir_all(root.join("raft-log"))?))?;
    scene.cluster.finish()
}

#[suite::long]
#[test]
fn a_node_whose_wal_manifest_or_metadata_is_damaged_is_replaced() -> Result<()> {
    let mut scene = Scene::start("1h")?;
    scene.damage_leader(|root| flip(&largest(&root.join("wal"), ".log")?, 0..100, usize::MAX))?;
    scene.damage_leader(|root| truncate(&largest(&root.join("db"), "MANIFEST-")?))?;
    let node = scene.leader()?;
    scene.restart(&node)?;
    scene.crash(&node, |directory| flip(&largest(&directory.join("root/db"), ".sst")?, 0..50, 1000))?;
    scene.expect_replacement(&node)?;
    scene.cluster.finish()
}

#[suite::long]
#[test]
fn a_leader_that_reads_a_corrupt_entry_while_it_runs_is_replaced() -> Result<()> {
    let mut scene = Scene::start("1h")?;
    let shard = scene.cluster.shard_of(&key(0))?;
    let (leader, follower) = (shard.leader.clone(), shard.follower()?.to_owned());
    scene.cluster.pause(&follower)?;
    scene.write(200 << 10)?;
    scene.restart(&leader)?;
    scene.check_values()?;
    flip(&largest(&scene.cluster.node_directory(&leader).join("root/raft-log/db"), ".seg")?, 30..90, 50_000)?;

    scene.cluster.resume(&follower)?;
    scene.wait_for_supervisor("the node's state is damaged: log entry")?;
    scene.expect_replacement(&leader)?;
    scene.cluster.finish()
}

#[suite::long]
#[test]
fn a_damaged_node_is_kept_while_a_second_one_is_down() -> Result<()> {
    let mut scene = Scene::start("10s")?;
    let shard = scene.cluster.shard_of(&key(0))?;
    let (leader, follower) = (shard.leader.clone(), shard.follower()?.to_owned());
    scene.cluster.pause(&follower)?;
    scene.write(100)?;
    scene.crash(&leader, |directory| flip_one(&largest(&directory.join("root/raft-log/db"), ".seg")?))?;
    scene.wait_for_supervisor("the node cannot be replaced")?;
    ensure!(scene.cluster.node_directory(&leader).join("root/db/CURRENT").exists());
    ensure!(!scene.cluster.node_directory("main-3").exists(), "a replacement was started");

    scene.cluster.resume(&follower)?;
    scene.expect_replacement(&leader)?;
    scene.cluster.finish()
}
