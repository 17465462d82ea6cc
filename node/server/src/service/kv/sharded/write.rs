//! Put, Delete and Write to a shard.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, KeyRange, Mutation};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_shard::command::Write;
use thermocline_shard::host::{Resident, WriteError};
use thermocline_shard::machine::Answer;
use thermocline_shard::operation::{Change, Update};
use thermocline_shard::{Epoch, NodeId, ShardId};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::attempts::{Access, Attempts};
use super::forward::within;
use super::read::hull;
use super::unreadable::Reads;
use super::{Place, Routed, ShardPlane, misrouted};
use crate::byte_bound::HeldBytes;
use crate::cluster::Named;
use crate::service::kv::throttle;
use crate::service::kv::write::{Parts, parse};
use crate::service::{deadline, limits, status};

/// A write that a replica here was asked for.
pub(super) struct Begun {
    shard: ShardId,
    /// The first key that it names.
    first: Bytes,
    /// What is remembered of the keys that it changes.
    written: Named,
    /// How long the write waits before it is proposed; `None`: not at all.
    pub(super) delay: Option<Duration>,
    _holding: HeldBytes,
}

/// The outcome of a write on this node.
enum Local {
    Answered(v1::WriteResponse),
    /// Another node leads: this one, if the local replica knows it.
    NotLeader(Option<NodeId>),
}

