//! What replication promises, measured on four processes on this machine, under writes: how long
//! nobody is answered when a leader is killed, when the lead is handed over, when a replica moves, when a node is drained, when
//! every node restarts in turn; what a move at full rate costs those who write meanwhile; how long lost copies take to come back.

mod plain_copy;
mod stages;
mod writers;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_client::{Batch, Client, Options};
use thermocline_harness::{eventually, stdout_of};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;

use self::stages::{Stage, Stages};
use self::writers::{Met, Writers};
use crate::cluster::{Cluster, FIRST_SHARD, LOOK};
use crate::fleet::{self, Fleet};
use crate::load::{Bench, key, value};
use crate::report::{Report, median};

/// The users' shard and the cluster's own.
const SHARDS: usize = 2;
/// Writes before and after what is measured.
const CALM: Duration = Duration::from_secs(1);
const RECORD_BYTES: usize = 4096;

/// What is started and how much is measured.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// The command line of Thermocline, with the node's program beside it; by default the one beside this program.
    #[arg(long)]
    thermoctl: Option<PathBuf>,
    /// The manifests of the four nodes.
    #[arg(long, default_value = "benches/manifests/replicated.yaml")]
    manifests: PathBuf,
    /// Leaders that are killed.
    #[arg(long, default_value_t = 30)]
    kills: usize,
    /// MiB that are loaded before copies are moved and lost.
    #[arg(long, default_value_t = 1024)]
    mebibytes: u64,
    /// MiB a second that a move may take, 0: what the nodes allow; each number is measured. By default a policy's
    /// default budget, and what the repair of lost copies takes.
    #[arg(long, value_delimiter = ',', default_values_t = [32, 0])]
    paces: Vec<u64>,
    /// Writes a second of all clients together. From 2500 on, the planner may split the shard that is measured.
    #[arg(long, default_value = "2000")]
    rate: NonZeroU32,
    /// Only these promises; all, if none is named.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Promise>,
}

/// What is promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Promise {
    /// Nobody notices when the lead is handed over.
    HandOvers,
    /// Nobody notices when every node restarts in turn.
    Restarts,
    /// Writes are soon back when a leader is killed.
    Kills,
    /// Who writes hardly notices a move.
    Moves,
    /// No promise: what the bytes of a move alone cost those who write, on this machine.
    PlainCopies,
    /// Lost copies are soon made anew.
    Disks,
    /// Who writes does not notice that a node is emptied and replaced.
    Drains,
}

/// Starts the nodes, measures and adds the figures.
pub fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("start the runtime of the clients")?;
    let selected = if settings.only.is_empty() { Promise::value_variants() } else { &settings.only[..] };
    // The kills get their own cluster, because the planner takes the leaderships from nodes that have restarted often.
    let (kills, others): (Vec<Promise>, Vec<Promise>) =
        selected.iter().copied().partition(|promise| *promise == Promise::Kills);
    for promises in [kills, others].iter().filter(|promises| !promises.is_empty()) {
        runtime.block_on(Box::pin(measure(bench, report, settings, promises)))?;
    }
    Ok(())
}

async fn measure(bench: &Bench, report: &mut Report, settings: &Settings, promises: &[Promise]) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in(&bench.folder).context("make a folder for the nodes")?;
    let fleet = fleet::start(settings.thermoctl.as_deref(), &settings.manifests, folder.path())?;
    let client = fleet.client_with(Options { timeout: Duration::from_secs(30), ..Options::default() }).await?;
    let measured = Measured { bench, settings, fleet, cluster: Cluster::new(client.clone()), client };
    measured.cluster.whole(SHARDS).await?;
    let wanted = |promise| promises.contains(&promise);
    if wanted(Promise::HandOvers) {
        measured.hand_overs(report).await?;
    }
    if wanted(Promise::Restarts) {
        measured.restarts(report).await?;
    }
    if wanted(Promise::Kills) {
        measured.leaders_killed(report, settings.kills).await?;
    }
    if [Promise::Moves, Promise::Drains, Promise::Disks].into_iter().any(wanted) {
        measured.load(settings.mebibytes).await?;
    }
    if wanted(Promise::Moves) {
        measured.moves(report, &settings.paces).await?;
    }
    if wanted(Promise::PlainCopies) {
        measured.plain_copies(report).await?;
    }
    if wanted(Promise::Disks) {
        measured.disks_lost(report, settings.mebibytes).await?;
    }
    if wanted(Promise::Drains) {
        measured.drained(report).await?;
    }
    Ok(())
}

