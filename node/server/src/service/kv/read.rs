//! Get and BatchGet.

use bytes::Bytes;
use thermocline_engine::{Attributes, Record};
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::{DataPlane, message_size};
use crate::byte_bound::HeldBytes;
use crate::service::{Rejection, consistency, deadline, limits, status};

/// Values that one call of the engine may bring, in bytes, however much memory the node has.
const GROUP_BYTES: usize = 32 << 20;
/// Reserved for each key of a group while recent values were small.
const SMALL_RECORD_BYTES: usize = 16 << 10;

/// The encoded size of a BatchGet response as it grows, and its limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseSize {
    bytes: usize,
    limit: usize,
    /// A request for one key cannot be split, so its record may exceed the limit.
    is_single: bool,
}

impl ResponseSize {
    pub(super) fn of(request: &Request<v1::BatchGetRequest>) -> Result<Self, Rejection> {
        let limit = message_size::requested_limit(request.metadata())?;
        Ok(Self { bytes: message_size::ENVELOPE_BYTES, limit, is_single: request.get_ref().keys.len() == 1 })
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// The limit for a response that holds the results still to come.
    pub(super) const fn room(&self) -> usize {
        self.limit.saturating_sub(self.bytes) + message_size::ENVELOPE_BYTES
    }

    /// The same size under a limit of at most `limit`.
    pub(super) fn at_most(self, limit: usize) -> Self {
        Self { limit: self.limit.min(limit), ..self }
    }

    /// Adds results, and returns their size.
    pub(super) fn add(&mut self, results: &[v1::GetResponse]) -> Result<usize, Rejection> {
        let more: usize = results.iter().map(message_size::of_element).sum();
        self.bytes += more;
        if self.bytes > self.limit && !self.is_single {
            return Err(Rejection::AnswerTooLarge { limit: self.limit });
        }
        Ok(more)
    }
}

impl DataPlane {
    pub(super) async fn get(&self, request: Request<v1::GetRequest>) -> Result<v1::GetResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        // There is no other copy: it has everything.
        consistency::of(request.read)?;
        limits::owned_key("key", &request.key, &self.range)?;
        let key = request.key;
        if let Some(record) = self.engine.get_cached(&key) {
            return Ok(answer(key, Some(record)));
        }
        let engine = self.engine.clone();
        let asked = key.clone();
        let record = self
            .requests
            .run(key.len(), deadline, move || engine.get(&asked))
            .await
            .map_err(|error| status::of_admission(&error))?
            .map_err(|error| status::of_engine(&error))?;
        Ok(answer(key, record))
    }

    /// The answer, and what it holds.
    pub(super) async fn batch_get(
        &self,
        request: Request<v1::BatchGetRequest>,
    ) -> Result<(v1::BatchGetResponse, HeldBytes), Status> {
        let (deadline, size) = (deadline::of(request.metadata()), ResponseSize::of(&request)?);
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        consistency::of(request.read)?;
        limits::at_most("keys", "keys", request.keys.len(), limits::MAX_BATCH_GET_KEYS)?;
        for (index, key) in request.keys.iter().enumerate() {
            limits::named(format_args!("keys[{index}]"), |name| limits::key(name, key))?;
        }
        limits::owned_keys(request.keys.iter().map(AsRef::as_ref), &self.range)?;
        let mut held = self.requests.answer_bytes();
        let (results, _) = self.read_groups(request.keys, size, deadline, &mut held).await?;
        Ok((v1::BatchGetResponse { results, staleness_ms: 0 }, held))
    }

    /// Reads group by group, so that an answer that grows too large, or that all answers have no room for, is noticed
    /// before all of it is in memory. Also returns the attributes of the records that have some, by index.
    pub(super) async fn read_groups(
        &self,
        mut keys: Vec<Bytes>,
        mut size: ResponseSize,
        deadline: Option<Instant>,
        held: &mut HeldBytes,
    ) -> Result<(Vec<v1::GetResponse>, Vec<(usize, Attributes)>), Status> {
        let (mut results, mut special) = (Vec::with_capacity(keys.len()), Vec::new());
        while !keys.is_empty() {
            let room = size.limit.saturating_sub(size.bytes).min(GROUP_BYTES).min(self.requests.bytes_per_call());
            let reserved = room.min(keys.len() * SMALL_RECORD_BYTES).max(self.requests.value_sizes().expected());
            self.requests.grow_soon(held, reserved, deadline).await.map_err(|error| status::of_admission(&error))?;
            let mut records = if results.is_empty() { self.leading_cached(&keys, room) } else { Vec::new() };
            if records.is_empty() {
                (keys, records) = self.read_stored(keys, room, deadline).await?;
            }
            let before = results.len();
            for (key, record) in keys.drain(..records.len()).zip(records) {
                self.requests.value_sizes().read(record.as_ref().map_or(0, |found| key.len() + found.value.len()));
                special.extend(attributes_of(record.as_ref()).map(|attributes| (results.len(), attributes)));
                results.push(answer(key, record));
            }
            let bytes = size.add(&results[before..])?;
            // The last value of a group may reach beyond what was reserved.
            held.release(reserved.saturating_sub(bytes));
            let beyond = bytes.saturating_sub(reserved);
            self.requests.grow_soon(held, beyond, deadline).await.map_err(|error| status::of_admission(&error))?;
        }
        Ok((results, special))
    }

    /// Reads the first keys on a storage thread, until their values fill `room`. Gives all keys back.
    async fn read_stored(
        &self,
        keys: Vec<Bytes>,
        room: usize,
        deadline: Option<Instant>,
    ) -> Result<(Vec<Bytes>, Vec<Option<Record>>), Status> {
        let (engine, key_bytes) = (self.engine.clone(), keys.iter().map(Bytes::len).sum());
        let read = move || engine.multi_get_within(&keys, room).map(|records| (keys, records));
        let admitted = self.requests.run(key_bytes, deadline, read).await;
        admitted.map_err(|error| status::of_admission(&error))?.map_err(|error| status::of_engine(&error))
    }

    /// The records up to the first key that the row cache lacks, or until they fill `room`. They need no storage thread.
    fn leading_cached(&self, keys: &[Bytes], mut room: usize) -> Vec<Option<Record>> {
        let cached = keys.iter().map_while(|key| {
            let record = (room > 0).then(|| self.engine.get_cached(key))??;
            room = room.saturating_sub(record.value.len());
            Some(Some(record))
        });
        cached.collect()
    }
}

/// `None` for a plain record that never expires.
pub(super) fn attributes_of(record: Option<&Record>) -> Option<Attributes> {
    record.map(|record| record.value.attributes()).filter(|attributes| !attributes.is_none())
}

pub(super) fn answer(key: Bytes, record: Option<Record>) -> v1::GetResponse {
    v1::GetResponse {
        record: record.map(|found| v1::Record { key, value: found.value.into(), version: found.version }),
        staleness_ms: 0,
    }
}
