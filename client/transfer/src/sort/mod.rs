//! An external merge sort of keys and values, in which the last record of a key wins.
//!
//! One buffer fills while the previous one is sorted and spilled as a run. There is one merge pass, so the sorter is full when its
//! runs would take too much memory to merge, or half of the free scratch space.

mod merge;
mod run;
#[cfg(test)]
mod tests;

use std::{fs::File, io, sync::Arc};

use bytes::Bytes;
use thermocline_client::KeyRange;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

pub(crate) use self::merge::{Merge, SortedBatch};
use self::run::{Buffer, Run};

/// The most merges at once.
pub(crate) const MAX_MERGES: usize = 8;
const MERGE_MEMORY_BYTES: usize = 256 << 20;
const SAMPLES: usize = 4096;

pub(crate) struct Sorter {
    sorted: Sorted,
    buffer: Buffer,
    spilling: Option<JoinHandle<(Run, Buffer)>>,
    run_bytes: usize,
    scratch_bytes: u64,
    is_full: bool,
}

impl Sorter {
    /// Spills to an anonymous file in `$TMPDIR`, which disappears with the process.
    pub(crate) fn open(run_bytes: usize) -> io::Result<Self> {
        let file = tempfile::tempfile()?;
        let device = rustix::fs::fstatvfs(&file)?;
        let scratch_bytes = device.f_bavail.saturating_mul(device.f_frsize) / 2;
        if scratch_bytes < 4 * run_bytes as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(Self::new(file, run_bytes, scratch_bytes))
    }

    fn new(file: File, run_bytes: usize, scratch_bytes: u64) -> Self {
        let sorted = Sorted { file: Arc::new(file), runs: Vec::new() };
        Self { sorted, buffer: Buffer::default(), spilling: None, run_bytes, scratch_bytes, is_full: false }
    }

    /// Whether the caller must [`finish`](Self::finish) to stay within the bounds.
    pub(crate) const fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) async fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), JoinError> {
        self.buffer.push(key, value);
        if self.buffer.bytes() >= self.run_bytes { self.spill().await } else { Ok(()) }
    }

    pub(crate) async fn finish(mut self) -> Result<Sorted, JoinError> {
        self.spill().await?;
        self.await_spill().await?;
        Ok(self.sorted)
    }

    async fn spill(&mut self) -> Result<(), JoinError> {
        let empty = self.await_spill().await?;
        let mut buffer = std::mem::replace(&mut self.buffer, empty);
        let (file, runs) = (Arc::clone(&self.sorted.file), &self.sorted.runs);
        let offset = runs.last().map_or(0, |run| run.end);
        self.is_full = offset + 2 * self.run_bytes as u64 > self.scratch_bytes
            || runs.iter().any(|run| run.has_failed)
            || runs.iter().map(|run| run.memory_bytes).sum::<usize>() > MERGE_MEMORY_BYTES;
        self.spilling = Some(spawn_blocking(move || (buffer.spill(&file, offset), buffer)));
        Ok(())
    }

    /// Returns an empty buffer.
    async fn await_spill(&mut self) -> Result<Buffer, JoinError> {
        let Some(spilling) = self.spilling.take() else { return Ok(Buffer::default()) };
        let (run, buffer) = spilling.await?;
        self.sorted.runs.push(Arc::new(run));
        Ok(buffer)
    }
}

pub(crate) struct Sorted {
    file: Arc<File>,
    /// Oldest first.
    runs: Vec<Arc<Run>>,
}

impl Sorted {
    /// Includes the records that later ones replace.
    pub(crate) fn records(&self) -> u64 {
        self.runs.iter().map(|run| run.records).sum()
    }

    /// Ascending keys from the smallest to the largest, each with the approximate bytes up to the next.
    pub(crate) fn samples(&self) -> Vec<(Bytes, u64)> {
        let mut blocks: Vec<_> = self.runs.iter().flat_map(|run| &run.blocks).collect();
        blocks.sort_unstable_by(|left, right| left.first_key.cmp(&right.first_key));
        let mut samples = Vec::new();
        for group in blocks.chunks(blocks.len().div_ceil(SAMPLES).max(1)) {
            let bytes: usize = group.iter().map(|block| block.plain_bytes).sum();
            samples.push((Bytes::copy_from_slice(&group[0].first_key), bytes as u64));
        }
        let largest = self.runs.iter().filter_map(|run| run.last_key.clone()).max();
        samples.extend(largest.map(|key| (key, 0)));
        samples
    }

    /// A merge frees the scratch space behind it, so the ranges of all merges must be disjoint.
    pub(crate) fn merge(&self, range: KeyRange) -> Merge {
        Merge::new(Arc::clone(&self.file), &self.runs, range)
    }
}
