//! Under the default policy, an impaired node loses its leaderships, and gets them back once it has recovered.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_client::Client;
use thermocline_harness::{Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;

use super::{POLL_INTERVAL, completed, conclude, median, within};
use crate::sick_disk::fixture::{Disk, Fault, Fixture};

const KEY: &str = "key";
const EVICTION_LIMIT: Duration = Duration::from_secs(90);
/// A node has recovered two minutes after its last restart.
const RETURN_LIMIT: Duration = Duration::from_secs(180);
/// Longer than a node takes to count as slow, or as fast again.
const STABLE: Duration = Duration::from_secs(45);
const RESTARTS: usize = 3;

struct Scene {
    fixture: Fixture,
    client: Client,
    /// The first leader of the users' shard.
    victim: &'static str,
}

impl Scene {
    async fn start() -> Result<Self> {
        let fixture = Fixture::restart(Cluster::start(Spec::default())?, &[])?;
        let (client, leader) = (fixture.cluster.client().await?, fixture.cluster.shard_of(KEY)?.leader);
        let victim = NODES.into_iter().find(|node| *node == leader).context("an unknown node leads")?;
        Ok(Self { fixture, client, victim })
    }

    fn set_slow(&self, node: &str, is_slow: bool) -> Result<()> {
        let disks = [Disk::Hot, Disk::Warm, Disk::Cold, Disk::Log];
        disks.into_iter().try_for_each(|disk| self.fixture.set(node, disk, Fault::Slow, is_slow))
    }

    /// The median time of a write and a read.
    async fn latency(&self, samples: usize) -> Result<Duration> {
        let mut latencies = Vec::new();
        for _ in 0..samples {
            let sent = Instant::now();
            self.client.put(KEY, "value").await?;
            self.client.get(KEY).await?.context("the record is missing")?;
            latencies.push(sent.elapsed());
        }
        Ok(median(latencies))
    }

    fn health(&self, node: &str) -> Result<Value> {
        Ok(self.fixture.cluster.run(&["get", "storagenode", node])?["status"]["health"].take())
    }

    /// The shards that the victim leads, including the meta group.
    async fn led(&self) -> Result<BTreeSet<u64>> {
        Ok(self.fixture.leaders(&[self.victim]).await?.into_keys().collect())
    }

    async fn until_evicted(&self, since: Instant, reason: &str) -> Result<()> {
        let took = within(since, EVICTION_LIMIT, async || {
            self.latency(1).await?;
            let led = self.led().await?;
            ensure!(led.is_empty(), "{} still leads {led:?}", self.victim);
            ensure!(completed(&self.fixture.cluster, "TransferLeader", "NodeOverload")? > 0, "no Migration moved them");
            let health = self.health(self.victim)?;
            ensure!(health["reason"] == reason && health["score"].as_i64().is_some_and(|score| score < 50), "{health}");
            Ok(())
        })
        .await?;
        println!("{reason}: leaderships lost after {took:.0?}, health {}", self.health(self.victim)?);
        Ok(())
    }

    async fn until_restored(&self, since: Instant, reason: &str, shards: &BTreeSet<u64>) -> Result<()> {
        let took = within(since, RETURN_LIMIT, async || {
            self.latency(1).await?;
            let led = self.led().await?;
            ensure!(led.is_superset(shards), "{} leads {led:?} instead of {shards:?}", self.victim);
            let health = self.health(self.victim)?;
            ensure!(health["reason"] != reason, "{health}");
            Ok(())
        })
        .await?;
        println!("{reason}: leaderships back {took:.0?} after the fault ended");
        Ok(())
    }

    /// Fails if a leader or a term changes under a light load.
    async fn leaders_stay(&self, time: Duration) -> Result<()> {
        self.fixture.cluster.settled_shards()?;
        let (start, before) = (Instant::now(), self.fixture.leaders(&NODES).await?);
        while start.elapsed() < time {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.latency(1).await?;
            let now = self.fixture.leaders(&NODES).await?;
            ensure!(now == before, "the leaders changed from {before:?} to {now:?} after {:.0?}", start.elapsed());
        }
        Ok(())
    }

    /// Restarts the victim, and lets it lead again, as if it had won the elections.
    async fn restart_as_leader(&self, shards: &BTreeSet<u64>) -> Result<()> {
        let cluster = &self.fixture.cluster;
        let (pid, node) = (cluster.pid(self.victim)?, self.fixture.status(self.victim).await?.node_id);
        cluster.kill(self.victim)?;
        until("the node has restarted", || {
            ensure!(cluster.pid(self.victim)? != pid);
            Ok(())
        })?;
        cluster.settled_shards()?;
        for shard in shards {
            eventually("the restarted node leads", async || {
                let (_, leader) = *self.fixture.leaders(&NODES).await?.get(shard).context("no leader")?;
                if leader != self.victim {
                    self.fixture.change(leader, *shard, Change::TransferLeader(v1::TransferLeader { node })).await?;
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

async fn slow_down_the_leader(scene: &Scene) -> Result<()> {
    let (shards, healthy) = (scene.led().await?, scene.latency(21).await?);
    scene.set_slow(scene.victim, true)?;
    let (slowed, slow) = (Instant::now(), scene.latency(11).await?);
    scene.until_evicted(slowed, "SlowDisk").await?;
    let relieved = scene.latency(21).await?;
    println!("a write and a read: {healthy:.1?} at first, {slow:.1?} on the slow leader, {relieved:.1?} on the next");
    scene.leaders_stay(STABLE).await?;
    scene.set_slow(scene.victim, false)?;
    scene.until_restored(Instant::now(), "SlowDisk", &shards).await?;
    scene.leaders_stay(STABLE).await?;
    ensure!(relieved < slow / 2, "the transfer took the latency only from {slow:?} to {relieved:?}");
    Ok(())
}

async fn slow_down_all_nodes(scene: &Scene) -> Result<()> {
    NODES.into_iter().try_for_each(|node| scene.set_slow(node, true))?;
    scene.leaders_stay(EVICTION_LIMIT).await?;
    for node in NODES {
        let (health, micros) = (scene.health(node)?, scene.fixture.status(node).await?.disk_latency_micros);
        println!("all nodes slow: {node} has a disk latency of {} ms, health {health}", micros / 1000);
        ensure!(micros > 100_000 && health["reason"] != "SlowDisk");
    }
    for reason in ["NodeOverload", "Rebalance"] {
        ensure!(completed(&scene.fixture.cluster, "MoveReplica", reason)? == 0, "{reason} has moved a replica");
    }
    Ok(())
}

async fn keep_restarting_the_leader(scene: &Scene) -> Result<()> {
    let (shards, first_kill) = (scene.led().await?, Instant::now());
    for _ in 0..RESTARTS {
        scene.restart_as_leader(&shards).await?;
    }
    let restarted = Instant::now();
    scene.until_evicted(first_kill, "Restarting").await?;
    scene.leaders_stay(STABLE).await?;
    scene.until_restored(restarted, "Restarting", &shards).await?;
    scene.leaders_stay(STABLE).await
}

async fn run(scenario: impl AsyncFnOnce(&Scene) -> Result<()>) -> Result<()> {
    let scene = Box::pin(Scene::start()).await?;
    let result = Box::pin(scenario(&scene)).await;
    // A node with slow disks is slow to stop.
    NODES.into_iter().try_for_each(|node| scene.set_slow(node, false))?;
    conclude(scene.fixture.cluster, result)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_node_leads_nothing_until_it_recovers() -> Result<()> {
    run(slow_down_the_leader).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equally_slow_nodes_move_nothing() -> Result<()> {
    run(slow_down_all_nodes).await
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarting_node_leads_nothing_until_it_recovers() -> Result<()> {
    run(keep_restarting_the_leader).await
}
