//! The whole cluster's records, for the parts of a node that are not gRPC handlers of Kv.
//!
//! Every method finds the shards' leaders itself and retries whatever had no effect. A write whose outcome is unknown is never
//! repeated.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::shard_call::Kind as Call;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::operation::{self, Change, Kind, Outcome, Update, span_of};
use thermocline_shard::session::RequestId;
use thermocline_shard::transaction::{Failure, Shards};
use thermocline_structures::{elements_end, elements_start, split_point};
use tonic::Status;

pub(crate) use crate::service::kv::visibility::ArchiveReader;
use crate::service::kv::visibility::{Archive, STUBS_PER_FETCH};
use crate::service::kv::{ShardPlane, status_of};

/// How often an operation recalls stubs before it gives up. Only a concurrent archive run makes it need more than one.
const MAX_RECALLS: usize = 3;
/// The records of one reclaim, archive or recall operation.
const LIST_RECORDS: usize = 1024;
const LIST_BYTES: usize = 1 << 20;

/// Reads and writes the records of all shards.
pub(crate) struct Store {
    plane: Arc<ShardPlane>,
}

impl Store {
    pub(crate) const fn new(plane: Arc<ShardPlane>) -> Self {
        Self { plane }
    }

    /// Sets where the values of stubs come from. The reader must not own this store, or neither is ever dropped.
    pub(crate) fn set_archive(&self, reader: Arc<dyn ArchiveReader>) {
        self.plane.set_archive(reader);
    }

    /// The values of stubs.
    pub(crate) fn archived(&self) -> &Archive {
        &self.plane.archive
    }

    /// A linearizable read.
    pub(crate) async fn get(&self, key: Bytes) -> Result<Option<v1::DetailedRecord>, Status> {
        Ok(self.plane.inspect(v1::GetRequest { key, ..v1::GetRequest::default() }).await?.records.pop())
    }

    /// Reads the first of some keys in their order, behind one read barrier. It stops at a stub, and reads none if the keys span shards.
    pub(crate) async fn get_leading(&self, keys: Vec<Bytes>) -> Result<Vec<Option<v1::DetailedRecord>>, Status> {
        match self.plane.call(&Call::GetMany(wire::ReadKeys { keys })).await {
            Ok(Outcome::Page(page)) => {
                let stored = page.records.into_iter().take_while(|record| record.r#type() != v1::RecordType::Archived);
                Ok(stored.map(|record| (record.version != 0).then_some(record)).collect())
            }
            Err(Failure::SpansShards(_)) => Ok(Vec::new()),
            other => Err(failure_of(other)),
        }
    }

    /// The first `limit` live records of a range, elements included. They are not one snapshot.
    pub(crate) async fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
        keys_only: bool,
    ) -> Result<Vec<v1::DetailedRecord>, Status> {
        let (mut records, mut ranges) = (Vec::new(), vec![user_range(start, end)?]);
        while records.len() < limit
            && let Some(range) = ranges.pop()
        {
            if !has_keys(&range) {
                continue;
            }
            let page = wire::ReadPage {
                span: Some(span_of(&range)),
                reverse,
                limit: (limit - records.len()) as u64,
                keys_only,
            };
            match self.plane.call(&Call::Scan(page)).await {
                Ok(Outcome::Page(page)) => {
                    records.extend(page.records);
                    ranges.extend(page.rest.as_ref().and_then(operation::range_of));
                }
                Err(Failure::SpansShards(boundary)) => {
                    let (left, right) = (range.until_key(&boundary), range.from_key(&boundary));
                    ranges.extend(if reverse { [left, right] } else { [right, left] });
                }
                other => return Err(failure_of(other)),
            }
        }
        if !keys_only {
            self.archived().fill(&mut records, false).await?;
        }
        Ok(records)
    }

