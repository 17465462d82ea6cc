//! Sends shard calls to other nodes. Dropping a call cancels it at the other node.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use thermocline_kv::{Call, ErrorKind, KvError, Result, cold, delay};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::cluster::Lines;
use crate::frames::{Event, Link, Method};

/// A node that does not accept a stream in this time is unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds the buffers of the streams of one [`Class`].
const MAX_STREAMS: usize = 512;

/// Each kind of call has its own limit, because a call to coordinate waits for further calls.
type Class = (NodeId, Discriminant<Call>);

/// Sends a call with the other fields of `envelope`. `None` if the link does not take it.
pub(super) async fn call_framed(link: &Link, envelope: &wire::ShardCall, call: &Call) -> Option<Result<Outcome>> {
    let encode = |buffer: &mut Vec<u8>| {
        envelope.encode_raw(buffer);
        call.encode(buffer);
    };
    let mut pending = link.request(Method::Call, envelope.encoded_len() + call.encoded_len(), encode).await?;
    loop {
        match pending.event().await {
            Event::Delayed => delay::report().await,
            Event::Disconnected => return Some(Err(disconnected())),
            Event::Response(answer) => {
                let malformed = |error| ErrorKind::Internal.error(format!("cannot decode a peer's answer: {error}"));
                return Some(wire::ShardAnswer::decode(answer).map_err(malformed).and_then(result_of));
            }
        }
    }
}

/// Gives a call a gRPC stream of its own, if it is too large for a frame or there is no framed connection.
#[derive(Default)]
pub(super) struct Streams(Mutex<HashMap<Class, Arc<Semaphore>>>);

impl Streams {
    /// The call is sent only after the node has accepted the stream, so a dead node leaves no outcome unknown.
    pub(super) async fn call(
        &self,
        lines: &Lines,
        node: NodeId,
        call: &Call,
        envelope: impl FnOnce() -> wire::ShardCall,
    ) -> Result<Outcome> {
        let class = (node, discriminant(call));
        let streams = Arc::clone(self.0.lock().entry(class).or_insert_with(|| Arc::new(Semaphore::new(MAX_STREAMS))));
        let _permit = streams.acquire().await;
        let mut client = lines.shard_calls(node).map_err(|error| ErrorKind::Unreachable.error(error.to_string()))?;
        let (sender, calls) = mpsc::channel(1);
        let opened = tokio::time::timeout(OPEN_TIMEOUT, client.exchange(ReceiverStream::new(calls))).await;
        let opened = opened.map_err(|_| ErrorKind::Unreachable.error("it did not respond in time"))?;
        let mut answers = opened.map_err(|status| ErrorKind::Unreachable.error(status.message()))?.into_inner();
        let call = wire::ShardCall { kind: Some(call.clone()), ..envelope() };
        sender.try_send(call).map_err(|_| ErrorKind::Unreachable.error("the stream ended before the call"))?;
        drop(sender);
        loop {
            let answer = answers.message().await.ok().flatten().ok_or_else(disconnected)?;
            if !answer.delayed {
                // Ends the stream without a reset.
                drop(answers.message().await);
                return result_of(answer);
            }
            delay::report().await;
        }
    }
}

fn disconnected() -> KvError {
    ErrorKind::Disconnected.error("the stream ended before the answer")
}

fn result_of(answer: wire::ShardAnswer) -> Result<Outcome> {
    cold::note(answer.cold);
    let shortage = answer.shortage();
    let Some(refusal) = answer.refusal else {
        let unknown =
            || ErrorKind::Internal.error("the shard's leader sent an outcome that this version does not support");
        return answer.outcome.and_then(|outcome| outcome.kind).ok_or_else(unknown);
    };
    Err(KvError::of_refusal(refusal, shortage))
}
