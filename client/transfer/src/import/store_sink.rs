//! A cluster as the target of an import.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use thermocline_backup::{Cluster, Monitor};
use thermocline_client::{Batch, Client, Error as ClientError, ErrorKind, KeyRange, Options, ScanOptions, prefix_end};
use thermocline_proto::{FIRST_OWN_KEY, v1::TypedRecord};
use thermocline_structures::split_point;
use tokio::time::Instant;

use super::{
    pipeline::BATCH_BYTES,
    records::{BatchSink, SortedSink},
    retry,
};
use crate::{interrupt::Interrupt, spool::record_weight};

/// Writes batches through a client, one part for each shard.
#[derive(Debug, Clone)]
pub struct StoreSink {
    client: Client,
    /// How long a batch is tried while nodes are unavailable.
    patience: Duration,
    /// Ends the tries.
    interrupt: Interrupt,
    /// See [`Self::sole_writer`].
    resends_unknown: bool,
    /// The bytes sent so far, if this is a [bulk load](Self::bulk).
    bulk_bytes: Option<Arc<AtomicU64>>,
    /// Whether the whole range of the sorted records was empty. No batch then needs a scan, whose snapshot would disturb ingests.
    was_vacant: Arc<AtomicBool>,
}

/// The changes of one batch are all plain or all typed.
#[derive(Debug, Clone)]
enum Change {
    /// A key, and its value where it is put and not deleted.
    Plain(Bytes, Option<Bytes>),
    Typed(Box<TypedRecord>),
}

impl Change {
    fn key(&self) -> &Bytes {
        match self {
            Self::Plain(key, _) => key,
            Self::Typed(record) => &record.key,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Plain(key, value) => (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64,
            Self::Typed(record) => record_weight(record) as u64,
        }
    }
}

enum Attempt {
    Done(u64),
    /// What was certainly not done, and why not.
    Refused(Vec<Change>, ClientError),
}

/// A smaller import stays in the fastest tier, and leaves no small files in the slowest.
const BULK_AFTER_BYTES: u64 = 4 << 20;
/// The batch size for sorted records that go among existing ones, whose clients would wait for a large batch.
const INTERLEAVED_RECORDS: usize = 500;
/// Bounds the calls that only make an import faster.
const OPTIONAL_CALL_TIME: Duration = Duration::from_secs(5);

impl StoreSink {
    /// Writes through `client`. Unless its timeout was changed, one call may take all of `patience`: a node whose fastest tier
    /// is full holds a write until it has evicted, and a write that timed out meanwhile could not safely be sent again.
    #[must_use]
    pub fn new(client: Client, patience: Duration, interrupt: Interrupt) -> Self {
        let is_default = client.timeout() == Options::default().timeout;
        let client = if is_default { client.with_timeout(patience.max(client.timeout())) } else { client };
        Self { client, patience, interrupt, resends_unknown: false, bulk_bytes: None, was_vacant: Arc::default() }
    }

    /// For keys that no other client writes: a batch whose outcome is unknown is sent again too. That happens when a shard
    /// splits while a node holds the batch back.
    #[must_use]
    pub fn sole_writer(self) -> Self {
        Self { resends_unknown: true, ..self }
    }

    /// Lets the records after the first 4 MiB bypass the faster tiers.
    #[must_use]
    pub fn bulk(self) -> Self {
        Self { bulk_bytes: Some(Arc::default()), ..self }
    }

    /// Deletes keys, as patiently as records are written.
    ///
    /// # Errors
    /// The last failure, when patience ran out or a person interrupted; at once where it is not known whether a batch was done.
    pub async fn delete(&self, keys: Vec<Bytes>) -> Result<(), ClientError> {
        self.patiently(keys.into_iter().map(|key| Change::Plain(key, None)).collect()).await.map(drop)
    }

    /// Sends again what a node certainly did not do. What it may have done is not: another client may have written the key
    /// since, and the second sending would undo that. Returns the result of the last [`send`](Self::send).
    async fn patiently(&self, mut changes: Vec<Change>) -> Result<u64, ClientError> {
        let give_up = Instant::now() + self.patience;
        loop {
            match self.once(changes).await? {
                Attempt::Done(length) => return Ok(length),
                Attempt::Refused(_, error) if self.interrupt.asked() => return Err(error),
                Attempt::Refused(left, error) => {
                    retry::pause(error, give_up).await?;
                    changes = left;
                }
            }
        }
    }

    /// Fails where it is not certain what was done, or trying again does not help.
    async fn once(&self, mut changes: Vec<Change>) -> Result<Attempt, ClientError> {
        let parts = match self.by_owner(&mut changes).await {
            Ok(parts) => parts,
            Err(error) if passes(&error) => return Ok(Attempt::Refused(changes, error)),
            Err(error) => return Err(error),
        };
        // All are waited for: one that is dropped on the way may have been done.
        let sent = join_all(parts.into_iter().map(async |part| (self.send(&part).await, part))).await;
        let (mut left, mut passing, mut final_error, mut length) = (Vec::new(), None, None, 0);
        for (outcome, part) in sent {
            match outcome {
                Ok(stored) => length = stored,
                Err(error) if passes(&error) || (self.resends_unknown && error.kind() == ErrorKind::OutcomeUnknown) => {
                    left.extend(part);
                    passing = Some(error);
                }
                Err(error) => final_error = Some(error),
            }
        }
        final_error
            .map_or_else(|| Ok(passing.map_or(Attempt::Done(length), |error| Attempt::Refused(left, error))), Err)
    }