struct Measured<'a> {
    bench: &'a Bench,
    settings: &'a Settings,
    fleet: Fleet,
    cluster: Cluster,
    client: Client,
}

impl Measured<'_> {
    fn writers(&self, round: usize) -> Writers {
        Writers::begin(&self.client, self.bench.seed.wrapping_add(round as u64), self.settings.rate)
    }

    async fn leaders_killed(&self, report: &mut Report, kills: usize) -> anyhow::Result<()> {
        let mut gaps = Vec::new();
        for round in 0..kills {
            let led = self.cluster.led(FIRST_SHARD).await?;
            let writers = self.writers(round);
            tokio::time::sleep(CALM).await;
            self.fleet.kill(&led.node)?;
            self.cluster.whole(SHARDS).await?;
            let met = writers.end().await?;
            eprintln!("leader killed, round {round}: {met:?}");
            gaps.push(seconds(met.gap));
        }
        let worst = gaps.iter().copied().fold(0.0, f64::max);
        report.single("longest time without an answered write, leader killed: median", "s", &gaps, "-", |_| true);
        let name = format!("the same, worst of {kills}");
        report.single(&name, "s", &[worst], "<= 3 s", |worst| worst <= 3.0);
        Ok(())
    }

    async fn hand_overs(&self, report: &mut Report) -> anyhow::Result<()> {
        let (mut beyond, mut failed) = (Vec::new(), 0);
        for round in 0..self.bench.rounds.max(5) {
            let calm = self.during(round, async { Ok(()) }).await?;
            let handed = self.during(round, self.hand_over()).await?;
            beyond.push(seconds(handed.gap.saturating_sub(calm.gap)) * 1e3);
            failed += handed.failed + handed.long;
        }
        let name = "longest time without an answered write when the lead is handed over, beyond that of a calm run";
        report.single(name, "ms", &beyond, "<= 50 ms", |beyond| beyond <= 50.0);
        report
            .single("requests then that failed or took over 500 ms", "", &[failed as f64], "0", |failed| failed == 0.0);
        Ok(())
    }

    async fn hand_over(&self) -> anyhow::Result<()> {
        let led = self.cluster.led(FIRST_SHARD).await?;
        let other = led.shard.members.iter().find(|member| !member.witness && member.replica != led.shard.replica);
        let node = other.context("there is no other data replica")?.node;
        self.cluster.change(FIRST_SHARD, Change::TransferLeader(v1::TransferLeader { node })).await.map(drop)
    }

    /// What writers meet within some seconds in the middle of which something is done.
    async fn during(&self, round: usize, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Met> {
        let writers = self.writers(round);
        tokio::time::sleep(CALM).await;
        work.await?;
        tokio::time::sleep(CALM).await;
        writers.end().await
    }

    async fn restarts(&self, report: &mut Report) -> anyhow::Result<()> {
        let writers = self.writers(0);
        let before = self.fleet.processes()?;
        // A little more memory restarts the nodes in turn.
        let mut pool = self.fleet.run(&["get", "tcp", "main"])?;
        pool["spec"]["resources"]["limits"]["memory"] = "1025Mi".into();
        self.fleet.apply_manifests(&pool.to_string())?;
        for (name, old) in &before {
            eventually("a node is back", async || {
                (self.fleet.pid(name)? != *old).then_some(()).context("it has not restarted")
            })
            .await?;
        }
        self.cluster.whole(SHARDS).await?;
        tokio::time::sleep(CALM).await;
        let met = writers.end().await?;
        eprintln!("every node restarted in turn: {met:?}");
        let noticed = [(met.failed + met.long) as f64];
        let name =
            format!("requests that failed or took over 500 ms of {} while every node restarts in turn", met.answered);
        report.single(&name, "", &noticed, "0", |noticed| noticed == 0.0);
        Ok(())
    }

    async fn load(&self, mebibytes: u64) -> anyhow::Result<()> {
        let mut random = self.bench.random();
        let records = (mebibytes << 20) / RECORD_BYTES as u64;
        let batches = (0..records).step_by(128).map(|first| {
            let mut batch = Batch::with_capacity(128);
            for number in first..(first + 128).min(records) {
                batch.push_put([b"z", key(number).as_slice()].concat(), value(&mut random, RECORD_BYTES));
            }
            self.client.write(batch)
        });
        stream::iter(batches).buffer_unordered(4).try_for_each(|_| async { Ok(()) }).await.context("load")
    }

    /// A replica goes to a node without one, and writers go on: the leader's, so that the lead moves too.
    async fn moves(&self, report: &mut Report, paces: &[u64]) -> anyhow::Result<()> {
        let mut job = 0;
        for pace in paces {
            let (mut beyond, mut p99, mut noticed) = (Vec::new(), Vec::new(), 0);
            let mut by_stage = BTreeMap::<Stage, (Vec<f64>, Vec<(f64, f64)>)>::new();
            for round in 0..self.bench.rounds {
                let (writers, begun) = (self.writers(round), Instant::now());
                job += 1;
                tokio::time::sleep(CALM).await;
                let stages = self.move_leader(job, pace << 20).await?;
                tokio::time::sleep(CALM).await;
                let (ended, answers) = (Instant::now(), writers.answers().await?);
                let moved = answers.met()?;
                let calm = self.during(round, self.look_on(begun.elapsed().saturating_sub(2 * CALM))).await?;
                eprintln!("moved: {moved:?}; calm: {calm:?}");
                beyond.push(seconds(moved.gap.saturating_sub(calm.gap)) * 1e3);
                p99.push((seconds(moved.p99) * 1e3, seconds(calm.p99) * 1e3));
                noticed += moved.failed + moved.long;
                for (stage, begun, length) in stages.spans(ended) {
                    // In a stage of a few milliseconds nobody may be answered.
                    let Ok(met) = answers.within(begun, length).met() else { continue };
                    let (lengths, p99) = by_stage.entry(stage).or_default();
                    lengths.push(seconds(length));
                    p99.push((seconds(met.p99) * 1e3, seconds(calm.p99) * 1e3));
                }
            }
            let rate = if *pace == 0 { "as fast as nodes allow".to_owned() } else { format!("at {pace} MiB/s") };
            let name = format!(
                "longest time without an answered write while the leader's replica moves {rate}, beyond that of a calm run"
            );
            report.single(&name, "ms", &beyond, "<= 50 ms", |beyond| beyond <= 50.0);
            report.single("requests then that failed or took over 500 ms", "", &[noticed as f64], "0", |noticed| {
                noticed == 0.0
            });
            let name = "p99 of writes during the move, against a calm run";
            report.pair(name, "ms", &p99, "<= 1.1 x", |ratio| ratio <= 1.1);
            for (stage, (lengths, p99)) in by_stage {
                report.pair(
                    &format!("that p99 in its {:.1} s of {stage:?}", median(&lengths)),
                    "ms",
                    &p99,
                    "-",
                    |_| true,
                );
            }
        }
        Ok(())
    }

    async fn plain_copies(&self, report: &mut Report) -> anyhow::Result<()> {
        let Settings { paces, mebibytes, .. } = self.settings;
        for pace in paces.iter().filter(|pace| **pace > 0) {
            let mut p99 = Vec::new();
            for round in 0..self.bench.rounds {
                let (writers, begun) = (self.writers(round), Instant::now());
                let _file =
                    plain_copy::copy(&self.bench.folder, mebibytes << 20, pace << 20).context("copy plainly")?;
                let copied = writers.end().await?;
                let calm = self.during(round, wait(begun.elapsed().saturating_sub(2 * CALM))).await?;
                p99.push((seconds(copied.p99) * 1e3, seconds(calm.p99) * 1e3));
            }
            let name = format!("p99 of writes beside a plain copy at {pace} MiB/s, against a calm run");
            report.pair(&name, "ms", &p99, "-", |_| true);
        }
        Ok(())
    }

    /// Moves nothing, and asks the nodes as often as while something moves.
    async fn look_on(&self, length: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < length {
            self.cluster.led(FIRST_SHARD).await?;
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    async fn move_leader(&self, job: u64, bytes_per_second: u64) -> anyhow::Result<Stages> {
        let led = self.cluster.led(FIRST_SHARD).await?;
        let from = self.node_of(&led.shard).context("the leader is no member")?;
        let told = self.cluster.statuses().await;
        let free = |node: &u64| led.shard.members.iter().all(|member| member.node != *node);
        let to = told.iter().map(|(_, status)| status.node_id).find(free).context("there is no spare node")?;
        let order = v1::MoveReplica { job, from, to, bytes_per_second };
        self.cluster.change(FIRST_SHARD, Change::MoveReplica(order)).await?;
        let mut stages = Stages::default();
        let outcome = self.cluster.ended(FIRST_SHARD, |shard| stages.see(shard)).await?;
        ensure!(outcome == "Done", "the move ended as {outcome}");
        Ok(stages)
    }

    fn node_of(&self, led: &v1::ShardStatus) -> Option<u64> {
        led.members.iter().find(|member| member.replica == led.replica).map(|member| member.node)
    }

    /// The leader's node gives away what it has, and another one takes its place. Who the nodes are has changed before.
    async fn drained(&self, report: &mut Report) -> anyhow::Result<()> {
        let (mut beyond, mut noticed) = (Vec::new(), 0);
        for round in 0..self.bench.rounds {
            let cluster = Cluster::new(self.fleet.client_with(Options::default()).await?);
            let (led, begun) = (cluster.led(FIRST_SHARD).await?, Instant::now());
            let drained = self
                .during(round, async { stdout_of(self.fleet.command().args(["drain", &led.node])).map(drop) })
                .await?;
            // As long: the longest of many gaps grows with their number.
            let calm = self.during(round, wait(begun.elapsed().saturating_sub(2 * CALM))).await?;
            eprintln!("drained: {drained:?}; calm: {calm:?}");
            beyond.push(seconds(drained.gap.saturating_sub(calm.gap)) * 1e3);
            noticed += drained.failed + drained.long;
        }
        let name =
            "longest time without an answered write while the leader's node is drained, beyond that of a calm run";
        report.single(name, "ms", &beyond, "<= 50 ms", |beyond| beyond <= 50.0);
        let noticed = noticed as f64;
        report.single("requests then that failed or took over 500 ms", "", &[noticed], "0", |noticed| noticed == 0.0);
        Ok(())
    }

    async fn disks_lost(&self, report: &mut Report, mebibytes: u64) -> anyhow::Result<()> {
        let led = self.cluster.led(FIRST_SHARD).await?;
        let other = led.shard.members.iter().find(|member| !member.witness && member.replica != led.shard.replica);
        let node = other.context("there is no other data replica")?.node;
        let told = self.cluster.statuses().await;
        let (_, status) = told.iter().find(|(_, status)| status.node_id == node).context("the node does not answer")?;
        let (writers, begun) = (self.writers(0), Instant::now());
        let before = self.fleet.processes()?;
        // Away before it ends, so that it cannot be started from them again.
        let folder = self.fleet.node_directory(&status.node);
        let gone = folder.with_extension("gone");
        std::fs::rename(&folder, &gone).context("take the disks away")?;
        self.fleet.kill(&status.node)?;
        std::fs::remove_dir_all(gone).context("destroy the disks")?;
        let is_replaced =
            async || self.fleet.processes()?.into_keys().find(|node| !before.contains_key(node)).context("none is new");
        eventually("another node runs in its place", is_replaced).await?;
        Cluster::new(self.fleet.client_with(Options::default()).await?).whole(SHARDS).await?;
        let took = seconds(begun.elapsed());
        let stored = |status: &v1::NodeStatus| status.tiers.iter().map(|tier| tier.used_bytes).sum::<u64>() >> 20;
        let stored = stored(status);
        let met = writers.end().await?;
        eprintln!("disks lost: {met:?}");
        let name = format!(
            "from the loss of a node with its disks to all copies again, {mebibytes} MiB of records, {stored} MiB on its disks"
        );
        let allowed = 30.0 * mebibytes as f64 / 1024.0;
        report.single(&name, "s", &[took], "<= 30 s a GiB", |took| took <= allowed);
        Ok(())
    }
}

async fn wait(length: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(length).await;
    Ok(())
}

fn seconds(span: Duration) -> f64 {
    span.as_secs_f64()
}
