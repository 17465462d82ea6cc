//! A replica whose log device works, but takes far less than clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use thermocline_harness::{Spec, eventually, until};
use tokio::task::JoinSet;

use super::scene::{Scene, check_voters};
use crate::sick_disk::fixture::{Disk, Fault};

const VALUE_BYTES: usize = 128 << 10;
/// So many writes exceed the log that a hot tier of 32 MiB keeps.
const KEPT_WRITES: u64 = 160;

/// Writes to the first shard through every node, until it is dropped.
struct Load {
    acknowledged: Arc<AtomicU64>,
    writers: JoinSet<()>,
}

impl Load {
    async fn start(scene: &Scene) -> Result<Self> {
        let mut load = Self { acknowledged: Arc::default(), writers: JoinSet::new() };
        for (seed, node) in (0..).zip(&scene.nodes) {
            let client = scene.cluster().client_of(scene.cluster().kv(node)?).await?;
            let (acknowledged, mut value) = (Arc::clone(&load.acknowledged), vec![0_u8; VALUE_BYTES]);
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            load.writers.spawn(async move {
                loop {
                    random.fill(&mut value[..]);
                    let outcome = client.put(format!("a/load/{seed}"), value.clone()).await;
                    acknowledged.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            });
        }
        Ok(load)
    }

    fn until_more_than_the_log_is_written(&self) -> Result<()> {
        let before = self.acknowledged.load(Ordering::Relaxed);
        until("writes go on", || {
            let written = self.acknowledged.load(Ordering::Relaxed) - before;
            ensure!(written > KEPT_WRITES, "only {written} were acknowledged");
            Ok(())
        })
    }
}

async fn start(nodes: usize) -> Result<Scene> {
    Scene::start(Spec::default().object("StorageTier", "hot", json!({"size": "32Mi"})), nodes).await
}

async fn slow_down_the_second_copy(nodes: usize) -> Result<()> {
    let scene = start(nodes).await?;
    let shard = scene.cluster().shard_of("a")?;
    let slow = shard.follower()?;
    let load = Load::start(&scene).await?;
    scene.fixture.set(slow, Disk::RaftLog, Fault::Congested, true)?;
    let mut was_reported = false;
    eventually("the slow replica is replaced", async || {
        for led in scene.fixture.status(&shard.leader).await?.shards.iter().filter(|own| own.shard == shard.id) {
            let copies = led.members.iter().filter(|member| member.votes && !member.witness);
            let copies = copies.filter(|member| !led.needs_snapshot.contains(&member.replica));
            assert!(copies.count() >= 2, "the log was purged past the second copy: {led:?}");
        }
        let shown = scene.shards()?.swap_remove(1);
        was_reported |= shown["problems"].to_string().contains(&format!("the replica on {slow} is too slow"));
        check_voters(&shown, slow, usize::from(nodes > 3))
    })
    .await?;
    ensure!(was_reported, "`thermoctl shards` did not name the slow replica");
    load.until_more_than_the_log_is_written()?;
    if nodes == 3 {
        scene.until_condition("Degraded", slow)?;
    }
    drop(load);
    scene.fixture.set(slow, Disk::RaftLog, Fault::Congested, false)?;
    scene.until_condition("Ready", "")?;
    scene.check_and_finish(Vec::new()).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_copy_keeps_its_log_until_the_witness_stands_in() -> Result<()> {
    slow_down_the_second_copy(3).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_copy_keeps_its_log_until_a_spare_replaces_it() -> Result<()> {
    slow_down_the_second_copy(4).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_moves_to_a_spare() -> Result<()> {
    let scene = start(4).await?;
    let slow = scene.cluster().shard_of("a")?.witness()?.to_owned();
    let load = Load::start(&scene).await?;
    scene.fixture.set(&slow, Disk::RaftLog, Fault::Congested, true)?;
    until("the slow witness is replaced", || check_voters(&scene.shards()?[1], &slow, 1))?;
    load.until_more_than_the_log_is_written()?;
    drop(load);
    scene.fixture.set(&slow, Disk::RaftLog, Fault::Congested, false)?;
    scene.check_and_finish(Vec::new()).await
}
