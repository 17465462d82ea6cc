//! The whole cluster's records.
//!
//! Every method finds the shards' leaders itself and retries whatever had no effect. If a write's response is lost, its shard
//! is asked for the outcome.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::operation::{self, Change, Kind, Obstacle, Outcome, Update, span_of};
use thermocline_shard::session::RequestId;
use thermocline_shard::transaction::{Failure, Shards};
use thermocline_structures::{elements_end, elements_start, split_point};

use crate::admission::until;
use crate::coordinator::{Coordinator, Isolation, error_of};
use crate::dispatcher::ReadLimit;
use crate::environment::{Feature, Node, Peers, Topology};
use crate::visibility::{Archive, ArchiveReader, STUBS_PER_FETCH, is_stub};
use crate::{Call, Context, Dispatcher, ErrorKind, KvError, RangeReader, Reader, Replicas, Result, Router};

/// How often an operation recalls stubs before it gives up. Only a concurrent archive run makes it need more than one.
const MAX_RECALLS: usize = 3;
/// A dynamic program finds its undeclared stubs one at a time.
const MAX_DYNAMIC_RECALLS: usize = 1024;
const V2_FEATURES: [Feature; 2] = [Feature::RequestCore, Feature::RedisProgramsV2];
/// Bounds the heads of collections that a read of versions holds.
const VERSIONS_PER_READ: usize = 64;
/// The records of one reclaim, archive or recall operation.
const LIST_RECORDS: usize = 1024;
const LIST_BYTES: usize = 1 << 20;

/// Reads and writes the records of all shards.
pub struct Store {
    dispatcher: Arc<Dispatcher>,
    coordinator: Arc<Coordinator>,
    archive: Archive,
}

impl Store {
    pub fn new(node: Arc<dyn Node>, topology: Arc<dyn Topology>, peers: Arc<dyn Peers>, reader: Reader) -> Self {
        let router = Arc::new(Router::new(topology, peers));
        let replicas = Replicas::new(Arc::clone(&node), Arc::clone(&router), reader);
        let dispatcher = Arc::new(Dispatcher::new(Arc::clone(&node), router, replicas));
        let archive = Archive::default();
        Self { coordinator: Coordinator::new(node, Arc::clone(&dispatcher), archive.clone()), dispatcher, archive }
    }

    pub fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    pub fn ranges(&self) -> RangeReader {
        self.dispatcher.replicas().reader().ranges()
    }

    /// Serves a call that another node has forwarded.
    pub async fn serve_peer(&self, context: &Context, call: &Call) -> Result<Outcome> {
        match call {
            Call::Coordinate(program) => Box::pin(self.coordinator.enqueue(program.clone(), context.attempt)).await,
            Call::Prefetch(prefetch) => {
                self.dispatcher.replicas().prefetch(&prefetch.keys);
                Ok(Outcome::Done(0))
            }
            call => self.dispatcher.dispatch(context, call).await,
        }
    }

    /// Ends the abandoned transactions of the shards that this node leads. Runs until it is dropped.
    pub async fn resolve_transactions(self: Arc<Self>) {
        self.coordinator.resolve_transactions().await;
    }

    /// Sets where the values of stubs come from. The reader must not own this store, or neither is ever dropped.
    pub fn set_archive(&self, reader: Arc<dyn ArchiveReader>) {
        self.archive.set(reader);
    }

    /// The values of stubs.
    pub fn archived(&self) -> &Archive {
        &self.archive
    }

    /// A linearizable read.
    pub async fn get(&self, key: Bytes) -> Result<Option<v1::DetailedRecord>> {
        Ok(self.inspect(&Context::unrouted(), key, None).await?.records.pop())
    }

    /// As [`get`](Self::get), for a read that is not a client's use of the record: it adds no heat.
    pub async fn peek(&self, key: Bytes) -> Result<Option<v1::DetailedRecord>> {
        if !self.dispatcher.has_feature(Feature::RequestCore) {
            return self.get(key).await;
        }
        let options = wire::ReadKeys { peek: true, ..wire::ReadKeys::default() };
        let mut record = self.dispatcher.read_all(&[key], &options, &mut ReadLimit::none()).await?.pop().flatten();
        self.archive.fill(record.as_mut_slice(), false).await?;
        Ok(record)
    }