    /// The first keys of ranges that cover all keys, each within one shard. The leaders confirm that, whereas the shard index lags.
    pub(crate) async fn shard_starts(&self) -> Result<Vec<Bytes>, Status> {
        let (mut starts, mut ranges) = (Vec::new(), vec![user_range(b"", b"")?]);
        while let Some(range) = ranges.pop() {
            let page = wire::ReadPage { span: Some(span_of(&range)), reverse: false, limit: 1, keys_only: true };
            match self.plane.call(&Call::Scan(page)).await {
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
    pub(crate) async fn write(
        &self,
        conditions: Vec<v1::Condition>,
        changes: Vec<Change>,
    ) -> Result<v1::WriteResponse, Status> {
        self.plane.update(Update { conditions, changes }, None).await
    }

    pub(crate) async fn set_expiry(
        &self,
        set: wire::SetExpiry,
        request: Option<RequestId>,
    ) -> Result<v1::WriteResponse, Status> {
        let key = set.key.clone();
        let outcome = self.recalling(&Call::Operation(operation::new(Kind::SetExpiry(set), request))).await;
        self.plane.write_response(&outcome.map_err(status_of)?, &key)
    }

    /// Deletes a range shard by shard, and returns the number of parts.
    pub(crate) async fn delete_range(&self, start: &[u8], end: &[u8]) -> Result<u32, Status> {
        let (mut parts, mut ranges) = (0, self.sparing_collections(user_range(start, end)?).await?);
        while let Some(range) = ranges.pop() {
            match self.plane.execute(operation::new(Kind::DeleteRange(span_of(&range)), None)).await {
                Ok(Outcome::Done(_)) => parts += 1,
                Err(Failure::SpansShards(boundary)) => {
                    ranges.extend([range.from_key(&boundary), range.until_key(&boundary)])
                }
                other if parts == 0 => return Err(failure_of(other)),
                other => {
                    let cause = failure_of(other);
                    return Err(Status::new(
                        cause.code(),
                        format!("only a part of the range was deleted: {}", cause.message()),
                    ));
                }
            }
        }
        Ok(parts)
    }

    /// The parts of a range without the elements of collections whose heads lie just before it, as `k` does before `k\0`.
    async fn sparing_collections(&self, range: KeyRange) -> Result<Vec<KeyRange>, Status> {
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

    /// Runs a program at apply and returns its reply. `None`, without effect, if its keys span shards.
    pub(crate) async fn run(&self, keys: Vec<Bytes>, code: Bytes) -> Result<Option<Bytes>, Status> {
        reply_of(
            self.recalling(&Call::Operation(operation::new(Kind::Program(wire::Program { keys, code }), None))).await,
        )
    }

    /// As [`run`](Self::run), for a program that only reads.
    pub(crate) async fn query(&self, keys: Vec<Bytes>, code: Bytes) -> Result<Option<Bytes>, Status> {
        reply_of(self.recalling(&Call::Query(wire::Program { keys, code })).await)
    }

    /// Makes a call, and first recalls the stubs that it needs.
    async fn recalling(&self, call: &Call) -> Result<Outcome, Failure<Status>> {
        for _ in 0..=MAX_RECALLS {
            match self.plane.call(call).await? {
                Outcome::Archived(stubs) => {
                    Box::pin(self.fetch_and_recall(stubs.records)).await.map_err(Failure::Refused)?
                }
                outcome => return Ok(outcome),
            }
        }
        Err(Failure::Refused(Status::unavailable("cannot recall the keys from the archive; nothing was written")))
    }

    async fn fetch_and_recall(&self, mut stubs: Vec<v1::Record>) -> Result<(), Status> {
        while !stubs.is_empty() {
            let group = stubs[..stubs.len().min(STUBS_PER_FETCH)].to_vec();
            let fetched = self.archived().fetch_some(group, false).await?;
            stubs.drain(..fetched.len());
            self.recall(fetched).await?;
        }
        Ok(())
    }

    /// Deletes the expired records and the elements that still have these versions.
    pub(crate) async fn reclaim(&self, records: Vec<(Bytes, u64)>) -> Result<(), Status> {
        self.for_records(Kind::Reclaim, without_values(records)).await
    }

    /// Replaces the values that still have these versions with stubs. The archive must hold them.
    pub(crate) async fn archive(&self, records: Vec<(Bytes, u64)>) -> Result<(), Status> {
        self.for_records(Kind::Archive, without_values(records)).await
    }

    /// Replaces the stubs that still have these versions with their values.
    pub(crate) async fn recall(&self, records: Vec<v1::Record>) -> Result<(), Status> {
        self.for_records(Kind::Recall, records).await
    }

    async fn for_records(
        &self,
        kind: fn(wire::RecordList) -> Kind,
        mut records: Vec<v1::Record>,
    ) -> Result<(), Status> {
        records.sort_by(|left, right| left.key.cmp(&right.key));
        let mut parts = vec![records.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let bytes: usize = part.iter().map(|record| record.key.len() + record.value.len()).sum();
            let middle = if part.len() > LIST_RECORDS || (part.len() > 1 && bytes > LIST_BYTES) {
                part.len() / 2
            } else {
                match self.plane.execute(operation::new(kind(wire::RecordList { records: part.to_vec() }), None)).await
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

/// A client's range, which ends before the cluster's own keys.
fn user_range(start: &[u8], end: &[u8]) -> Result<KeyRange, Status> {
    let end = if end.is_empty() { FIRST_OWN_KEY } else { end.min(FIRST_OWN_KEY) };
    KeyRange::new(start, end)
        .ok_or_else(|| Status::invalid_argument("the range ends before it starts, or starts at a reserved key"))
}

fn has_keys(range: &KeyRange) -> bool {
    range.end().is_none_or(|end| range.start() < end)
}

fn without_values(records: Vec<(Bytes, u64)>) -> Vec<v1::Record> {
    records.into_iter().map(|(key, version)| v1::Record { key, value: Bytes::new(), version }).collect()
}

fn reply_of(result: Result<Outcome, Failure<Status>>) -> Result<Option<Bytes>, Status> {
    match result {
        Ok(Outcome::Reply(reply)) => Ok(Some(reply)),
        Err(Failure::SpansShards(_)) => Ok(None),
        other => Err(failure_of(other)),
    }
}

fn failure_of(result: Result<Outcome, Failure<Status>>) -> Status {
    match result {
        Ok(outcome) => Status::internal(format!("the shard refused the request: {:?}", operation::answer_of(&outcome))),
        Err(failure) => status_of(failure),
    }
}