    /// Writes the changes of one shard. Returns the length of the last one's collection, or 0.
    async fn send(&self, changes: &[Change]) -> Result<u64, ClientError> {
        let (mut plain, mut typed) = (Batch::with_capacity(changes.len()), Vec::new());
        for change in changes {
            match change {
                Change::Plain(key, Some(value)) => plain.push_put(key.clone(), value.clone()),
                Change::Plain(key, None) => plain.push_delete(key.clone()),
                Change::Typed(record) => typed.push(TypedRecord::clone(record)),
            }
        }
        let bytes: u64 = changes.iter().map(Change::bytes).sum();
        let sent = self.bulk_bytes.as_ref().map_or(0, |sent| sent.fetch_add(bytes, Ordering::Relaxed));
        let is_bulk = sent >= BULK_AFTER_BYTES;
        if !typed.is_empty() {
            Box::pin(self.client.import_records(&typed, is_bulk)).await
        } else if is_bulk {
            Box::pin(self.client.write_bulk(plain)).await.map(|_version| 0)
        } else {
            self.client.write(plain).await.map(|_version| 0)
        }
    }

    /// Whether a range is known to have no record.
    async fn is_vacant(&self, start: Bytes, end: Bytes) -> bool {
        let mut scan = self.client.scan(ScanOptions { start, end, reverse: false, limit: Some(1), keys_only: true });
        let first = tokio::time::timeout(OPTIONAL_CALL_TIME, Box::pin(scan.next())).await;
        matches!(first, Ok(Ok(None)))
    }

    /// The changes that may be one batch together: those of one shard. A failure leaves `changes` as they are.
    async fn by_owner(&self, changes: &mut Vec<Change>) -> Result<Vec<Vec<Change>>, ClientError> {
        if let Some(first) = changes.first() {
            let range = self.client.owned_with(first.key()).await?;
            if changes.iter().all(|change| range.contains(change.key())) {
                return Ok(vec![std::mem::take(changes)]);
            }
        }
        let mut parts: BTreeMap<Bytes, (KeyRange, Vec<Change>)> = BTreeMap::new();
        for change in &*changes {
            let key = change.key();
            if let Some((_, (range, part))) = parts.range_mut(..=key.clone()).next_back()
                && range.contains(key)
            {
                part.push(change.clone());
                continue;
            }
            let range = self.client.owned_with(key).await?;
            parts.entry(range.start().clone()).or_insert((range, Vec::new())).1.push(change.clone());
        }
        Ok(parts.into_values().map(|(_, part)| part).collect())
    }
}

/// Whether nothing was done, and it may work the next time.
fn passes(error: &ClientError) -> bool {
    error.kind() == ErrorKind::Unavailable
        // The ranges changed between grouping and sending: group again.
        || matches!(error, ClientError::BatchSpansShards { .. })
}

impl BatchSink for StoreSink {
    async fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<(), ClientError> {
        self.patiently(batch.into_iter().map(|(key, value)| Change::Plain(key, Some(value))).collect()).await.map(drop)
    }

    async fn write_typed(&self, batch: Vec<TypedRecord>) -> Result<u64, ClientError> {
        self.patiently(batch.into_iter().map(Box::new).map(Change::Typed).collect()).await
    }
}

impl SortedSink for StoreSink {
    async fn prepare(&self, samples: &[(Bytes, u64)]) -> Vec<(Bytes, u64)> {
        self.was_vacant.store(false, Ordering::Relaxed);
        let bytes: u64 = samples.iter().map(|(_, bytes)| bytes).sum();
        let ([(first, _), .., (last, _)], BULK_AFTER_BYTES..) = (samples, bytes) else { return Vec::new() };
        if let Some(sent) = &self.bulk_bytes {
            sent.fetch_max(BULK_AFTER_BYTES, Ordering::Relaxed);
        }
        let mut range = Bytes::new()..Bytes::new();
        if !self.is_vacant(Bytes::new(), Bytes::new()).await {
            range = Bytes::copy_from_slice(split_point(first))..prefix_end(split_point(last));
            if !self.is_vacant(range.start.clone(), range.end.clone()).await {
                return Vec::new();
            }
        }
        self.was_vacant.store(true, Ordering::Relaxed);
        if range.end.is_empty() {
            range.end = Bytes::from_static(FIRST_OWN_KEY);
        }
        let client = self.client.clone();
        let nodes = move || (0..client.nodes().len()).filter_map(|node| client.admin_channel(node)).collect();
        let cluster = Cluster::new(nodes, Monitor::new(OPTIONAL_CALL_TIME));
        let shards = Box::pin(cluster.spread(samples.to_vec(), range)).await.unwrap_or_else(|error| {
            tracing::info!(%error, "cannot split the shards in advance");
            Vec::new()
        });
        shards.into_iter().map(|(range, leader)| (range.start, leader)).collect()
    }

    async fn write_sorted(&self, batch: Vec<(Bytes, Bytes)>) -> Result<(), ClientError> {
        if batch.len() < 2
            || self.was_vacant.load(Ordering::Relaxed)
            || self.is_vacant(batch[0].0.clone(), batch[batch.len() - 1].0.clone()).await
        {
            return Box::pin(self.write(batch)).await;
        }
        let bytes: usize = batch.iter().map(|(key, value)| key.len() + value.len()).sum();
        let records = batch.len().div_ceil(bytes / BATCH_BYTES + 1).min(INTERLEAVED_RECORDS);
        for part in batch.chunks(records) {
            Box::pin(self.write(part.to_vec())).await?;
        }
        Ok(())
    }
}