    /// Reads one key. The page has its live record, if there is one.
    pub async fn inspect(&self, context: &Context, key: Bytes, read: Option<v1::ReadOptions>) -> Result<wire::Page> {
        let Outcome::Page(mut page) =
            self.dispatcher.dispatch(context, &Call::Get(wire::ReadKey { key, read })).await?
        else {
            return Err(ErrorKind::Internal.error("the shard's replica answered a read without records"));
        };
        self.archive.fill(&mut page.records, true).await?;
        Ok(page)
    }

    /// Reads the first keys, at least one, each at a moment of its own. Also returns the largest staleness.
    pub async fn get_each(
        &self,
        context: &Context,
        keys: &[Bytes],
        read: Option<v1::ReadOptions>,
    ) -> Result<(Vec<Option<v1::DetailedRecord>>, u64)> {
        let found = self.dispatcher.read_each(context, keys, read).await?;
        let staleness_ms = found.iter().map(|found| found.staleness_ms).max().unwrap_or(0);
        let mut records: Vec<_> = found.into_iter().map(|found| found.record).collect();
        if records.iter().flatten().any(is_stub) {
            Box::pin(self.archive.fill_some(records.iter_mut().flatten().collect(), true)).await?;
            records.truncate(records.iter().take_while(|record| !record.as_ref().is_some_and(is_stub)).count());
        }
        Ok((records, staleness_ms))
    }

    /// Reads the first keys, at least one, as if one after the other. A failure affects only the keys of its shard, or the stubs.
    pub async fn get_in_order(&self, keys: &[Bytes]) -> Vec<Result<Option<v1::DetailedRecord>>> {
        let mut results = self.dispatcher.read_in_order(keys).await;
        let has_stub =
            |result: &Result<Option<v1::DetailedRecord>>| matches!(result, Ok(Some(record)) if is_stub(record));
        if results.iter().any(has_stub) {
            match Box::pin(self.archive.fill_some(results.iter_mut().flatten().flatten().collect(), true)).await {
                Ok(()) => results.truncate(results.iter().position(has_stub).unwrap_or(usize::MAX)),
                Err(error) => {
                    results.iter_mut().filter(|result| has_stub(result)).for_each(|stub| *stub = Err(error.clone()))
                }
            }
        }
        results
    }

