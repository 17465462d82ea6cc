//! BatchGet. An unrouted request is split at shard boundaries as they are discovered, and its parts are read concurrently.
//! If the response turns out to be large, they are read again, one after the other.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::{MAX_RESPONSE_METADATA, v1};
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::attempts::{Access, Attempts};
use super::forward::within;
use super::read::{Source, hull};
use super::{Routed, ShardPlane, misrouted};
use crate::byte_bound::HeldBytes;
use crate::service::kv::message_size::{DEFAULT_LIMIT, needs_more_room};
use crate::service::kv::read::ResponseSize;
use crate::service::{Rejection, consistency, deadline, limits, status};

/// Shards that one request reads at once.
const CONCURRENCY: usize = 8;

/// A response and its memory.
type Counted = (v1::BatchGetResponse, HeldBytes);

/// What the parts of a request share.
struct Call {
    routed: Routed,
    read: Option<v1::ReadOptions>,
    consistency: Consistency,
    deadline: Option<Instant>,
}

/// The outcome of reading keys as if they were in one shard.
enum Part {
    Read(v1::BatchGetResponse),
    /// They are not: the second shard starts at this key.
    SplitAt(Bytes),
}

impl ShardPlane {
    pub(in crate::service::kv) async fn batch_get(
        &self,
        request: Request<v1::BatchGetRequest>,
    ) -> Result<Counted, Status> {
        let (deadline, size) = (deadline::of(request.metadata()), ResponseSize::of(&request)?);
        let v1::BatchGetRequest { header, keys, read } = request.into_inner();
        let call = Call { routed: Routed::parse(header)?, read, consistency: consistency::of(read)?, deadline };
        limits::at_most("keys", "keys", keys.len(), limits::MAX_BATCH_GET_KEYS)?;
        for (index, key) in keys.iter().enumerate() {
            limits::named(format_args!("keys[{index}]"), |name| call.routed.key(name, key))?;
        }
        let mut held = self.local.requests.answer_bytes();
        match self.read_part(&call, &keys, size, &mut held).await? {
            Part::Read(response) => Ok((response, held)),
            Part::SplitAt(_) => Box::pin(self.read_across_shards(&call, keys, size)).await,
        }
    }

    async fn read_across_shards(&self, call: &Call, keys: Vec<Bytes>, size: ResponseSize) -> Result<Counted, Status> {
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_unstable_by_key(|index| &keys[*index]);
        let sorted: Vec<Bytes> = order.iter().map(|index| keys[*index].clone()).collect();
        let (mut response, held) = match self.read_concurrently(call, &sorted, size.at_most(DEFAULT_LIMIT)).await {
            Err(status) if needs_more_room(&status, size.limit()) => self.read_in_turn(call, &sorted, size).await?,
            outcome => outcome?,
        };
        let mut results = vec![v1::GetResponse::default(); keys.len()];
        for (index, result) in order.into_iter().zip(response.results) {
            results[index] = result;
        }
        response.results = results;
        Ok((response, held))
    }

    /// Reads sorted keys whose response is small.
    async fn read_concurrently(&self, call: &Call, keys: &[Bytes], empty: ResponseSize) -> Result<Counted, Status> {
        let mut response =
            v1::BatchGetResponse { results: vec![v1::GetResponse::default(); keys.len()], staleness_ms: 0 };
        let (mut size, mut held) = (empty, self.local.requests.answer_bytes());
        // A part is a range of `keys`.
        let (mut pending, mut running) = (vec![(0, keys.len())], FuturesUnordered::new());
        loop {
            while running.len() < CONCURRENCY
                && let Some((start, end)) = pending.pop()
            {
                let mut part_held = self.local.requests.answer_bytes();
                running.push(async move {
                    let part = self.read_part(call, &keys[start..end], empty, &mut part_held).await;
                    (start, end, part, part_held)
                });
            }
            let Some((start, end, part, part_held)) = running.next().await else { return Ok((response, held)) };
            match part? {
                Part::SplitAt(boundary) => {
                    let middle = start + keys[start..end].partition_point(|key| *key < boundary);
                    pending.extend([(middle, end), (start, middle)]);
                }
                Part::Read(part) => {
                    let bytes = size.add(&part.results)?;
                    // The memory passes from the part to the whole. Waiting here would stall the parts that could free some.
                    drop(part_held);
                    self.local.requests.grow(&mut held, bytes).map_err(|error| status::of_admission(&error))?;
                    response.staleness_ms = response.staleness_ms.max(part.staleness_ms);
                    for (slot, result) in response.results[start..end].iter_mut().zip(part.results) {
                        *slot = result;
                    }
                }
            }
        }
    }

