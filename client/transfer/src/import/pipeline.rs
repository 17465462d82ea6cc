//! The pipeline of every import: read entries from a source, batch them, and write several batches at once.
//!
//! Two batches in flight never hold the same key, so a later entry wins over an earlier one. When the source ends or fails, the
//! entries that it has yielded are still written.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::select_all;
use tokio::task::JoinHandle;

use crate::{
    error::{Stop, TransferError},
    interrupt::Interrupt,
    parse::Mark,
    tally::Tally,
};

/// A batch is closed when it holds so many bytes, whatever its count: well under what one message may carry.
pub(super) const BATCH_BYTES: usize = 1024 * 1024;
/// The weight of an entry that takes several requests.
pub(super) const SEVERAL_REQUESTS: usize = usize::MAX;
/// How to complete an import that cannot be resumed.
pub const RERUN: &str = "run the same command again to copy every key";

/// The settings that all imports share.
#[derive(Clone)]
pub struct Import {
    /// Put before every key.
    pub prefix: Bytes,
    /// Records of a batch.
    pub batch_records: usize,
    /// Batches in flight.
    pub concurrency: usize,
    /// How long a write is retried while nodes are unavailable.
    pub patience: Duration,
    /// Returns the Unix time in milliseconds.
    pub clock: fn() -> u64,
    /// Ends the source.
    pub interrupt: Interrupt,
    /// Receives the results.
    pub tally: Tally,
}

/// One key of a source.
pub(super) struct Entry<T> {
    pub key: Bytes,
    /// Counts towards [`BATCH_BYTES`].
    pub weight: usize,
    pub content: T,
    /// Its first line and its end, if it comes from a text file.
    pub line: u64,
    pub end: Mark,
}

impl<T> Entry<T> {
    pub(super) const fn new(key: Bytes, weight: usize, content: T) -> Self {
        Self { key, weight, content, line: 0, end: Mark::BEGIN }
    }
}

pub(super) trait Source {
    type Content: Send + 'static;

    /// Whether batches are acknowledged in order, so that an import can resume. An entry of [`SEVERAL_REQUESTS`] is then written
    /// while nothing else is in flight, so that no other failure leaves it incomplete.
    const IS_ORDERED: bool = false;

    /// The next entry, or `None` at the end. It may block, because batches are written by other tasks.
    async fn next_entry(&mut self) -> Result<Option<Entry<Self::Content>>, Stop>;

    /// Called for each batch that was written.
    fn acknowledge(&mut self, _entries: u64, _end: Mark) -> Result<(), Stop> {
        Ok(())
    }
}

pub(super) trait Writer<T>: Send + Sync + 'static {
    fn write_entries(&self, batch: Vec<Entry<T>>) -> impl Future<Output = Result<(), Stop>> + Send;
}

impl Import {
    /// Writes all entries of `source`.
    pub(super) async fn copy<S: Source>(
        &self,
        source: &mut S,
        writer: Arc<impl Writer<S::Content>>,
    ) -> Result<(), Stop> {
        let mut pipeline =
            Pipeline { import: self, source, writer, batch: Vec::new(), weight: 0, in_flight: Vec::new() };
        let ended = loop {
            match pipeline.source.next_entry().await {
                Ok(Some(entry)) => pipeline.push(entry).await?,
                ended => break ended.map(drop),
            }
        };
        pipeline.flush().await?;
        pipeline.drain(0).await.and(ended)
    }

    /// The error of an import that cannot be resumed.
    pub(super) fn incomplete(&self, cause: Stop) -> TransferError {
        let advice = if matches!(cause, Stop::Rdb { .. }) { "correct the cause and import it again" } else { RERUN };
        TransferError::Incomplete { cause: Box::new(cause), records: self.tally.counts().records, advice }
    }
}

struct InFlight {
    task: JoinHandle<Result<(), Stop>>,
    keys: HashSet<Bytes>,
    entries: u64,
    end: Mark,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Pipeline<'a, S: Source, W> {
    import: &'a Import,
    source: &'a mut S,
    writer: Arc<W>,
    batch: Vec<Entry<S::Content>>,
    weight: usize,
    in_flight: Vec<InFlight>,
}

impl<S: Source, W: Writer<S::Content>> Pipeline<'_, S, W> {
    async fn push(&mut self, entry: Entry<S::Content>) -> Result<(), Stop> {
        if self.weight.saturating_add(entry.weight) > BATCH_BYTES {
            self.flush().await?;
        }
        self.weight += entry.weight;
        self.batch.push(entry);
        if self.weight > BATCH_BYTES || self.batch.len() >= self.import.batch_records {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Stop> {
        let (batch, weight) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.weight));
        let Some(end) = batch.last().map(|entry| entry.end) else { return Ok(()) };
        let keys: HashSet<Bytes> = batch.iter().map(|entry| entry.key.clone()).collect();
        let is_exclusive = S::IS_ORDERED && weight == SEVERAL_REQUESTS;
        let waits = is_exclusive || self.in_flight.iter().any(|flight| !flight.keys.is_disjoint(&keys));
        self.drain(if waits { 0 } else { self.import.concurrency.saturating_sub(1) }).await?;

        let (writer, entries) = (Arc::clone(&self.writer), batch.len() as u64);
        let task = tokio::spawn(async move { writer.write_entries(batch).await });
        self.in_flight.push(InFlight { task, keys, entries, end });
        if is_exclusive { self.drain(0).await } else { Ok(()) }
    }

    /// Waits until at most `allowed` batches are in flight.
    async fn drain(&mut self, allowed: usize) -> Result<(), Stop> {
        while self.in_flight.len() > allowed {
            let awaited = self.in_flight.iter_mut().take(if S::IS_ORDERED { 1 } else { usize::MAX });
            let (written, index, _) = select_all(awaited.map(|flight| &mut flight.task)).await;
            let flight = self.in_flight.remove(index);
            written??;
            self.source.acknowledge(flight.entries, flight.end)?;
        }
        Ok(())
    }
}
