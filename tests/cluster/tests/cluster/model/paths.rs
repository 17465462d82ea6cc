//! The paths that records take.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::seq::IndexedRandom;
use thermocline_client::{KeyRange, WatchOptions};
use thermocline_harness::NODES;

use super::World;
use super::followers::Mirror;
use super::workload::{Stage, key_of};
use crate::contents::{Contents, Kind, REGIONS, Value, census, ensure_same, live, summaries};
use crate::watch::writers::crash;

/// How long a reader waits for the locks, unless it takes longer to start.
const LOCKED_FOR: Duration = Duration::from_millis(700);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    Split,
    Merge,
    Move,
    TierMove,
    Restart,
    ExportAndImport,
    BackupAndRestore,
    Watch,
    Edge,
    Archive,
}

impl Path {
    pub(super) const ALL: [Self; 10] = [
        Self::Split,
        Self::Merge,
        Self::Move,
        Self::TierMove,
        Self::Restart,
        Self::ExportAndImport,
        Self::BackupAndRestore,
        Self::Watch,
        Self::Edge,
        Self::Archive,
    ];
}

impl World<'_> {
    /// Takes a path with the transaction open. A path that moves records must keep its locks, and one that reads them must wait.
    pub(super) fn take(&mut self, path: Path, stage: &mut Stage) -> Result<()> {
        if stage.commits {
            stage.transaction.apply(&mut self.contents);
        }
        match path {
            Path::Split => self.split(stage)?,
            Path::Merge => self.merge(stage)?,
            Path::Move => self.move_shard(stage)?,
            Path::TierMove => self.move_to_tier(stage)?,
            Path::Restart => self.restart()?,
            Path::ExportAndImport => return self.export_and_import(stage),
            Path::BackupAndRestore => return self.back_up_and_restore(stage),
            Path::Watch => return self.watch(stage),
            Path::Edge => return self.read_at_the_edge(stage),
            Path::Archive => return self.archive(stage),
        }
        self.peers.until_locked(REGIONS.len())?;
        self.peers.end(&stage.transaction, stage.commits)
    }

    /// Runs a reader that meets the locks, and ends the transaction while it waits.
    fn across_locks<T>(&self, stage: &Stage, read: impl FnOnce() -> Result<T>) -> Result<T> {
        let peers = &self.peers;
        std::thread::scope(|scope| {
            let ending = scope.spawn(|| {
                std::thread::sleep(LOCKED_FOR);
                peers.end(&stage.transaction, stage.commits)
            });
            let result = read();
            ending.join().unwrap().and(result)
        })
    }

    /// Keeps the records of the shard that holds `key`.
    fn narrow(&self, stage: &mut Stage, key: &str) {
        let start = self.splits.iter().rfind(|split| split.as_str() <= key).cloned().unwrap_or_default();
        let end = self.splits.iter().find(|split| split.as_str() > key).cloned().unwrap_or_default();
        let shard = KeyRange::new(start, end).unwrap();
        stage.records.retain(|(_, key)| shard.contains(key));
    }

    /// The first round keeps the regions whole, so that it covers every kind. Later ones split at any key.
    fn split(&mut self, stage: &mut Stage) -> Result<()> {
        let mut points: Vec<String> = REGIONS[1..].iter().map(ToString::to_string).collect();
        if self.round > 0 {
            points.extend(self.contents.keys().cloned());
        }
        points.retain(|point| !self.splits.contains(point));
        let at = points.choose(&mut self.random).unwrap();
        self.cluster.split(at)?;
        self.splits.insert(at.clone());
        self.narrow(stage, at);
        Ok(())
    }

    fn merge(&mut self, stage: &mut Stage) -> Result<()> {
        // Only if `MODEL_PATHS` leaves out the splits.
        if self.splits.is_empty() {
            self.cluster.split(REGIONS[1])?;
            self.splits.insert(REGIONS[1].to_owned());
        }
        let points: Vec<String> = self.splits.iter().cloned().collect();
        let at = points.choose(&mut self.random).unwrap();
        self.narrow(stage, at);
        self.cluster.merge(at)?;
        self.splits.remove(at);
        Ok(())
    }

    /// The new replica then leads, so that the comparison reads what the snapshot brought.
    fn move_shard(&mut self, stage: &mut Stage) -> Result<()> {
        let region = *REGIONS.choose(&mut self.random).unwrap();
        self.narrow(stage, region);
        let before = self.cluster.exchange(region)?;
        self.cluster.transfer_leadership(region, before.witness()?)
    }

    fn move_to_tier(&mut self, stage: &mut Stage) -> Result<()> {
        let tiers = if self.round == 0 { &["warm", "cold"][..] } else { &["hot", "warm", "cold"][..] };
        let tier = *tiers.choose(&mut self.random).unwrap();
        self.cluster.run(&["move", "--start", "!", "--end", "~", "--to", tier])?;
        let mut moved = Vec::new();
        for (kind, key) in stage.records.drain(..) {
            if self.peers.tiers(&key)?.iter().any(|found| found == tier) {
                moved.push((kind, key));
            }
        }
        stage.records = moved;
        Ok(())
    }

    /// Kills all nodes, or stops them gracefully in every second round.
    fn restart(&self) -> Result<()> {
        if self.round.is_multiple_of(2) {
            return crash(self.cluster, &NODES);
        }
        self.cluster.down()?;
        self.cluster.up()
    }

    fn export_and_import(&mut self, stage: &Stage) -> Result<()> {
        let format = if self.round.is_multiple_of(2) { "jsonl" } else { "rdb" };
        let file = self.cluster.directory().join(format!("export-{}.{format}", self.round)).display().to_string();
        self.across_locks(stage, || self.cluster.run(&["export", &file]))?;
        let exported = self.change_and_delete_everything()?;
        self.cluster.run(&["import", &file])?;
        self.contents = exported;
        Ok(())
    }

    /// All rounds share a repository, so the later backups are incremental.
    fn back_up_and_restore(&mut self, stage: &Stage) -> Result<()> {
        let url = format!("file://{}", self.cluster.directory().join("backups").display());
        let name = format!("round-{}", self.round);
        self.across_locks(stage, || self.cluster.run(&["backup", &url, "--name", &name]))?;
        let backed_up = self.change_and_delete_everything()?;
        self.cluster.run(&["restore", &url, "--name", &name])?;
        self.contents = backed_up;
        Ok(())
    }

    /// Leaves a cluster that looks empty, but stores newer elements than a copy has. Returns the former contents.
    fn change_and_delete_everything(&mut self) -> Result<Contents> {
        let before = self.contents.clone();
        for (key, entry) in live(&before) {
            if matches!(entry.value, Value::Collection(..)) {
                self.edit(key)?;
            }
        }
        for (key, _) in live(&before) {
            self.delete(key)?;
        }
        self.mapped.delete_from_cluster()?;
        Ok(before)
    }

    /// A new consumer's snapshot. The changes are compared after every step.
    fn watch(&self, stage: &Stage) -> Result<()> {
        // Before the transaction ends, because that advances the shards' clocks.
        for kind in [Kind::ExpiredString, Kind::ExpiredCollection] {
            for key in REGIONS.map(|region| key_of(region, kind)) {
                let mut mirror = Mirror::default();
                self.followers.catch_up(&mut mirror, WatchOptions::prefix(key))?;
                ensure!(mirror.records.is_empty(), "a watch snapshot has expired records: {:?}", mirror.records);
            }
        }
        let mut mirror = Mirror::default();
        self.across_locks(stage, || self.followers.catch_up(&mut mirror, WatchOptions::default()))?;
        ensure_same("a watch snapshot", &mirror.records, &summaries(&self.contents))
    }

    /// Forwarded reads. The cache is compared after every step.
    fn read_at_the_edge(&self, stage: &Stage) -> Result<()> {
        let found = self.across_locks(stage, || self.followers.read_through_edge(&self.contents))?;
        ensure_same("a read through the edge", &found, &summaries(&self.contents))
    }

    /// Archives all keys. Plain strings must become stubs, and sparse ones and collections must stay.
    fn archive(&self, stage: &Stage) -> Result<()> {
        self.across_locks(stage, || self.peers.archive("!", "~"))?;
        self.peers.until_shipped()?;
        self.peers.archive("!", "~")?;
        let stored = census(&self.peers.stored(&self.splits())?);
        let stubs = stored.iter().filter(|(kind, _)| matches!(kind, Kind::Stub | Kind::SparseString)).count();
        let strings = summaries(&self.contents).values().filter(|summary| summary.string.is_some()).count();
        ensure!(stubs == strings, "{stubs} of {strings} strings are stubs or sparse: {stored:?}");
        self.peers.check_archive(&self.contents, &self.splits())
    }
}