    /// The first `limit` live records of a range, elements included. They are not one snapshot. With `keys_only`, it adds no heat.
    pub async fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
        keys_only: bool,
    ) -> Result<Vec<v1::DetailedRecord>> {
        let mut records = self.dispatcher.scan(user_range(start, end)?, reverse, limit, keys_only).await?;
        if !keys_only {
            self.archived().fill(&mut records, false).await?;
        }
        Ok(records)
    }

    /// The number of live keys in a range, without elements and internal records. It is not one snapshot, and adds no heat.
    pub async fn count_keys(&self, start: &[u8], end: &[u8]) -> Result<u64> {
        self.dispatcher.count_keys(user_range(start, end)?).await
    }

    /// The first keys of ranges that cover all keys, each within one shard. The leaders confirm that, whereas the shard index lags.
    pub async fn shard_starts(&self) -> Result<Vec<Bytes>> {
        let (mut starts, mut ranges) = (Vec::new(), vec![user_range(b"", b"")?]);
        while let Some(range) = ranges.pop() {
            let page = wire::ReadPage { span: Some(span_of(&range)), limit: 1, keys_only: true, ..Default::default() };
            match self.dispatcher.call(&Call::Scan(page)).await {
                Ok(Outcome::Page(_)) => starts.push(Bytes::copy_from_slice(range.start())),
                Err(Failure::SpansShards(boundary)) => {
                    ranges.extend([range.from_key(&boundary), range.until_key(&boundary)]);
                }
                other => return Err(failure_of(other)),
            }
        }
        Ok(starts)
    }

    /// Applies all changes if all conditions hold, whichever shards the keys are in.
    pub async fn write(&self, conditions: Vec<v1::Condition>, changes: Vec<Change>) -> Result<v1::WriteResponse> {
        self.update(Update { conditions, changes }, None).await
    }

    /// As [`write`](Self::write). A request with an id is applied at most once.
    pub async fn update(&self, update: Update, request: Option<RequestId>) -> Result<v1::WriteResponse> {
        write_response(&self.coordinator.update(update, request).await?)
    }

    /// As [`update`](Self::update), for plain values without expiry. Within a shard it needs no feature. A routed request must stay
    /// within its shard.
    pub async fn update_plain(
        &self,
        context: &Context,
        update: Update,
        request: Option<RequestId>,
    ) -> Result<v1::WriteResponse> {
        let call = Call::Operation(operation::new(Kind::Update(update), request));
        let result = self.dispatcher.dispatch(context, &call).await;
        match (result, call) {
            (Err(error), Call::Operation(wire::Operation { kind: Some(Kind::Update(update)), .. }))
                if context.is_unrouted() && error.boundary().is_some() =>
            {
                // During an upgrade, the batch is refused as older nodes refuse it.
                self.dispatcher.await_feature(Feature::Operations).await.map_err(|_| error)?;
                let committed = until(context.deadline, Box::pin(self.coordinator.commit(update, request))).await;
                let late = "the transaction did not end before the deadline; it may still take effect";
                write_response(&committed.ok_or_else(|| ErrorKind::DeadlineExceeded.error(late))??)
            }
            (result, _) => write_response(&result?),
        }
    }

    pub async fn set_expiry(&self, set: wire::SetExpiry, request: Option<RequestId>) -> Result<v1::WriteResponse> {
        let outcome =
            self.recalling(&Call::Operation(operation::new(Kind::SetExpiry(set), request)), Isolation::Atomic).await?;
        write_response(
            &outcome.ok_or_else(|| ErrorKind::Internal.error("the coordinator declined a write of one key"))?,
        )
    }

    /// Deletes a range shard by shard, and returns the number of parts.
    pub async fn delete_range(&self, start: &[u8], end: &[u8]) -> Result<u32> {
        let (mut parts, mut ranges) = (0, self.sparing_collections(user_range(start, end)?).await?);
        while let Some(range) = ranges.pop() {
            match self.dispatcher.execute(operation::new(Kind::DeleteRange(span_of(&range)), None)).await {
                Ok(Outcome::Done(_)) => parts += 1,
                Err(Failure::SpansShards(boundary)) => {
                    ranges.extend([range.from_key(&boundary), range.until_key(&boundary)])
                }
                other if parts == 0 => return Err(failure_of(other)),
                other => {
                    let cause = failure_of(other);
                    return Err(cause
                        .kind()
                        .error(format!("only a part of the range was deleted: {}", cause.message())));
                }
            }
        }
        Ok(parts)
    }

    /// The parts of a range without the elements of collections whose heads lie just before it, as `k` does before `k\0`.
    async fn sparing_collections(&self, range: KeyRange) -> Result<Vec<KeyRange>> {
        let (start, mut parts) = (range.start(), vec![range.clone()]);
        for head in (split_point(start).len().max(1)..start.len()).map(|length| &start[..length]) {
            let found = self.scan(head, &[head, &[0]].concat(), false, 1, true).await?;
            if found.iter().any(|record| record.r#type() == v1::RecordType::Collection) {
                let (first, end) = (elements_start(head), elements_end(head));
                parts = parts.iter().flat_map(|part| [part.until_key(&first), part.from_key(&end)]).collect();
                parts.retain(has_keys);
            }
        }
        parts.retain(has_keys);
        Ok(parts)
    }

    /// Runs a Redis program and returns its reply. `None`, without effect, if a pipelined one is declined.
    pub async fn run(&self, program: wire::Program, isolation: Isolation) -> Result<Option<Bytes>> {
        reply_of(self.recalling(&Call::Operation(operation::new(Kind::Program(program), None)), isolation).await?)
    }

    /// As [`run`](Self::run), for a program that only reads.
    pub async fn query(&self, program: wire::Program, isolation: Isolation) -> Result<Option<Bytes>> {
        reply_of(self.recalling(&Call::Query(program), isolation).await?)
    }

    /// The version of each key, or `None` if it does not exist. It needs no archived value.
    pub async fn versions(&self, keys: &[Bytes]) -> Result<Vec<Option<u64>>> {
        self.summarize(keys, |record| record.version).await
    }

    /// As [`versions`](Self::versions), for any summary of a record. The record has a value only if it is a collection's head.
    pub async fn summarize<T>(&self, keys: &[Bytes], summary: fn(v1::DetailedRecord) -> T) -> Result<Vec<Option<T>>> {
        let (options, mut summaries) =
            (wire::ReadKeys { omit_plain_values: true, peek: true, ..wire::ReadKeys::default() }, Vec::new());
        for keys in keys.chunks(VERSIONS_PER_READ) {
            let records = self.dispatcher.read_all(keys, &options, &mut ReadLimit::none()).await?;
            summaries.extend(records.into_iter().map(|record| record.map(summary)));
        }
        Ok(summaries)
    }

    /// For each missing key, a number that changes when the key is written. It may also change after a failover, a split or a merge,
    /// or once the leader has evicted it. The cluster must [run version 2](Self::runs_v2_programs).
    pub async fn watch_tokens(&self, keys: &[Bytes]) -> Result<Vec<Option<u64>>> {
        self.dispatcher.watch_tokens(keys, false).await
    }

    /// Whether every node can run Redis programs of version 2.
    pub fn runs_v2_programs(&self) -> bool {
        V2_FEATURES.into_iter().all(|feature| self.dispatcher.has_feature(feature))
    }

    /// Whether every node can run Redis programs of version 3.
    pub fn runs_v3_programs(&self) -> bool {
        self.runs_v2_programs() && self.dispatcher.has_feature(Feature::RedisProgramsV3)
    }

    /// Waits for [`runs_v2_programs`](Self::runs_v2_programs) as long as a new cluster needs.
    pub async fn require_v2_programs(&self) -> Result<()> {
        for feature in V2_FEATURES {
            self.dispatcher.await_feature(feature).await?;
        }
        Ok(())
    }

    /// Waits for [`runs_v3_programs`](Self::runs_v3_programs) as long as a new cluster needs.
    pub async fn require_v3_programs(&self) -> Result<()> {
        self.require_v2_programs().await?;
        self.dispatcher.await_feature(Feature::RedisProgramsV3).await
    }

    /// Whether a leader may be of 0.2.0, which changes every watch token that it evicts.
    pub fn limits_watch_tokens(&self) -> bool {
        !self.dispatcher.has_feature(Feature::NodeSessions)
    }

    /// The attempts of cross-shard programs that a concurrent write has invalidated.
    pub fn conflicts(&self) -> u64 {
        self.coordinator.conflicts()
    }

    /// Makes a call, and first recalls the stubs that it needs.
    async fn recalling(&self, call: &Call, isolation: Isolation) -> Result<Option<Outcome>> {
        let is_dynamic =
            matches!(call, Call::Operation(wire::Operation { kind: Some(kind), .. }) if operation::is_dynamic(kind));
        for _ in 0..=if is_dynamic { MAX_DYNAMIC_RECALLS } else { MAX_RECALLS } {
            match self.coordinator.run(call, isolation).await? {
                Some(Outcome::Archived(stubs)) => {
                    let recalled = Box::pin(self.fetch_and_recall(stubs.records)).await;
                    recalled.map_err(|error| error_of(Failure::Refused(error)))?;
                }
                outcome => return Ok(outcome),
            }
        }
        Err(ErrorKind::ArchiveUnavailable.error("cannot recall the keys from the archive; nothing was written"))
    }

    async fn fetch_and_recall(&self, mut stubs: Vec<v1::Record>) -> Result<()> {
        while !stubs.is_empty() {
            let group = stubs[..stubs.len().min(STUBS_PER_FETCH)].to_vec();
            let fetched = self.archived().fetch_some(group, false).await?;
            stubs.drain(..fetched.len());
            self.recall(fetched).await?;
        }
        Ok(())
    }

    /// Deletes the expired records and the elements that still have these versions.
    pub async fn reclaim(&self, records: Vec<(Bytes, u64)>) -> Result<()> {
        self.for_records(Kind::Reclaim, without_values(records)).await
    }

    /// As [`reclaim`](Self::reclaim), for elements of dead generations. It does not wait for the locks of their heads.
    pub async fn reclaim_orphans(&self, elements: Vec<(Bytes, u64)>) -> Result<()> {
        self.for_records(|list| Kind::Reclaim(wire::RecordList { orphans: true, ..list }), without_values(elements))
            .await
    }

    /// Deletes the keys of one shard that still have these versions, and for which its leader counts at most `max_reads`. Returns
    /// them in ascending order. The cluster must [run version 3](Self::runs_v3_programs).
    pub async fn evict(&self, records: Vec<(Bytes, u64)>, max_reads: u8) -> Result<Vec<Bytes>> {
        let evict = wire::Evict { records: without_values(records), max_reads: max_reads.into() };
        match self.dispatcher.execute(operation::new(Kind::Evict(evict), None)).await {
            Ok(Outcome::Page(page)) => Ok(page.records.into_iter().map(|record| record.key).collect()),
            other => Err(failure_of(other)),
        }
    }

    /// Replaces the values that still have these versions with stubs. The archive must hold them.
    pub async fn archive(&self, records: Vec<(Bytes, u64)>) -> Result<()> {
        self.for_records(Kind::Archive, without_values(records)).await
    }

    /// Replaces the stubs that still have these versions with their values.
    pub async fn recall(&self, records: Vec<v1::Record>) -> Result<()> {
        self.for_records(Kind::Recall, records).await
    }

    async fn for_records(&self, kind: fn(wire::RecordList) -> Kind, mut records: Vec<v1::Record>) -> Result<()> {
        records.sort_by(|left, right| left.key.cmp(&right.key));
        let mut parts = vec![records.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let bytes: usize = part.iter().map(|record| record.key.len() + record.value.len()).sum();
            let middle = if part.len() > LIST_RECORDS || (part.len() > 1 && bytes > LIST_BYTES) {
                part.len() / 2
            } else {
                match self
                    .dispatcher
                    .execute(operation::new(kind(wire::RecordList { records: part.to_vec(), orphans: false }), None))
                    .await
                {
                    Ok(Outcome::Done(_)) => continue,
                    Err(Failure::SpansShards(boundary)) => part.partition_point(|record| record.key < boundary),
                    other => return Err(failure_of(other)),
                }
            };
            parts.extend([&part[middle..], &part[..middle]]);
        }
        Ok(())
    }
}