impl ShardPlane {
    pub(in crate::service::kv) async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let v1::PutRequest { header, key, value, durability } = request.into_inner();
        let routed = Routed::parse(header)?;
        routed.key("key", &key)?;
        limits::value("value", &value)?;
        let held = key.len() + value.len();
        let parts = Parts { mutations: vec![(key.clone(), Some(value.clone()))], conditions: Vec::new(), held };
        let send = |mut kv: KvClient<_>, header, left| {
            let request = v1::PutRequest { header: Some(header), key: key.clone(), value: value.clone(), durability };
            async move { kv.put(within(request, left)).await }
        };
        self.write_to_shard(routed, parts, deadline, send).await
    }

    pub(in crate::service::kv) async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let v1::DeleteRequest { header, key, durability } = request.into_inner();
        let routed = Routed::parse(header)?;
        routed.key("key", &key)?;
        let parts = Parts { mutations: vec![(key.clone(), None)], conditions: Vec::new(), held: key.len() };
        let send = |mut kv: KvClient<_>, header, left| {
            let request = v1::DeleteRequest { header: Some(header), key: key.clone(), durability };
            async move { kv.delete(within(request, left)).await }
        };
        self.write_to_shard(routed, parts, deadline, send).await
    }

    pub(in crate::service::kv) async fn write(
        self: &Arc<Self>,
        request: Request<v1::WriteRequest>,
    ) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        let routed = Routed::parse(request.header.clone())?;
        let parts = parse(request.conditions.clone(), request.mutations.clone())?;
        for (number, (key, _)) in parts.mutations.iter().enumerate() {
            limits::named(format_args!("mutations[{number}].key"), |name| routed.key(name, key))?;
        }
        let send = |mut kv: KvClient<_>, header, left| {
            let request = v1::WriteRequest { header: Some(header), ..request.clone() };
            async move { kv.write(within(request, left)).await }
        };
        let named = parts.mutations.iter().map(|(key, _)| key).chain(request.conditions.iter().map(|one| &one.key));
        let keys = routed.is_unrouted().then(|| hull(named)).flatten();
        match self.write_to_shard(routed, parts, deadline, send).await {
            Err(status) if keys.is_some_and(|keys| misrouted::split_point(&status, &keys).is_some()) => {
                // During an upgrade, the batch is refused as older nodes refuse it.
                self.require_operations().await.map_err(|_| status)?;
                Box::pin(self.write_anywhere(request, None)).await
            }
            result => result,
        }
    }

    /// Applies a batch whose keys may span shards. The records that it puts get `expiry`.
    pub(crate) async fn write_anywhere(
        self: &Arc<Self>,
        request: v1::WriteRequest,
        expiry: Option<v1::Expiry>,
    ) -> Result<v1::WriteResponse, Status> {
        let v1::WriteRequest { header, conditions, mutations, .. } = request;
        let parts = parse(conditions.clone(), mutations)?;
        self.local.requests.value_sizes().saw(parts.largest_value());
        let changes =
            parts.mutations.into_iter().map(|(key, value)| Change { key, value, expiry, ..Change::default() });
        let update = Update { conditions, changes: changes.collect() };
        self.update(update, Routed::parse(header)?.request).await
    }

    async fn write_to_shard<Sent>(
        &self,
        routed: Routed,
        mut parts: Parts,
        deadline: Option<Instant>,
        send: impl Fn(KvClient<tonic::transport::Channel>, v1::RequestHeader, Duration) -> Sent,
    ) -> Result<v1::WriteResponse, Status>
    where
        Sent: Future<Output = Result<Response<v1::WriteResponse>, Status>>,
    {
        let named = parts.mutations.iter().map(|(key, _)| key);
        let named = named.chain(parts.conditions.iter().map(|condition| condition.key()));
        // A batch without keys changes nothing, wherever it is.
        let Some(keys) = hull(named) else { return Ok(v1::WriteResponse::default()) };
        let memory = parts.memory();
        let mut attempts = Attempts::new(&routed, &keys, Access::Write, deadline);
        loop {
            let for_retry = routed.is_unrouted().then(|| parts.clone());
            let local = self.write_local(&attempts, parts).await;
            let (outcome, holding) = match local {
                Ok(Local::Answered(response)) => return Ok(response),
                Ok(Local::NotLeader(leader)) => {
                    let holding = self.hold(memory)?;
                    (Box::pin(self.forward(&mut attempts, leader, &send)).await, Some(holding))
                }
                Err(status) => (Err(status), None),
            };
            let (status, again) = match (outcome, for_retry) {
                (Err(status), Some(again)) => (status, again),
                (outcome, _) => return outcome,
            };
            // The write stays in memory during the backoff.
            let _holding = holding.or_else(|| self.hold(memory).ok());
            attempts.retry(self, status).await?;
            parts = again;
        }
    }

    /// Proposes a write to the local replica of its shard.
    async fn write_local(&self, attempts: &Attempts<'_>, parts: Parts) -> Result<Local, Status> {
        let (routed, keys, deadline) = (attempts.routed, attempts.keys, attempts.deadline);
        let Place::Here(resident, epoch) = self.place(routed, keys)? else { return Ok(Local::NotLeader(None)) };
        let conditions = || Reads::Keys(parts.conditions.iter().map(|condition| condition.key().clone()).collect());
        self.screen(attempts, &resident, conditions).await?;
        let (write, begun) = self.begin_write(&resident, (routed, epoch), keys, parts)?;
        if let Some(delay) = begun.delay {
            let room = throttle::wait(&self.local.engine, delay, deadline);
            Box::pin(self.while_leading(&resident, keys.start(), room)).await?;
        }
        let answered = match deadline {
            None => resident.write(write).await,
            Some(deadline) => tokio::time::timeout_at(deadline, resident.write(write)).await.map_err(|_| {
                Status::deadline_exceeded(
                    "the write did not reach a quorum before the deadline; it may still take effect",
                )
            })?,
        };
        match answered {
            Err(WriteError::NotLeader { leader, .. }) => {
                let group = resident.replica().group();
                Ok(Local::NotLeader(leader.and_then(|leader| group.members.get(&leader)).map(|member| member.node)))
            }
            answered => self.end_write(begun, answered).map(Local::Answered),
        }
    }

    /// Counts the memory of a write.
    pub(super) fn hold(&self, bytes: usize) -> Result<HeldBytes, Status> {
        let mut holding = self.local.requests.request_bytes();
        self.local.requests.grow(&mut holding, bytes).map_err(|error| status::of_admission(&error))?;
        Ok(holding)
    }

    /// Makes room for a write to a replica here.
    pub(super) fn begin_write(
        &self,
        resident: &Resident<Engine>,
        (routed, epoch): (&Routed, Epoch),
        keys: &KeyRange,
        parts: Parts,
    ) -> Result<(Write, Begun), Status> {
        // A follower forwards the write to its leader, whatever the state of its own disks.
        let leads = resident.replica().leads();
        if leads {
            self.has_room()?;
        }
        limits::fits_memory(parts.memory(), self.enforced_memory)?;
        let holding = self.hold(parts.memory())?;
        // The cluster's own records are few, and a full cluster needs them to recover.
        let is_throttled = leads && resident.shard() != ShardId::META;
        let delay = if is_throttled { throttle::charge(&self.local.engine, parts.put_bytes())? } else { None };
        self.local.requests.value_sizes().saw(parts.largest_value());
        let Parts { mutations, conditions, .. } = parts;
        let written = mutations.iter().map(|(key, _)| key.as_ref());
        let written = self.cluster.figures.name(written, &routed.header.zone);
        let mutations = mutations.into_iter().map(mutation).collect();
        let first = Bytes::copy_from_slice(keys.start());
        let begun = Begun { shard: resident.shard(), first, written, delay, _holding: holding };
        Ok((Write { request: routed.request, epoch, conditions, mutations }, begun))
    }

    /// What a client is told of a write that a replica here was asked for.
    pub(super) fn end_write(
        &self,
        begun: Begun,
        answered: Result<Answer, WriteError>,
    ) -> Result<v1::WriteResponse, Status> {
        let Begun { shard, first: key, written, _holding, .. } = begun;
        match answered {
            Ok(answer) => {
                self.cluster.figures.used(shard, true, written);
                self.answered(answer, &key)
            }
            Err(error @ WriteError::NotLeader { .. }) => {
                Err(self.misrouted(Status::unavailable(error.to_string()), &key))
            }
            Err(error @ WriteError::Busy { .. }) => Err(Status::resource_exhausted(error.to_string())),
            Err(error @ WriteError::Stopped { .. }) => Err(Status::unavailable(error.to_string())),
        }
    }

    pub(super) fn answered(&self, answer: Answer, key: &[u8]) -> Result<v1::WriteResponse, Status> {
        match answer {
            Answer::Written { version } => Ok(v1::WriteResponse { version, condition_failed: None }),
            Answer::ConditionFailed { index, actual } => Ok(v1::WriteResponse {
                version: 0,
                condition_failed: Some(v1::ConditionFailed {
                    index: u32::try_from(index).unwrap_or(u32::MAX),
                    actual_version: actual.unwrap_or(0),
                }),
            }),
            Answer::WrongEpoch { .. } | Answer::OutOfRange => Err(self.changed(key)),
            Answer::Frozen => Err(self.frozen(key)),
            Answer::Expired => Err(Status::aborted(
                "the outcome of an earlier attempt of this request is no longer known; this attempt wrote nothing",
            )),
            Answer::TooManyClients => Err(Status::resource_exhausted(
                "the shard has reached its limit of client sessions; nothing was written; use fewer client ids",
            )),
            Answer::VersionsExhausted => Err(Status::internal("the shard has exhausted its version numbers")),
        }
    }
}

fn mutation((key, value): (Bytes, Option<Bytes>)) -> Mutation {
    match value {
        Some(value) => Mutation::Put { key, value },
        None => Mutation::Delete { key },
    }
}
