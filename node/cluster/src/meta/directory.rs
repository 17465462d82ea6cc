//! The cluster's own records, in the meta group: which shard owns which keys, and the numbers that were given out.
//!
//! They are ordinary records of an ordinary shard, at the end of the key space, and are read and written like any others; so
//! they survive whatever other records survive. The index is a help to find shards: what holds is a shard's own log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use prost::Message;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::{FIRST_OWN_KEY, v1::condition::Expected};
use thermocline_shard::NodeId;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::membership::{Book, FeatureNames};
use crate::transport::{Lines, within};

/// How long one call may take, and how often it is made.
const CALL: Duration = Duration::from_secs(2);
const ROUNDS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(200);
/// Somebody else changed the record meanwhile; more often than that in a row, something is wrong.
const RACES: u32 = 50;
/// Shards that are looked at, for whether they are parts of another one now. One is absorbed at a time.
const ABSORBED_AT_ONCE: u64 = 16;
/// The widest bound that a stale read accepts.
const MAX_STALENESS_MS: u64 = 3_600_000;

/// Why the meta group did not answer.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Nobody told where it is.
    #[error(
        "the location of the meta shard is not known yet; check that the cluster is initialized and that the seeds \
         are correct"
    )]
    Unknown,
    /// None of its nodes answered.
    #[error("the meta shard is unavailable")]
    Silent(#[source] Box<Status>),
    /// A record is not what was written.
    #[error("a record of the meta shard is corrupt: {0}")]
    Damaged(&'static str),
    /// Others were always faster.
    #[error("an update of a meta shard record conflicted with concurrent writes {RACES} times")]
    Raced,
}

const INVALID_ENTRY: DirectoryError = DirectoryError::Damaged("invalid shard index entry");
/// The record of the next free id.
const COUNTER: &[u8] = b"next";
const FEATURES: &[u8] = b"features";
/// Exists if the build that bootstrapped the cluster had leader leases.
const LEASES: &[u8] = b"leases";

pub(crate) fn own_key(name: &[u8]) -> Bytes {
    [FIRST_OWN_KEY, name].concat().into()
}

fn decode_entry(value: Bytes) -> Result<wire::IndexedShard, DirectoryError> {
    wire::IndexedShard::decode(value).map_err(|_| INVALID_ENTRY)
}

/// Where the shard is that begins at a key.
fn index_key(start: &[u8]) -> Bytes {
    [FIRST_OWN_KEY, b"range/", start].concat().into()
}

/// The cluster's own records.
#[derive(Clone)]
pub struct Directory {
    book: Arc<Book>,
    lines: Lines,
    /// Whether scans are stale reads.
    is_stale: bool,
}

impl Directory {
    /// The directory of the cluster that a book is of.
    pub const fn new(book: Arc<Book>, lines: Lines) -> Self {
        Self { book, lines, is_stale: false }
    }

    /// Gives out numbers that nobody else is given: the first of `count`.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn allocate(&self, count: u64) -> Result<u64, DirectoryError> {
        for _ in 0..RACES {
            // After a recovery, the counter may be behind or gone.
            let floor = self.book.fence().map(|fence| fence.reserved_ids().end);
            let Some(found) = self.get(own_key(COUNTER)).await? else {
                let first = floor.ok_or(DirectoryError::Damaged("the id counter is missing"))?;
                self.put_if(own_key(COUNTER), first.to_be_bytes().to_vec().into(), Expected::Absent(true)).await?;
                continue;
            };
            let next = found.value.as_ref().try_into().map(u64::from_be_bytes);
            let next = next.map_err(|_| DirectoryError::Damaged("the id counter is not 8 bytes long"))?;
            let next = next.max(floor.unwrap_or_default());
            let after = (next + count).to_be_bytes().to_vec().into();
            if self.put_if(own_key(COUNTER), after, Expected::VersionEquals(found.version)).await? {
                return Ok(next);
            }
        }
        Err(DirectoryError::Raced)
    }

    /// Writes the first number there is, and a new cluster's defaults, once.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn begin(&self, first: u64) -> Result<(), DirectoryError> {
        if self.get(own_key(COUNTER)).await?.is_none() {
            self.put_if(own_key(LEASES), Bytes::new(), Expected::Absent(true)).await?;
        }
        self.put_if(own_key(COUNTER), first.to_be_bytes().to_vec().into(), Expected::Absent(true)).await.map(drop)
    }

    /// Whether a node without `readConfirmation` uses leases.
    pub(crate) async fn defaults_to_leases(&self) -> Result<bool, DirectoryError> {
        Ok(self.get(own_key(LEASES)).await?.is_some())
    }

    /// The features that the cluster has enabled.
    pub(crate) async fn features(&self) -> Result<FeatureNames, DirectoryError> {
        self.enable_features(&FeatureNames::new()).await
    }

    /// Adds to the enabled features, and returns all of them.
    pub(crate) async fn enable_features(&self, agreed: &FeatureNames) -> Result<FeatureNames, DirectoryError> {
        for _ in 0..RACES {
            let found = self.get(own_key(FEATURES)).await?;
            let expected =
                found.as_ref().map_or(Expected::Absent(true), |found| Expected::VersionEquals(found.version));
            let list = wire::FeatureList::decode(found.map(|found| found.value).unwrap_or_default());
            let list = list.map_err(|_| DirectoryError::Damaged("the enabled features"))?;
            let enabled: FeatureNames = list.names.into_iter().collect();
            if enabled.is_superset(agreed) {
                return Ok(enabled);
            }
            let enabled = &enabled | agreed;
            let list = wire::FeatureList { names: enabled.iter().cloned().collect() };
            if self.put_if(own_key(FEATURES), list.encode_to_vec().into(), expected).await? {
                return Ok(enabled);
            }
        }
        Err(DirectoryError::Raced)
    }

    /// Writes down where a shard is, unless something newer is there.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn publish(&self, route: &wire::IndexedShard) -> Result<(), DirectoryError> {
        let start = route.route.as_ref().map(|route| route.start.clone()).unwrap_or_default();
        for _ in 0..RACES {
            let found = self.get(index_key(&start)).await?;
            let expected = match &found {
                None => Expected::Absent(true),
                Some(found) => {
                    let known = decode_entry(found.value.clone())?;
                    if !is_newer(route, &known) {
                        return Ok(());
                    }
                    Expected::VersionEquals(found.version)
                }
            };
            if self.put_if(index_key(&start), route.encode_to_vec().into(), expected).await? {
                return Ok(());
            }
        }
        Err(DirectoryError::Raced)
    }

    /// Removes what is written down of shards that are parts of this one now.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn forget_absorbed(&self, by: &v1::ShardRoute) -> Result<(), DirectoryError> {
        let behind = [index_key(&by.start).as_ref(), &[0]].concat();
        let end = if by.end.is_empty() { [FIRST_OWN_KEY, b"range0"].concat().into() } else { index_key(&by.end) };
        // A recovered shard can replace any number of others.
        let limit = if self.book.fence().is_some() { 0 } else { ABSORBED_AT_ONCE };
        for record in self.scan(behind.into(), end, false, limit).await? {
            let known = decode_entry(record.value)?;
            // A newer one has split off since.
            if known.route.is_some_and(|known| known.epoch < by.epoch) {
                let mutation = v1::mutation::Kind::Delete(v1::mutation::Delete { key: record.key.clone() });
                self.write_if(record.key, Expected::VersionEquals(record.version), mutation).await?;
            }
        }
        Ok(())
    }

    /// The shards from the one that owns a key on, as far as they are written down.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn shards_from(&self, key: &[u8], limit: u64) -> Result<Vec<v1::ShardRoute>, DirectoryError> {
        let behind = [index_key(key).as_ref(), &[0]].concat();
        let first = self.scan(index_key(&[]), behind.into(), true, 1).await?;
        let from = first.first().map_or_else(|| index_key(key), |record| record.key.clone());
        let end = [FIRST_OWN_KEY, b"range0"].concat();
        let found = self.scan(from, end.into(), false, limit).await?;
        found.into_iter().map(|record| decode_entry(record.value)?.route.ok_or(INVALID_ENTRY)).collect()
    }

    /// As [`shards_from`](Self::shards_from), from any data replica of the meta shard. It needs no quorum, and may be outdated.
    pub(super) async fn stale_shards_from(&self, key: &[u8], limit: u64) -> Option<Vec<v1::ShardRoute>> {
        let stale = Self { is_stale: true, ..self.clone() };
        stale.shards_from(key, limit).await.ok()
    }

    /// The shard that owns a key, as it is written down.
    ///
    /// # Errors
    /// When the meta group does not answer.
    pub async fn shard_at(&self, key: &[u8]) -> Result<Option<wire::IndexedShard>, DirectoryError> {
        let behind = [index_key(key).as_ref(), &[0]].concat();
        let found = self.scan(index_key(&[]), behind.into(), true, 1).await?;
        found.into_iter().next().map(|record| decode_entry(record.value)).transpose()
    }

    #[inline(never)]
    pub(crate) fn get(&self, key: Bytes) -> BoxFuture<'_, Result<Option<v1::Record>, DirectoryError>> {
        Box::pin(async move {
            let ask = |mut kv: KvClient<Channel>| {
                let request = v1::GetRequest { header: Some(header()), key: key.clone(), read: None };
                async move { Ok(kv.get(within(request, CALL)).await?.into_inner().record) }
            };
            self.call(ask).await
        })
    }

    /// Whether it was written.
    async fn put_if(&self, key: Bytes, value: Bytes, expected: Expected) -> Result<bool, DirectoryError> {
        let put = v1::mutation::Put { key: key.clone(), value };
        self.write_if(key, expected, v1::mutation::Kind::Put(put)).await
    }

    /// Whether it was written.
    async fn write_if(
        &self,
        key: Bytes,
        expected: Expected,
        mutation: v1::mutation::Kind,
    ) -> Result<bool, DirectoryError> {
        self.write(&[v1::Condition { key, expected: Some(expected) }], &[v1::Mutation { kind: Some(mutation) }]).await
    }

    /// Returns whether the conditions held.
    #[inline(never)]
    pub(crate) fn write<'a>(
        &'a self,
        conditions: &'a [v1::Condition],
        mutations: &'a [v1::Mutation],
    ) -> BoxFuture<'a, Result<bool, DirectoryError>> {
        Box::pin(async move {
            let ask = |mut kv: KvClient<Channel>| {
                let (conditions, mutations) = (conditions.to_vec(), mutations.to_vec());
                // Without a number: sent twice, the second one finds its condition not to hold, which is looked at again.
                let request = v1::WriteRequest { header: Some(header()), conditions, mutations, durability: 0 };
                async move { Ok(kv.write(within(request, CALL)).await?.into_inner().condition_failed.is_none()) }
            };
            self.call(ask).await
        })
    }

    #[inline(never)]
    fn scan(
        &self,
        start: Bytes,
        end: Bytes,
        reverse: bool,
        limit: u64,
    ) -> BoxFuture<'_, Result<Vec<v1::Record>, DirectoryError>> {
        Box::pin(async move {
            let stale =
                v1::ReadOptions { consistency: v1::Consistency::Stale.into(), max_staleness_ms: MAX_STALENESS_MS };
            let read = self.is_stale.then_some(stale);
            let ask = |mut kv: KvClient<Channel>| {
                let (start, end) = (start.clone(), end.clone());
                let request =
                    v1::ScanRequest { header: Some(header()), start, end, reverse, limit, keys_only: false, read };
                async move {
                    let mut stream = kv.scan(within(request, CALL)).await?.into_inner();
                    let mut records = Vec::new();
                    while let Some(chunk) = stream.message().await? {
                        records.extend(chunk.records);
                    }
                    Ok(records)
                }
            };
            if self.is_stale { self.race(ask).await } else { self.call(ask).await }
        })
    }

    /// Calls all nodes of the meta shard at once, and returns the first success.
    async fn race<T, Answer>(&self, ask: impl Fn(KvClient<Channel>) -> Answer) -> Result<T, DirectoryError>
    where
        Answer: Future<Output = Result<T, Status>>,
    {
        let mut calls: FuturesUnordered<Answer> =
            self.book.meta_nodes().into_iter().filter_map(|node| self.lines.kv(node).ok()).map(ask).collect();
        let mut error = DirectoryError::Unknown;
        while let Ok(Some(result)) = tokio::time::timeout(CALL, calls.next()).await {
            match result {
                Ok(answer) => return Ok(answer),
                Err(status) => error = DirectoryError::Silent(Box::new(status)),
            }
        }
        Err(error)
    }

    /// Asks the nodes of the meta group, one after the other, until one answers.
    async fn call<T, Answer>(&self, ask: impl Fn(KvClient<Channel>) -> Answer) -> Result<T, DirectoryError>
    where
        Answer: Future<Output = Result<T, Status>>,
    {
        let mut last = None;
        for round in 0..ROUNDS {
            let nodes: Vec<NodeId> = self.book.meta_nodes();
            for node in nodes {
                let Ok(kv) = self.lines.kv(node) else { continue };
                match tokio::time::timeout(CALL, ask(kv)).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(status)) if status.code() == Code::InvalidArgument => {
                        return Err(DirectoryError::Silent(Box::new(status)));
                    }
                    Ok(Err(status)) => last = Some(status),
                    Err(_) => last = Some(Status::deadline_exceeded(format!("{node} did not respond within {CALL:?}"))),
                }
            }
            if round + 1 < ROUNDS {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Err(last.map_or(DirectoryError::Unknown, |status| DirectoryError::Silent(Box::new(status))))
    }
}

