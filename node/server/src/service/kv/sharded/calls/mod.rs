//! Shard calls: operations, and the reads that return attributes.
//!
//! [`ShardPlane::call`] finds the shard's leader and retries whatever had no effect. `local` serves a call on this node. `outgoing`
//! and `incoming` are the two ends of the stream that carries calls to another node.

mod incoming;
mod key_page;
mod local;
mod outgoing;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1::shard_call::Kind as Call;
use thermocline_proto::{LONGEST_WRITE, v1};
use thermocline_shard::NodeId;
use thermocline_shard::operation::{self, Kind, Obstacle, Operation, Outcome, Update, blocked};
use thermocline_shard::session::RequestId;
use thermocline_shard::transaction::{self, Failure, Resolver, Shards};
use tokio::time::Instant;
use tonic::Status;

pub(crate) use self::incoming::ShardCallsService;
use self::local::Served;
pub(super) use self::outgoing::Exchanges;
use super::attempts::{Access, Attempts};
use super::{Routed, ShardPlane, misrouted};
use crate::cluster::Feature;
use crate::service::{Rejection, limits, status};

/// The deadline of a call, with its retries.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A new cluster enables its features within this time.
const NEGOTIATION: Duration = Duration::from_secs(5);
/// The memory of a lock besides its keys and value.
const LOCK_OVERHEAD_BYTES: usize = 512;

/// The size of a lock's record besides its keys and value.
const LOCK_FRAMING_BYTES: usize = 64;
/// A snapshot carries all locks of its shard in one message.
const MAX_LOCK_BYTES: usize = 66 << 20;

/// The keys of a call, and whether it may change them.
fn extent(call: &Call) -> Result<(KeyRange, Access), Status> {
    let (keys, access) = match call {
        Call::Operation(operation) => (operation.kind.as_ref().and_then(operation::extent), Access::Write),
        Call::Get(get) => (Some(KeyRange::single(&get.key)), Access::Read),
        Call::GetMany(many) => (operation::hull(many.keys.iter()), Access::Read),
        Call::Scan(scan) => (scan.span.as_ref().and_then(operation::range_of), Access::Read),
        Call::Query(program) => (operation::hull(program.keys.iter()), Access::Read),
    };
    let keys = keys.filter(|keys| keys.end().is_some_and(|end| end <= thermocline_proto::FIRST_OWN_KEY));
    let invalid = || Status::invalid_argument("the request names no key, or a reserved key from 0xFF 0xFF onwards");
    Ok((keys.ok_or_else(invalid)?, access))
}

impl ShardPlane {
    /// Serves a call on the leader of its shard.
    pub(crate) fn call<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Outcome, Failure<Status>>> {
        self.call_from(call, Bytes::new())
    }