fn write_response(outcome: &Outcome) -> Result<v1::WriteResponse> {
    let obstacle = match *outcome {
        Outcome::Done(version) => return Ok(v1::WriteResponse { version, condition_failed: None }),
        Outcome::ConditionFailed(failed) => {
            return Ok(v1::WriteResponse { version: 0, condition_failed: Some(failed) });
        }
        Outcome::Obstacle(obstacle) => Obstacle::try_from(obstacle).ok(),
        _ => None,
    };
    Err(match obstacle {
        Some(Obstacle::Aborted) => {
            ErrorKind::Unavailable.error("the transaction timed out before it locked all keys; nothing was written")
        }
        Some(Obstacle::SessionExpired) => ErrorKind::Aborted
            .error("the outcome of an earlier attempt of this request is no longer known; this attempt wrote nothing"),
        Some(Obstacle::TooManyClients) => ErrorKind::Overloaded
            .error("the shard has reached its limit of client sessions; nothing was written; use fewer client ids"),
        Some(Obstacle::VersionsExhausted) => ErrorKind::Internal.error("the shard has exhausted its version numbers"),
        _ => failure_of(Ok(outcome.clone())),
    })
}

/// A client's range, which ends before the cluster's own keys.
fn user_range(start: &[u8], end: &[u8]) -> Result<KeyRange> {
    let end = if end.is_empty() { FIRST_OWN_KEY } else { end.min(FIRST_OWN_KEY) };
    KeyRange::new(start, end)
        .ok_or_else(|| ErrorKind::Invalid.error("the range ends before it starts, or starts at a reserved key"))
}

fn has_keys(range: &KeyRange) -> bool {
    range.end().is_none_or(|end| range.start() < end)
}

fn without_values(records: Vec<(Bytes, u64)>) -> Vec<v1::Record> {
    records.into_iter().map(|(key, version)| v1::Record { key, value: Bytes::new(), version }).collect()
}

fn reply_of(outcome: Option<Outcome>) -> Result<Option<Bytes>> {
    match outcome {
        Some(Outcome::Reply(reply)) => Ok(Some(reply)),
        Some(other) => Err(failure_of(Ok(other))),
        None => Ok(None),
    }
}

fn failure_of(result: Result<Outcome, Failure<KvError>>) -> KvError {
    match result {
        Ok(outcome) => {
            ErrorKind::Internal.error(format!("the shard refused the request: {:?}", operation::answer_of(&outcome)))
        }
        Err(failure) => failure.into(),
    }
}
