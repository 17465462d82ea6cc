//! `thermocline.replica.v1.ShardCalls`: serves the calls of other nodes.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::shard_calls_server::ShardCalls;
use thermocline_shard::operation::Outcome;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::super::attempts::{Access, Attempts};
use super::super::write_many::refusal;
use super::super::{Routed, ShardPlane};
use super::local::Served;
use super::outgoing::MAX_CALLS;
use super::{Call, TIMEOUT, extent};
use crate::byte_bound::HeldBytes;
use crate::service::status;

/// An answer, and its memory until the connection takes it.
type Counted = (wire::ShardAnswer, HeldBytes);

pub(crate) struct ShardCallsService {
    pub(crate) plane: Arc<ShardPlane>,
    /// Ends the open streams.
    pub(crate) stop: CancellationToken,
}

#[tonic::async_trait]
impl ShardCalls for ShardCallsService {
    type ExchangeStream = BoxStream<'static, Result<wire::ShardAnswer, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<wire::ShardCall>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        // A task drives the calls: a response stream is not polled while its reader is slow, and calls share read barriers.
        let (answers, answered) = mpsc::channel(MAX_CALLS);
        let serving = serve_all(Arc::clone(&self.plane), request.into_inner(), answers);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(serving));
        Ok(Response::new(ReceiverStream::new(answered).map(|(answer, _held): Counted| Ok(answer)).boxed()))
    }
}

async fn serve_all(plane: Arc<ShardPlane>, mut calls: Streaming<wire::ShardCall>, answers: mpsc::Sender<Counted>) {
    let (mut running, mut is_open) = (FuturesUnordered::new(), true);
    loop {
        tokio::select! {
            biased;
            call = calls.next(), if is_open && running.len() < MAX_CALLS => match call {
                Some(Ok(call)) => running.push(answer(&plane, call)),
                Some(Err(_)) | None => is_open = false,
            },
            Some(answer) = running.next() => {
                // The sender keeps at most `MAX_CALLS` in flight, so the channel is never full.
                if answers.try_send(answer).is_err() {
                    return;
                }
            }
            else => return,
        }
    }
}

async fn answer(plane: &ShardPlane, wire::ShardCall { id, kind }: wire::ShardCall) -> Counted {
    let mut held = plane.local.requests.answer_bytes();
    let answer = match serve_one(plane, kind, &mut held).await {
        Ok(outcome) => wire::ShardAnswer { id, outcome: Some(wire::Outcome { kind: Some(outcome) }), refusal: None },
        Err(status) => wire::ShardAnswer { id, outcome: None, refusal: Some(refusal(&status)) },
    };
    (answer, held)
}

async fn serve_one(plane: &ShardPlane, call: Option<Call>, held: &mut HeldBytes) -> Result<Outcome, Status> {
    let call = call.ok_or_else(|| Status::unimplemented("this version does not support the call"))?;
    let ((keys, access), routed) = (extent(&call)?, Routed::default());
    let attempts = Attempts::new(&routed, &keys, access, Some(Instant::now() + TIMEOUT));
    let Served::Here(outcome) = plane.serve(&attempts, &call).await? else {
        return Err(plane.misrouted(Status::unavailable("the node is not the shard's leader"), keys.start()));
    };
    // The outcome of a write must reach its sender even if there is no room.
    match plane.local.requests.grow(held, outcome.encoded_len()) {
        Err(error) if access == Access::Read => Err(status::of_admission(&error)),
        _ => Ok(outcome),
    }
}