    /// Reads sorted keys whose response is large. Its parts share one reservation, because only one may exceed the node's share.
    async fn read_in_turn(&self, call: &Call, keys: &[Bytes], mut size: ResponseSize) -> Result<Counted, Status> {
        let (mut response, mut held) = (v1::BatchGetResponse::default(), self.local.requests.answer_bytes());
        let mut pending = vec![keys];
        while let Some(keys) = pending.pop() {
            match self.read_part(call, keys, size, &mut held).await? {
                Part::SplitAt(boundary) => {
                    let (first, second) = keys.split_at(keys.partition_point(|key| *key < boundary));
                    pending.extend([second, first]);
                }
                Part::Read(part) => {
                    size.add(&part.results)?;
                    response.staleness_ms = response.staleness_ms.max(part.staleness_ms);
                    response.results.extend(part.results);
                }
            }
        }
        Ok((response, held))
    }

    /// `size` is that of the response so far, and `held` grows by the part's.
    async fn read_part(
        &self,
        call: &Call,
        keys: &[Bytes],
        size: ResponseSize,
        held: &mut HeldBytes,
    ) -> Result<Part, Status> {
        let Some(range) = hull(keys.iter()) else { return Ok(Part::Read(v1::BatchGetResponse::default())) };
        let mut attempts = Attempts::new(&call.routed, &range, Access::Read, call.deadline);
        loop {
            let before = held.bytes();
            let status = match self.attempt_part(call, &mut attempts, keys, size, held).await {
                Ok(response) => return Ok(Part::Read(response)),
                Err(status) => status,
            };
            held.release(held.bytes().saturating_sub(before));
            if call.routed.is_unrouted()
                && let Some(boundary) = misrouted::split_point(&status, &range)
            {
                return Ok(Part::SplitAt(boundary));
            }
            attempts.retry(self, status).await?;
        }
    }

    async fn attempt_part(
        &self,
        call: &Call,
        attempts: &mut Attempts<'_>,
        keys: &[Bytes],
        mut size: ResponseSize,
        held: &mut HeldBytes,
    ) -> Result<v1::BatchGetResponse, Status> {
        let (resident, reading) = match self.source(attempts, call.consistency).await? {
            Source::Local(resident, reading) => (resident, reading),
            Source::Remote(leader) => {
                return Box::pin(self.forward_part(call, attempts, leader, keys, size, held)).await;
            }
        };
        let read = self.local.read_groups(keys.to_vec(), size, call.deadline, held);
        let read = self.unless_withdrawn(&resident, attempts.keys.start(), read).await;
        let (mut results, special) =
            read.map_err(|status| self.unless_readable_elsewhere(status, attempts.keys.start()))?;
        if !special.is_empty() {
            Box::pin(self.apply_attributes(&reading, &mut results, special, Some((size, held)))).await?;
            size.add(&results)?;
        }
        let staleness_ms = self.confirm(&reading, attempts.keys.start())?;
        self.count_read(&call.routed, &resident, keys.iter().map(Bytes::as_ref));
        Ok(v1::BatchGetResponse { results, staleness_ms })
    }

    async fn forward_part(
        &self,
        call: &Call,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        keys: &[Bytes],
        mut size: ResponseSize,
        held: &mut HeldBytes,
    ) -> Result<v1::BatchGetResponse, Status> {
        let (requests, room, reservation) = (&self.local.requests, size.room(), &mut *held);
        let send = move |mut kv: KvClient<Channel>, header: v1::RequestHeader, timeout: Duration| async move {
            let request = |limit: usize| {
                let keys = keys.to_vec();
                let mut request =
                    within(v1::BatchGetRequest { header: Some(header.clone()), keys, read: call.read }, timeout);
                request.metadata_mut().insert(MAX_RESPONSE_METADATA, limit.into());
                request
            };
            match kv.batch_get(request(room.min(DEFAULT_LIMIT))).await {
                Err(status) if needs_more_room(&status, room) => {}
                outcome => return outcome.map(|response| response.map(|message| (message, 0))),
            }
            requests.grow_soon(reservation, room, call.deadline).await.map_err(|error| status::of_admission(&error))?;
            kv.batch_get(request(room)).await.map(|response| response.map(|message| (message, room)))
        };
        let (response, reserved): (v1::BatchGetResponse, usize) = match self.forward(attempts, leader, send).await {
            // The other node knows only the room that was left for its part.
            Err(status) if status.code() == Code::OutOfRange => {
                return Err(Rejection::AnswerTooLarge { limit: size.limit() }.into());
            }
            outcome => outcome?,
        };
        if response.results.len() != keys.len() {
            let (results, keys) = (response.results.len(), keys.len());
            return Err(Status::internal(format!("the shard's replica returned {results} results for {keys} keys")));
        }
        // An older node ignores the limit.
        let bytes = size.add(&response.results)?;
        held.release(reserved.saturating_sub(bytes));
        requests.grow(held, bytes.saturating_sub(reserved)).map_err(|error| status::of_admission(&error))?;
        Ok(response)
    }
}
