//! Serves the calls of other nodes, from frames and from `thermocline.replica.v1.ShardCalls`. A call is dropped when its sender
//! cancels it, or when its connection or stream ends.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use thermocline_kv::{Call, Context, ErrorKind, KvError, Store, cold, delay};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::shard_calls_server::ShardCalls;
use thermocline_shard::operation::Outcome;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use crate::byte_bound::HeldBytes;
use crate::cluster::{NodeHost, answer_append};
use crate::frames::{Handler, MAX_REQUESTS, Method, Responder};

/// A larger call may compute for long, and gets a task of its own.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// An answer, and its memory until the connection takes it.
type Counted = (wire::ShardAnswer, HeldBytes);

pub(crate) struct FrameService {
    pub(crate) store: Arc<Store>,
    pub(crate) host: Arc<NodeHost>,
}

impl Handler for FrameService {
    fn serve(&self, method: Method, request: Bytes, responder: Responder) -> io::Result<BoxFuture<'_, ()>> {
        if method == Method::Append {
            let (host, request) = (Arc::clone(&self.host), wire::AppendRequest::decode(request)?);
            return Ok(Box::pin(async move { responder.respond(&answer_append(host, request).await, None) }));
        }
        let (bytes, call) = (request.len(), wire::ShardCall::decode(request)?);
        if bytes <= MAX_INLINE_BYTES && !matches!(call.kind, Some(Call::Scan(_) | Call::Coordinate(_))) {
            return Ok(Box::pin(respond(&self.store, call, responder)));
        }
        let store = Arc::clone(&self.store);
        let task = AbortOnDropHandle::new(tokio::spawn(async move { respond(&store, call, responder).await }));
        Ok(Box::pin(async move {
            if let Err(Ok(panic)) = task.await.map_err(tokio::task::JoinError::try_into_panic) {
                // Closes the connection, so that the sender does not wait for its deadline.
                std::panic::resume_unwind(panic);
            }
        }))
    }
}

async fn respond(store: &Store, call: wire::ShardCall, responder: Responder) {
    let answering = pin!(cold::scope(answer(store, call)));
    let (answer, held) = delay::observe(answering, || responder.report_delay()).await;
    responder.respond(&answer, Some(held));
}

pub(crate) struct ShardCallsService {
    pub(crate) store: Arc<Store>,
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
        // An answer can have a notice of delay.
        let (answers, answered) = mpsc::channel(2 * MAX_REQUESTS);
        let serving = serve_all(Arc::clone(&self.store), request.into_inner(), answers);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(serving));
        Ok(Response::new(ReceiverStream::new(answered).map(|(answer, _held): Counted| Ok(answer)).boxed()))
    }
}

async fn serve_all(store: Arc<Store>, calls: Streaming<wire::ShardCall>, answers: mpsc::Sender<Counted>) {
    let serving = calls.try_for_each_concurrent(MAX_REQUESTS, |call| send_answer(&store, call, &answers));
    tokio::select! {
        biased;
        () = answers.closed() => {}
        _ = serving => {}
    }
}

async fn send_answer(store: &Store, call: wire::ShardCall, answers: &mpsc::Sender<Counted>) -> Result<(), Status> {
    let (id, reports_delay, pool) = (call.id, call.report_delay, store.dispatcher().replicas().reader().pool());
    let on_delay = || {
        if reports_delay {
            let notice = wire::ShardAnswer { id, delayed: true, ..wire::ShardAnswer::default() };
            drop(answers.try_send((notice, pool.answer_bytes())));
        }
    };
    let answering = pin!(cold::scope(answer(store, call)));
    let answer = delay::observe(answering, on_delay).await;
    answers.send(answer).await.map_err(|_| Status::cancelled("the sender reset the stream"))
}

async fn answer(store: &Store, call: wire::ShardCall) -> Counted {
    let pool = store.dispatcher().replicas().reader().pool();
    let (mut answer, mut held) =
        (wire::ShardAnswer { id: call.id, ..wire::ShardAnswer::default() }, pool.answer_bytes());
    let is_read = matches!(call.kind, Some(Call::Get(_) | Call::GetMany(_) | Call::Scan(_) | Call::Query(_)));
    // The outcome of a write must reach its sender even if there is no room.
    let counted = serve(store, call).await.and_then(|outcome| match pool.grow(&mut held, outcome.encoded_len()) {
        Err(error) if is_read => Err(error.into()),
        _ => Ok(outcome),
    });
    answer.cold = cold::take();
    match counted {
        Ok(outcome) => answer.outcome = Some(wire::Outcome { kind: Some(outcome) }),
        Err(error) => (answer.refusal, answer.shortage) = (Some(error.to_refusal()), error.kind().shortage().into()),
    }
    (answer, held)
}

async fn serve(store: &Store, call: wire::ShardCall) -> Result<Outcome, KvError> {
    let kind = call.kind.ok_or_else(|| ErrorKind::Unsupported.error("this version does not support the call"))?;
    let deadline = match call.timeout_ms {
        0 => Context::unrouted().deadline,
        timeout_ms => Some(Instant::now() + Duration::from_millis(timeout_ms.into())),
    };
    let context = match call.header {
        Some(header) => Context::of_header(header, None),
        None => Context { zone: call.zone, bypasses_restore_fence: call.bypasses_restore_fence, ..Context::default() },
    };
    let context = Context { is_forwarded: true, own_keys: false, attempt: call.attempt, deadline, ..context };
    store.serve_peer(&context, &kind).await
}
