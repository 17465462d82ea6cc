//! The steps that an edge's handlers share: admission, memory accounting, and forwarding writes and streams.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use thermocline_edge::{Connection, Invalidation, Traffic, client_error};
use thermocline_proto::v1::mutation::Kind;
use thermocline_proto::{FIRST_OWN_KEY, MAX_VALUE_BYTES, v1};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::EdgeService;
use crate::byte_bound::HeldBytes;
use crate::metrics::Rpc;
use crate::security::keys::{Keyed, authorized};
use crate::service::status::of_admission;
use crate::service::{Rejection, deadline, limits};

/// A smaller response is not counted, so that clients that are slow to take large ones cannot block it.
const COUNTED_RESPONSE_BYTES: usize = 16 << 10;

pub(super) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Checks the caller's permissions, and returns the message with its deadline.
pub(super) fn admit<T: Keyed>(request: Request<T>) -> Result<(T, Option<Instant>), Status> {
    let deadline = deadline::of(request.metadata());
    Ok((authorized(request)?.into_inner(), deadline))
}

/// Keeps only the fields that a client without routes may set.
pub(super) fn unroute(header: &mut Option<v1::RequestHeader>) {
    if let Some(v1::RequestHeader { request_id, retry, zone, .. }) = header.take() {
        *header = Some(v1::RequestHeader { request_id, retry, zone, ..v1::RequestHeader::default() });
    }
}

pub(super) fn check_key(field: &str, key: &[u8]) -> Result<(), Rejection> {
    limits::key(field, key)?;
    if key < FIRST_OWN_KEY { Ok(()) } else { Err(Rejection::OwnKey { field: field.to_owned() }) }
}

pub(super) fn check_keys(keys: &[Bytes], limit: usize) -> Result<(), Rejection> {
    limits::at_most("keys", "keys", keys.len(), limit)?;
    for (index, key) in keys.iter().enumerate() {
        limits::named(format_args!("keys[{index}]"), |field| check_key(field, key))?;
    }
    Ok(())
}

pub(super) fn written_by(write: &v1::WriteRequest) -> Invalidation {
    let keys = write.mutations.iter().filter_map(|mutation| mutation.kind.as_ref()).map(|kind| match kind {
        Kind::Put(put) => put.key.clone(),
        Kind::Delete(delete) => delete.key.clone(),
    });
    Invalidation::Keys(keys.collect())
}

impl EdgeService {
    /// Runs a read. Its response counts against the memory limit until it is sent.
    pub(super) async fn serve_read<T: Message>(
        &self,
        rpc: Rpc,
        deadline: Option<Instant>,
        read: impl Future<Output = Result<T, Status>>,
    ) -> Result<Response<T>, Status> {
        let timer = self.metrics.start(rpc);
        let outcome = self.with_response_memory(0, deadline, read).await;
        timer.finish(outcome.as_ref().err().map(Status::code));
        outcome
    }

    /// Invalidates the keys whatever the outcome: a write that failed here may still have been applied.
    pub(super) async fn forward_write<M: Message + Clone, T, F>(
        &self,
        rpc: Rpc,
        written: Invalidation,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let timer = self.metrics.start(rpc);
        let outcome = match self.hold_request(&message) {
            Ok(_held) => self.edge.upstream().write(message, deadline, send).await,
            Err(status) => Err(status),
        };
        self.edge.invalidate(&written);
        timer.finish(outcome.as_ref().err().map(Status::code));
        outcome.map(Response::new)
    }

    /// Relays a stream at the pace of its client.
    pub(super) async fn relay<M: Clone, T: Message + 'static, F>(
        &self,
        traffic: Traffic,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<Messages<T>, Status>
    where
        F: Future<Output = Result<Response<Streaming<T>>, Status>>,
    {
        let (streams, window) = (self.streams.clone(), traffic.window() as usize);
        let hold = move |bytes| {
            streams.open_stream(bytes).map_err(|_| {
                Status::resource_exhausted("the edge has no memory for more scans and watches; retry later")
            })
        };
        let held = hold(window)?;
        let (responses, lease) = self.edge.upstream().open(traffic, message, deadline, send).await?;
        let relayed = stream::try_unfold(
            (responses, lease, held, hold),
            move |(mut responses, lease, mut held, hold)| async move {
                let Some(response) = responses.message().await.map_err(client_error)? else { return Ok(None) };
                drop(held);
                held = hold(window + response.encoded_len())?;
                Ok(Some((response, (responses, lease, held, hold))))
            },
        );
        Ok(relayed.boxed())
    }

    pub(super) fn hold_request(&self, message: &impl Message) -> Result<HeldBytes, Status> {
        let mut held = self.requests.request_bytes();
        self.requests.grow(&mut held, message.encoded_len()).map_err(|error| of_admission(&error))?;
        Ok(held)
    }

    /// Reserves memory before the read: `at_least` this much, or the size of recent responses while those were large.
    pub(super) async fn with_response_memory<T: Message>(
        &self,
        at_least: usize,
        deadline: Option<Instant>,
        read: impl Future<Output = Result<T, Status>>,
    ) -> Result<Response<T>, Status> {
        let (requests, sizes) = (&self.requests, self.requests.value_sizes());
        let (expected, mut held) = (sizes.expected().max(at_least), requests.answer_bytes());
        if expected > 0 {
            let reserved = requests.reserve_answer(expected, deadline).await;
            held = reserved.inspect_err(|_| sizes.read(0)).map_err(|error| of_admission(&error))?;
        }
        let outcome = read.await;
        let bytes = outcome.as_ref().map_or(0, Message::encoded_len);
        // A larger response needs a reservation of its own.
        sizes.read(bytes.min(MAX_VALUE_BYTES));
        let mut response = Response::new(outcome?);
        if bytes >= COUNTED_RESPONSE_BYTES {
            requests.settle(&mut held, expected, bytes).await.map_err(|error| of_admission(&error))?;
            response.extensions_mut().insert(Arc::new(held));
        }
        Ok(response)
    }
}
