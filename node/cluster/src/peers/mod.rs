//! Carries the request core's calls between nodes.
//!
//! `outgoing` and `incoming` are the two ends of a call, which travels in a [frame](crate::frames) or else on a gRPC stream
//! (`exchanges`). `unary` forwards the few requests that can use neither.

mod exchanges;
mod incoming;
mod outgoing;
mod unary;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use thermocline_kv::environment::Peers;
use thermocline_kv::{Api, Call, Context, Result};
use thermocline_proto::replica::v1::ShardCall;
use thermocline_proto::v1;
use thermocline_shard::NodeId;
use thermocline_shard::offload::LARGE_BYTES;
use thermocline_shard::operation::Outcome;
use tokio::time::Instant;

use self::exchanges::Exchanges;
pub use self::incoming::{FrameService, ShardCallsService};
use crate::cluster::Cluster;
use crate::frames::MAX_REQUESTS;
use crate::membership::Feature;

/// The messages that wait for a gRPC stream. A call can have a cancellation, and its answer a notice of delay.
const MAX_MESSAGES: usize = 2 * MAX_REQUESTS;
/// A peer's deadline is up to this much earlier than the sender's, so that its refusal arrives before the sender gives up.
const DEADLINE_MARGIN: Duration = Duration::from_millis(10);

/// The connections of the request core.
pub struct PeerLinks {
    cluster: Arc<Cluster>,
    small_calls: Exchanges,
    /// Separate streams, so that these do not hold up the small calls.
    large_calls: Exchanges,
}

impl PeerLinks {
    /// Connects to a node at the first call to it.
    pub fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, small_calls: Exchanges::default(), large_calls: Exchanges::default() }
    }

    /// Released nodes take `Kv` requests only as unary calls. The meta shard must not depend on the clients' connections, and a
    /// large write would hold them up. A unary call cannot carry an attempt id.
    fn needs_unary(&self, context: &Context, call: &Call) -> bool {
        context.api == Api::Kv
            && context.attempt.is_none()
            && (context.own_keys
                || self.cluster.book.require(Feature::RequestCore).is_err()
                || (matches!(call, Call::Operation(_)) && call.encoded_len() >= LARGE_BYTES))
    }

    /// The fields that accompany a call.
    fn envelope(&self, context: &Context, deadline: Instant) -> ShardCall {
        let node_zone = &self.cluster.zone_bytes;
        let (header, zone) = match context.api {
            Api::Kv => (Some(context.forwarded_header(node_zone)), Bytes::new()),
            Api::Records => (None, context.client_zone(node_zone).clone()),
        };
        let timeout = deadline.saturating_duration_since(Instant::now());
        let timeout = timeout.saturating_sub(DEADLINE_MARGIN.min(timeout / 10));
        ShardCall {
            zone,
            header,
            timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1),
            attempt: context.attempt,
            bypasses_restore_fence: context.bypasses_restore_fence,
            report_delay: true,
            ..ShardCall::default()
        }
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
        let lines = &self.cluster.lines;
        if self.needs_unary(context, call) {
            let header = context.forwarded_header(&self.cluster.zone_bytes);
            let timeout = deadline.saturating_duration_since(Instant::now());
            return Box::pin(unary::forward(lines, node, header, call, timeout));
        }
        Box::pin(async move {
            if let Some(link) = self.cluster.mesh().link(node)
                && let Some(result) = outgoing::call_framed(&link, &self.envelope(context, deadline), call).await
            {
                return result;
            }
            let exchanges = if call.encoded_len() < LARGE_BYTES { &self.small_calls } else { &self.large_calls };
            let message = ShardCall { kind: Some(call.clone()), ..self.envelope(context, deadline) };
            Box::pin(exchanges.call(lines, node, message)).await
        })
    }

    fn ping(&self, node: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(mut client) = self.cluster.lines.kv(node) else { return false };
            // A status that the node sent has no source.
            client.batch_get(v1::BatchGetRequest::default()).await.err().is_none_or(|status| status.source().is_none())
        })
    }
}
