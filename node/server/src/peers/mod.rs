//! Carries the request core's calls between nodes.
//!
//! `outgoing` and `incoming` are the two ends of the stream that all calls to a node share. `unary` forwards the few requests that
//! cannot use it.

mod incoming;
mod outgoing;
mod unary;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, stream};
use thermocline_kv::environment::Peers;
use thermocline_kv::{Api, Call, Context, Result};
use thermocline_proto::replica::v1::ShardCall;
use thermocline_proto::v1;
use thermocline_shard::NodeId;
use thermocline_shard::offload::LARGE_BYTES;
use thermocline_shard::operation::Outcome;
use tokio::sync::mpsc;
use tokio::time::Instant;

pub(crate) use self::incoming::ShardCallsService;
use self::outgoing::Exchanges;
use crate::cluster::{Cluster, Feature};

/// Calls in flight on one stream, and calls that wait for it. It exceeds the default `--max-waiting` of all tiers together, so
/// calls that wait for a slow device cannot fill the stream.
const MAX_CALLS: usize = 20_000;
/// A call can have a cancellation, and its answer a notice of delay.
const MAX_MESSAGES: usize = 2 * MAX_CALLS;
/// A peer's deadline is up to this much earlier than the sender's, so that its refusal arrives before the sender gives up.
const DEADLINE_MARGIN: Duration = Duration::from_millis(10);

/// The connections of the request core.
pub(crate) struct PeerLinks {
    cluster: Arc<Cluster>,
    exchanges: Exchanges,
    /// For the large writes that have an attempt id, which a unary call cannot carry.
    large_writes: Exchanges,
}

impl PeerLinks {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, exchanges: Exchanges::default(), large_writes: Exchanges::default() }
    }

    /// Released nodes take `Kv` requests only as unary calls. The meta shard must not depend on the stream, and a large write would
    /// hold it up.
    fn needs_unary(&self, context: &Context, call: &Call) -> bool {
        context.api == Api::Kv
            && (context.own_keys
                || self.cluster.book.require(Feature::RequestCore).is_err()
                || (matches!(call, Call::Operation(_)) && call.encoded_len() >= LARGE_BYTES))
    }
}

impl Peers for PeerLinks {
    fn call<'a>(
        &'a self,
        node: NodeId,
        context: &'a Context,
        call: &'a Call,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Outcome>> {
        let (lines, timeout) = (&self.cluster.lines, deadline.saturating_duration_since(Instant::now()));
        let node_zone = &self.cluster.zone_bytes;
        let needs_unary = self.needs_unary(context, call);
        if needs_unary && context.attempt.is_none() {
            return Box::pin(unary::forward(lines, node, context.forwarded_header(node_zone), call, timeout));
        }
        let (header, zone) = match context.api {
            Api::Kv => (Some(context.forwarded_header(node_zone)), Bytes::new()),
            Api::Records => (None, context.client_zone(node_zone).clone()),
        };
        let timeout = timeout.saturating_sub(DEADLINE_MARGIN.min(timeout / 10));
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        let (kind, attempt) = (Some(call.clone()), context.attempt);
        let call = ShardCall {
            kind,
            zone,
            header,
            timeout_ms,
            attempt,
            bypasses_restore_fence: context.bypasses_restore_fence,
            ..ShardCall::default()
        };
        let exchanges = if needs_unary { &self.large_writes } else { &self.exchanges };
        Box::pin(exchanges.call(lines, node, call))
    }

    fn ping(&self, node: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(mut client) = self.cluster.lines.kv(node) else { return false };
            // A status that the node sent has no source.
            client.batch_get(v1::BatchGetRequest::default()).await.err().is_none_or(|status| status.source().is_none())
        })
    }
}

/// The scheduler turns that a burst waits for. A reply passes through several tasks between its commit and the stream.
const GATHER_TURNS: u32 = 4;

/// The messages of a channel in bursts. After the first one, the other tasks that are ready add theirs, so that all share a frame
/// and a system call. An idle node does not wait.
fn gathered<T>(receiver: mpsc::Receiver<T>) -> impl Stream<Item = T> {
    stream::unfold(receiver, |mut receiver| async move {
        if let Ok(message) = receiver.try_recv() {
            return Some((message, receiver));
        }
        let first = receiver.recv().await?;
        for _ in 0..GATHER_TURNS {
            tokio::task::yield_now().await;
        }
        Some((first, receiver))
    })
}
