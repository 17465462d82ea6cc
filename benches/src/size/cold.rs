//! The device reads of a cold `GET`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};

use super::dataset::Dataset;
use super::nodes::{BACKGROUND_TIMEOUT, Nodes, POLL};

const CLIENTS: usize = 4;
const GETS: u64 = 10_000;
/// Beside a compaction, reads are sampled in windows of this many.
const WINDOW_GETS: u64 = 500;
/// A window counts if the cold tiers took at least this much meanwhile.
const WINDOW_WRITTEN_BYTES: u64 = 512 << 10;
const MAX_OVERWRITES: u64 = 2_000_000;
/// The nodes start to merge overwrites within this time.
const MERGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads the records from the last one down, so that none is read twice, is hot or has been overwritten.
pub struct ColdReader {
    dataset: Dataset,
    read: u64,
}

struct Sample {
    /// Those that reached a cold tier.
    gets: u64,
    device_reads: u64,
    written_bytes: u64,
}

impl ColdReader {
    pub const fn new(dataset: Dataset) -> Self {
        Self { dataset, read: 0 }
    }

    /// After a warm-up that loads the indexes and filters. Not finite if no record is cold.
    pub async fn reads_per_get(&mut self, nodes: &Nodes) -> Result<f64> {
        let gets = GETS.min(self.dataset.records / 10);
        self.sample(nodes, gets).await?;
        let sample = self.sample(nodes, gets).await?;
        Ok(sample.device_reads as f64 / sample.gets as f64)
    }

    /// Overwrites records with their own values, and reads others while the nodes merge them. The merges' seeks count too.
    /// Not finite if no merge was seen.
    pub async fn reads_per_get_beside_compaction(&mut self, nodes: &Nodes) -> Result<f64> {
        nodes.import(Dataset { records: MAX_OVERWRITES.min(self.dataset.records / 5), ..self.dataset })?;
        for tier in nodes.cold_tiers().await? {
            eprintln!("  cold tier after the overwrites: files by level {:?}", tier.files_per_level);
        }
        let (before, mut last_written) = (compactions(nodes).await?, Instant::now());
        let (mut gets, mut device_reads) = (0, 0);
        while gets < 2 * GETS && last_written.elapsed() < MERGE_TIMEOUT {
            let sample = self.sample(nodes, WINDOW_GETS).await?;
            if sample.written_bytes >= WINDOW_WRITTEN_BYTES && sample.gets > 0 {
                gets += sample.gets;
                device_reads += sample.device_reads;
                last_written = Instant::now();
            }
        }
        eprintln!("{gets} cold GETs took {device_reads} device reads while the cold tiers were written");
        // A flush writes too, so only a completed compaction shows that one ran.
        while gets > 0 && compactions(nodes).await? <= before && last_written.elapsed() < BACKGROUND_TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
        let completed = compactions(nodes).await?.saturating_sub(before);
        eprintln!("{completed} compactions have completed");
        Ok(if completed == 0 { f64::NAN } else { device_reads as f64 / gets as f64 })
    }

    async fn sample(&mut self, nodes: &Nodes, gets: u64) -> Result<Sample> {
        let (dataset, served, before) = (self.dataset, served_cold(nodes).await, nodes.cold_traffic()?);
        let get = |position: u64| async move {
            let (key, value) = dataset.record(dataset.records - 1 - position % dataset.records);
            let found = nodes.client.get(key.clone()).await?;
            ensure!(found.is_some_and(|record| record.value == value), "{key:?} is missing or has a wrong value");
            anyhow::Ok(())
        };
        stream::iter(self.read..self.read + gets).map(get).buffer_unordered(CLIENTS).try_collect::<()>().await?;
        self.read += gets;
        let after = nodes.cold_traffic()?;
        Ok(Sample {
            gets: served_cold(nodes).await.saturating_sub(served).min(gets),
            device_reads: after.reads - before.reads,
            written_bytes: after.written_bytes - before.written_bytes,
        })
    }
}

async fn served_cold(nodes: &Nodes) -> u64 {
    nodes.statuses().await.iter().filter_map(|status| status.tiers.last()).map(|tier| tier.reads).sum()
}

async fn compactions(nodes: &Nodes) -> Result<u64> {
    Ok(nodes.cold_tiers().await?.iter().map(|tier| tier.compactions).sum())
}
