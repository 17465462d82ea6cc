//! The steps at one size.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use thermocline_proto::v1;
use tokio::time::sleep;

use super::cold::ColdReader;
use super::dataset::{Checksum, Dataset};
use super::nodes::{BACKGROUND_TIMEOUT, MEMORY_MIB, Nodes};
use super::repair::{HotClients, await_repair, lose_node};
use super::usage::{Stopwatch, peak_rss_mib};
use crate::report::Report;

/// The nodes start to merge loaded files within this time.
const MERGE_DELAY: Duration = Duration::from_secs(6);
const QUIET: Duration = Duration::from_secs(1);
const WARM_UP: Duration = Duration::from_secs(2);
const BASELINE: Duration = Duration::from_secs(20);

/// In the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Step {
    /// An import of unsorted records from a pipe. It always runs.
    Import,
    /// A backup to an empty directory.
    Backup,
    /// A second backup, of unchanged shards.
    Rebackup,
    /// `DBSIZE` after a write to each shard.
    Count,
    /// The device reads of a cold `GET`.
    Cold,
    /// The repair of a lost node, and a checksum.
    Repair,
    /// The rate of hot clients during another repair.
    HotRepair,
    /// A restore into a new cluster, cold `GET`s and a checksum.
    Restore,
    /// The device reads of a cold `GET` beside a compaction.
    Compaction,
}

/// The state that the steps share.
pub struct Run<'a> {
    pub report: &'a mut Report,
    pub dataset: Dataset,
    /// An absolute path.
    pub repository: &'a Path,
    /// The time of a backup, which is the unit of the goals.
    pub unit: Option<f64>,
    pub seconds: BTreeMap<Step, f64>,
    pub imported: Checksum,
    pub cold: ColdReader,
    pub peak_rss_mib: u64,
}