    /// As [`call`](Self::call). A local replica counts the request under the client's `zone`.
    pub(super) fn call_from<'a>(
        &'a self,
        call: &'a Call,
        zone: Bytes,
    ) -> BoxFuture<'a, Result<Outcome, Failure<Status>>> {
        Box::pin(self.call_with_retries(call, zone))
    }

    async fn call_with_retries(&self, call: &Call, zone: Bytes) -> Result<Outcome, Failure<Status>> {
        let (keys, access) = extent(call).map_err(Failure::Refused)?;
        let routed = Routed { header: v1::RequestHeader { zone, ..v1::RequestHeader::default() }, ..Routed::default() };
        if access == Access::Write {
            self.require_operations().await.map_err(Failure::Refused)?;
        }
        let deadline = Instant::now() + TIMEOUT;
        let mut attempts = Attempts::new(&routed, &keys, access, Some(deadline));
        loop {
            let result = match self.serve(&attempts, call).await {
                Ok(Served::Here(outcome)) => Ok(outcome),
                Ok(Served::Elsewhere(leader)) => Box::pin(self.send(&mut attempts, leader, call, deadline)).await,
                Err(status) => Err(status),
            };
            let status = match result {
                Ok(outcome) => return Ok(outcome),
                Err(status) if misrouted::of(&status).is_none() => return Err(Failure::Unknown(status)),
                Err(status) => status,
            };
            if let Some(boundary) = misrouted::split_point(&status, &keys) {
                return Err(Failure::SpansShards(boundary));
            }
            Box::pin(attempts.retry(self, status)).await.map_err(Failure::Refused)?;
        }
    }

    async fn send(
        &self,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        call: &Call,
        deadline: Instant,
    ) -> Result<Outcome, Status> {
        let node = attempts.next_node(self, leader).await?;
        self.await_peer(attempts, node, deadline, self.exchanges.call(&self.cluster.lines, node, call.clone())).await
    }

    pub(super) async fn require_operations(&self) -> Result<(), Status> {
        let deadline = Instant::now() + NEGOTIATION;
        while let Err(not_enabled) = self.cluster.book.require(Feature::Operations) {
            if Instant::now() >= deadline {
                return Err(not_enabled.into());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Applies an update atomically: in one log entry if its keys share a shard, and otherwise as a transaction.
    pub(crate) async fn update(
        self: &Arc<Self>,
        update: Update,
        request: Option<RequestId>,
    ) -> Result<v1::WriteResponse, Status> {
        let anchor = operation::keys_of(&update).min().cloned().unwrap_or_default();
        let outcome = match self.execute(operation::new(Kind::Update(update.clone()), request)).await {
            Err(Failure::SpansShards(_)) => {
                let keys = operation::keys_of(&update);
                let names: usize = keys.clone().map(|key| key.len() + anchor.len() + LOCK_FRAMING_BYTES).sum();
                let stored = prost::Message::encoded_len(&update) + names;
                limits::at_most("a batch across shards", "bytes of locks", stored, MAX_LOCK_BYTES)?;
                let memory = stored + keys.count() * LOCK_OVERHEAD_BYTES;
                self.commit(memory, update, request).await?
            }
            result => result.map_err(status_of)?,
        };
        self.write_response(&outcome, &anchor)
    }

    async fn commit(
        self: &Arc<Self>,
        memory: usize,
        update: Update,
        request: Option<RequestId>,
    ) -> Result<Outcome, Status> {
        limits::fits_memory(memory, self.enforced_memory)?;
        // Counted with the responses, because a part's leader on this node counts the part with the requests.
        let (plane, mut held) = (Arc::clone(self), self.local.requests.answer_bytes());
        self.local.requests.grow(&mut held, memory).map_err(|error| status::of_admission(&error))?;
        // A task of its own, so that a client that disconnects leaves no locks behind.
        let committed = tokio::spawn(async move {
            let _held = held;
            tokio::time::timeout(LONGEST_WRITE, Box::pin(transaction::commit(&*plane, update, request))).await
        });
        match committed.await {
            Ok(Ok(result)) => result.map_err(status_of),
            Ok(Err(_)) | Err(_) => Err(Status::unavailable("the transaction did not end; it may still take effect")),
        }
    }

    /// Ends the abandoned transactions of the shards that this node leads. Runs until it is dropped.
    pub(crate) async fn resolve_transactions(self: Arc<Self>) {
        Resolver::default().run(&*self, || self.cluster.host.all()).await;
    }

    /// The response for the outcome of an operation that writes `key`.
    pub(crate) fn write_response(&self, outcome: &Outcome, key: &[u8]) -> Result<v1::WriteResponse, Status> {
        if *outcome == blocked(Obstacle::Aborted) {
            return Err(Status::unavailable(
                "the transaction timed out before it locked all keys; nothing was written",
            ));
        }
        self.answered(operation::answer_of(outcome), key)
    }
}

impl Shards for ShardPlane {
    type Error = Status;

    async fn execute(&self, operation: Operation) -> Result<Outcome, Failure<Status>> {
        self.call(&Call::Operation(operation)).await
    }
}

/// The status for a failure. It has the `Misrouted` trailer only if the call had no effect.
pub(crate) fn status_of(failure: Failure<Status>) -> Status {
    match failure {
        Failure::SpansShards(split) => Rejection::SpansShards { split: split.to_vec() }.into(),
        Failure::Refused(status) | Failure::Unknown(status) => status,
    }
}
