//! BatchGet. An unrouted request is split at shard boundaries as they are discovered, and its parts are read concurrently.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::{MAX_RESPONSE_METADATA, v1};
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::attempts::{Access, Attempts};
use super::forward::within;
use super::read::{Source, hull};
use super::{Routed, ShardPlane, misrouted};
use crate::byte_bound::HeldBytes;
use crate::service::kv::read::ResponseSize;
use crate::service::{consistency, deadline, limits, status};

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
    /// The size of an empty response, with its limit.
    size: ResponseSize,
}

/// The outcome of reading keys as if they were in one shard.
enum Part {
    Read(Counted),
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
        let call = Call { routed: Routed::parse(header)?, read, consistency: consistency::of(read)?, deadline, size };
        limits::at_most("keys", "keys", keys.len(), limits::MAX_BATCH_GET_KEYS)?;
        for (index, key) in keys.iter().enumerate() {
            limits::named(format_args!("keys[{index}]"), |name| call.routed.key(name, key))?;
        }
        match self.read_part(&call, &keys).await? {
            Part::Read(response) => Ok(response),
            Part::SplitAt(_) => Box::pin(self.read_across_shards(&call, keys)).await,
        }
    }

    async fn read_across_shards(&self, call: &Call, keys: Vec<Bytes>) -> Result<Counted, Status> {
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_unstable_by_key(|index| &keys[*index]);
        let sorted: Vec<Bytes> = order.iter().map(|index| keys[*index].clone()).collect();
        let mut response =
            v1::BatchGetResponse { results: vec![v1::GetResponse::default(); keys.len()], staleness_ms: 0 };
        let (mut size, mut held) = (call.size, self.local.requests.answer_bytes());
        // A part is a range of `sorted`.
        let (mut pending, mut running) = (vec![(0, sorted.len())], FuturesUnordered::new());
        loop {
            while running.len() < CONCURRENCY
                && let Some((start, end)) = pending.pop()
            {
                let keys = &sorted[start..end];
                running.push(async move { (start, end, self.read_part(call, keys).await) });
            }
            let Some((start, end, part)) = running.next().await else { return Ok((response, held)) };
            match part? {
                Part::SplitAt(boundary) => {
                    let middle = start + sorted[start..end].partition_point(|key| *key < boundary);
                    pending.extend([(middle, end), (start, middle)]);
                }
                Part::Read((part, part_held)) => {
                    let bytes = size.add(&part.results)?;
                    // The memory passes from the part to the whole. Waiting here would stall the parts that could free some.
                    drop(part_held);
                    self.local.requests.grow(&mut held, bytes).map_err(|error| status::of_admission(&error))?;
                    response.staleness_ms = response.staleness_ms.max(part.staleness_ms);
                    for (index, result) in order[start..end].iter().zip(part.results) {
                        response.results[*index] = result;
                    }
                }
            }
        }
    }

    async fn read_part(&self, call: &Call, keys: &[Bytes]) -> Result<Part, Status> {
        let Some(range) = hull(keys.iter()) else {
            return Ok(Part::Read((v1::BatchGetResponse::default(), self.local.requests.answer_bytes())));
        };
        let mut attempts = Attempts::new(&call.routed, &range, Access::Read, call.deadline);
        loop {
            let status = match self.attempt_part(call, &mut attempts, keys).await {
                Ok(response) => return Ok(Part::Read(response)),
                Err(status) => status,
            };
            if call.routed.is_unrouted()
                && let Some(boundary) = misrouted::split_point(&status, &range)
            {
                return Ok(Part::SplitAt(boundary));
            }
            attempts.retry(self, status).await?;
        }
    }

    async fn attempt_part(&self, call: &Call, attempts: &mut Attempts<'_>, keys: &[Bytes]) -> Result<Counted, Status> {
        let (resident, reading) = match self.source(attempts, call.consistency).await? {
            Source::Local(resident, reading) => (resident, reading),
            Source::Remote(leader) => return Box::pin(self.forward_part(call, attempts, leader, keys)).await,
        };
        let mut held = self.local.requests.answer_bytes();
        let read = self.local.read_groups(keys.to_vec(), call.size, call.deadline, &mut held);
        let read = self.unless_withdrawn(&resident, attempts.keys.start(), read).await;
        let (mut results, special) =
            read.map_err(|status| self.unless_readable_elsewhere(status, attempts.keys.start()))?;
        if !special.is_empty() {
            let size_of = |results: &[v1::GetResponse]| { call.size }.add(results);
            let before = size_of(&results)?;
            Box::pin(self.apply_attributes(&reading, &mut results, special, Some(call.size))).await?;
            let fetched = size_of(&results)?.saturating_sub(before);
            self.local.requests.grow(&mut held, fetched).map_err(|error| status::of_admission(&error))?;
        }
        let staleness_ms = self.confirm(&reading, attempts.keys.start())?;
        self.count_read(&call.routed, &resident, keys.iter().map(Bytes::as_ref));
        Ok((v1::BatchGetResponse { results, staleness_ms }, held))
    }

    async fn forward_part(
        &self,
        call: &Call,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        keys: &[Bytes],
    ) -> Result<Counted, Status> {
        let send = move |mut kv: KvClient<_>, header, timeout| async move {
            let request = v1::BatchGetRequest { header: Some(header), keys: keys.to_vec(), read: call.read };
            let mut request = within(request, timeout);
            request.metadata_mut().insert(MAX_RESPONSE_METADATA, call.size.limit().into());
            kv.batch_get(request).await
        };
        let response: v1::BatchGetResponse = self.forward(attempts, leader, send).await?;
        if response.results.len() != keys.len() {
            let (results, keys) = (response.results.len(), keys.len());
            return Err(Status::internal(format!("the shard's replica returned {results} results for {keys} keys")));
        }
        // An older node ignores the limit.
        let (mut size, mut held) = (call.size, self.local.requests.answer_bytes());
        self.local
            .requests
            .grow(&mut held, size.add(&response.results)?)
            .map_err(|error| status::of_admission(&error))?;
        Ok((response, held))
    }
}