impl Run<'_> {
    pub async fn step(&mut self, step: Step, nodes: &mut Nodes) -> Result<()> {
        nodes.refresh().await?;
        nodes.settle(QUIET).await?;
        let url = format!("file://{}", self.repository.display());
        match step {
            Step::Import => {
                let dataset = self.dataset;
                self.imported = self.time(step, nodes, || nodes.import(dataset))?;
                self.report_backlog(step, nodes).await?;
            }
            Step::Backup | Step::Rebackup => {
                let name = if step == Step::Backup { "first" } else { "second" };
                self.time(step, nodes, || nodes.fleet.run(&["backup", &url, "--name", name]))?;
            }
            Step::Count => {
                nodes.write_to_each_shard().await?;
                let keys = self.time(step, nodes, || nodes.dbsize())?;
                ensure!(keys == self.dataset.records, "DBSIZE is {keys}");
            }
            Step::Cold => {
                let reads = self.cold.reads_per_get(nodes).await?;
                self.report_cold("after the import", reads);
            }
            Step::Repair => {
                let (earlier, lost) = (nodes.shards().await?, lose_node(nodes).await?);
                let stopwatch = Stopwatch::start(&nodes.fleet)?;
                await_repair(nodes, lost).await?;
                self.stop(step, nodes, stopwatch)?;
                Box::pin(self.verify(step, nodes, &earlier)).await?;
            }
            Step::HotRepair => Box::pin(self.repair_beside_clients(nodes)).await?,
            Step::Restore => {
                self.time(step, nodes, || nodes.fleet.run(&["restore", &url]))?;
                std::fs::remove_dir_all(self.repository)?;
                self.report_backlog(step, nodes).await?;
                let reads = self.cold.reads_per_get(nodes).await?;
                self.report_cold("after the restore", reads);
                Box::pin(self.verify(step, nodes, &[])).await?;
            }
            Step::Compaction => {
                let reads = self.cold.reads_per_get_beside_compaction(nodes).await?;
                self.report_cold("beside a compaction", reads);
            }
        }
        let peak = peak_rss_mib(&nodes.fleet)?;
        eprintln!("{}: a node's peak RSS so far is {peak} MiB", self.name(step));
        self.peak_rss_mib = self.peak_rss_mib.max(peak);
        Ok(())
    }

    /// Reports the remaining figures, and returns the steps' times.
    pub fn finish(mut self) -> BTreeMap<Step, f64> {
        if self.unit.is_none() {
            self.seconds.clone().into_keys().for_each(|step| self.report_time(step));
        }
        let name = format!("{} records: peak RSS of a node", self.dataset.records);
        self.report
            .pair(&name, "MiB", &[(self.peak_rss_mib as f64, MEMORY_MIB as f64)], "<= the limit", |ratio| ratio <= 1.0);
        self.seconds
    }

    pub fn name(&self, step: Step) -> String {
        format!("{} records: {step:?}", self.dataset.records)
    }

    async fn repair_beside_clients(&mut self, nodes: &mut Nodes) -> Result<()> {
        let (mut clients, name) = (HotClients::start(&nodes.client, self.dataset), self.name(Step::HotRepair));
        sleep(WARM_UP).await;
        clients.take_rates();
        sleep(BASELINE).await;
        let before = clients.take_rates();
        let lost = lose_node(nodes).await?;
        let stopwatch = Stopwatch::start(&nodes.fleet)?;
        clients.take_rates();
        await_repair(nodes, lost).await?;
        for (kind, rates) in ["reads", "writes"].into_iter().zip(clients.take_rates().into_iter().zip(before)) {
            self.report.pair(&format!("{name}, {kind}"), "/s", &[rates], ">= 0.6 x before", |ratio| ratio >= 0.6);
        }
        self.report.single(&name, "s", &[stopwatch.stop(&nodes.fleet, &name)?], "-", |_| true);
        Ok(())
    }

    async fn verify(&mut self, step: Step, nodes: &Nodes, earlier: &[v1::ShardStatus]) -> Result<()> {
        let (name, stopwatch) = (format!("{}, checksum", self.name(step)), Stopwatch::start(&nodes.fleet)?);
        let (found, imported) = (nodes.checksum(earlier).await?, self.imported);
        let seconds = stopwatch.stop(&nodes.fleet, &name)?;
        self.report.single(&name, "s", &[seconds], "equals the input's", |_| found == imported);
        ensure!(found == imported, "the cluster has {found:?}, and the input had {imported:?}");
        Ok(())
    }

    fn time<T>(&mut self, step: Step, nodes: &Nodes, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let stopwatch = Stopwatch::start(&nodes.fleet)?;
        let outcome = work()?;
        self.stop(step, nodes, stopwatch)?;
        Ok(outcome)
    }

    fn stop(&mut self, step: Step, nodes: &Nodes, stopwatch: Stopwatch) -> Result<()> {
        let seconds = stopwatch.stop(&nodes.fleet, &self.name(step))?;
        self.seconds.insert(step, seconds);
        if step == Step::Backup && self.unit.is_none() {
            self.report_time(step);
            self.unit = Some(seconds);
            self.report_time(Step::Import);
        } else if self.unit.is_some() {
            self.report_time(step);
        }
        Ok(())
    }

    fn report_time(&mut self, step: Step) {
        let (name, Some(&seconds)) = (self.name(step), self.seconds.get(&step)) else { return };
        let (goal, most) = match step {
            Step::Import => ("<= 5 x a backup", 5.0),
            Step::Restore => ("<= 3 x a backup", 3.0),
            Step::Repair => ("<= 1.5 x a backup", 1.5),
            Step::Count => ("<= 0.5 x a backup", 0.5),
            _ => ("<= 1 x a backup", 1.0),
        };
        match self.unit {
            Some(unit) => self.report.pair(&name, "s", &[(seconds, unit)], goal, |ratio| ratio <= most),
            None => self.report.single(&name, "s", &[seconds], "-", |_| true),
        }
    }

    fn report_cold(&mut self, when: &str, reads: f64) {
        let name = format!("{} records: cold GET {when}", self.dataset.records);
        self.report.single(&name, "device reads", &[reads], "<= 1.5", |reads| reads <= 1.5);
    }

    /// Waits for the background work that a load has left, and reports the share of the cold tiers that it rewrote.
    async fn report_backlog(&mut self, step: Step, nodes: &Nodes) -> Result<()> {
        let before: u64 = nodes.cold_tiers().await?.iter().map(|tier| tier.compaction_written_bytes).sum();
        let (name, busy_for) = (self.name(step), nodes.settle(MERGE_DELAY).await?);
        let (shards, tiers) = (nodes.shards().await?.len(), nodes.cold_tiers().await?);
        eprintln!("{name}: {shards} shards; moves and compactions went on for {busy_for:.1?}");
        for tier in &tiers {
            eprintln!("  cold tier: {} MiB, files by level {:?}", tier.sst_bytes >> 20, tier.files_per_level);
        }
        let after: u64 = tiers.iter().map(|tier| tier.compaction_written_bytes + tier.pending_compaction_bytes).sum();
        let stored: u64 = tiers.iter().map(|tier| tier.sst_bytes).sum();
        let percent = 100.0 * after.saturating_sub(before) as f64 / stored.max(1) as f64;
        let (name, has_settled) = (format!("{name}, compaction backlog"), busy_for <= BACKGROUND_TIMEOUT);
        self.report.single(&name, "% of the cold tiers", &[percent], "<= 5", |percent| has_settled && percent <= 5.0);
        Ok(())
    }
}
