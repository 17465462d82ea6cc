//! Sends shard calls to other nodes in frames, and decodes answers. Dropping a call cancels it at the other node.

use prost::Message;
use thermocline_kv::{Call, ErrorKind, KvError, Result, cold, delay};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::operation::Outcome;
use thermocline_shard::waits::{Stage, Wait};

use crate::frames::{Event, Link, Method};

/// Sends a call with the other fields of `envelope`. `None` if the link does not take it.
pub(super) async fn call_framed(link: &Link, envelope: &wire::ShardCall, call: &Call) -> Option<Result<Outcome>> {
    let encode = |buffer: &mut Vec<u8>| {
        envelope.encode_raw(buffer);
        call.encode(buffer);
    };
    let forwarding = Wait::start(Stage::Forward);
    let mut pending = link.request(Method::Call, envelope.encoded_len() + call.encoded_len(), encode).await?;
    loop {
        match pending.event().await {
            Event::Delayed => delay::report().await,
            Event::Disconnected => return Some(Err(disconnected())),
            Event::Response(answer) => {
                let malformed = |error| ErrorKind::Internal.error(format!("cannot decode a peer's answer: {error}"));
                let answer = wire::ShardAnswer::decode(answer).map_err(malformed);
                return Some(answer.and_then(|answer| result_of(answer, forwarding)));
            }
        }
    }
}

pub(super) fn disconnected() -> KvError {
    ErrorKind::Disconnected.error("the stream ended before the answer")
}

pub(super) fn result_of(mut answer: wire::ShardAnswer, mut forwarding: Wait) -> Result<Outcome> {
    forwarding.end(answer.waits.take().unwrap_or_default().into(), Stage::Forward);
    cold::note(answer.cold);
    let shortage = answer.shortage();
    let Some(refusal) = answer.refusal else {
        let unknown =
            || ErrorKind::Internal.error("the shard's leader sent an outcome that this version does not support");
        return answer.outcome.and_then(|outcome| outcome.kind).ok_or_else(unknown);
    };
    Err(KvError::of_refusal(refusal, shortage))
}