/// Whether what a leader says is newer than what is written down. Whoever gets a key has a newer epoch than all who had it before.
fn is_newer(said: &wire::IndexedShard, known: &wire::IndexedShard) -> bool {
    let of = |indexed: &wire::IndexedShard| indexed.route.as_ref().map(|route| (route.shard, route.epoch));
    match (of(said), of(known)) {
        (Some((shard, epoch)), Some((other, then))) if shard != other => epoch > then,
        (said_of, known_of) => {
            let epoch = |of: Option<(u64, u64)>| of.map(|(_, epoch)| epoch);
            (epoch(said_of), said.members_changed_at) > (epoch(known_of), known.members_changed_at)
        }
    }
}

fn header() -> v1::RequestHeader {
    v1::RequestHeader { own_keys: true, ..v1::RequestHeader::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexed(shard: u64, epoch: u64, members_changed_at: u64) -> wire::IndexedShard {
        let route = v1::ShardRoute { shard, epoch, ..v1::ShardRoute::default() };
        wire::IndexedShard { route: Some(route), members_changed_at }
    }

    #[test]
    fn what_is_written_down_is_replaced_by_what_is_newer_alone() {
        assert!(is_newer(&indexed(1, 4, 0), &indexed(1, 3, 9)));
        assert!(is_newer(&indexed(1, 3, 10), &indexed(1, 3, 9)));
        assert!(!is_newer(&indexed(1, 3, 9), &indexed(1, 3, 9)));
        // Indices of two logs say nothing of each other.
        assert!(is_newer(&indexed(2, 4, 1), &indexed(1, 3, 9)));
        assert!(!is_newer(&indexed(1, 3, 9), &indexed(2, 4, 1)), "it is a part of another one by now");
    }
}
