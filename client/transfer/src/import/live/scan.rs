//! One database in the pipeline. `SCAN` yields the names, and the writer reads each value as it copies it.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream::iter};
use redis::pipe;

use super::{copy::Copier, server::Connection};
use crate::{
    error::Stop,
    import::pipeline::{BATCH_BYTES, Entry, Import, Source, Writer},
};

/// The keys in flight of each batch.
const PIPELINE_DEPTH: usize = 32;
/// A larger `SCAN` would block the source for too long.
const MAX_SCAN_COUNT: usize = 10_000;

pub(super) async fn copy_database(
    import: &Import,
    source: &Connection,
    copiers: &Arc<[Copier]>,
    from: u64,
    to: u8,
) -> Result<(), Stop> {
    source.select(from).await?;
    for copier in copiers.iter() {
        copier.source.select(from).await?;
        copier.target.select(to.into()).await?;
    }
    let writer = Copiers { copiers: Arc::clone(copiers), batches: AtomicUsize::new(0), database: from };
    let mut scan = Scan { import, source, cursor: Some(0), page: BTreeSet::new(), weight: 0 };
    import.copy(&mut scan, Arc::new(writer)).await
}

struct Scan<'a> {
    import: &'a Import,
    source: &'a Connection,
    cursor: Option<u64>,
    /// Sorted keys batch by shard.
    page: BTreeSet<Vec<u8>>,
    /// Sizes are unknown, so the weight of a key spreads its page over all connections.
    weight: usize,
}

impl Source for Scan<'_> {
    type Content = ();

    async fn next_entry(&mut self) -> Result<Option<Entry<()>>, Stop> {
        while !self.import.interrupt.asked() {
            if let Some(key) = self.page.pop_first() {
                return Ok(Some(Entry::new(key.into(), self.weight, ())));
            }
            let Some(cursor) = self.cursor else { break };
            let count = MAX_SCAN_COUNT.min(self.import.batch_records * self.import.concurrency);
            let ((next, keys),): ((u64, Vec<Vec<u8>>),) =
                self.source.query(pipe().cmd("SCAN").arg(cursor).arg("COUNT").arg(count)).await?;
            self.weight = BATCH_BYTES / keys.len().div_ceil(self.import.concurrency.max(1)).max(1);
            (self.cursor, self.page) = ((next != 0).then_some(next), keys.into_iter().collect());
        }
        Ok(None)
    }
}

/// Gives each batch to the next pair of connections.
struct Copiers {
    copiers: Arc<[Copier]>,
    batches: AtomicUsize,
    database: u64,
}

impl Writer<()> for Copiers {
    async fn write_entries(&self, batch: Vec<Entry<()>>) -> Result<(), Stop> {
        let copier = &self.copiers[self.batches.fetch_add(1, Ordering::Relaxed) % self.copiers.len()];
        // SCAN can repeat a key, which must not be copied twice at once.
        let keys: BTreeSet<Bytes> = batch.into_iter().map(|entry| entry.key).collect();
        Ok(iter(keys)
            .map(Ok)
            .try_for_each_concurrent(PIPELINE_DEPTH, |key| copier.copy_key(self.database, key))
            .await?)
    }
}
