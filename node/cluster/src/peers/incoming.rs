//! Serves the calls of other nodes, from frames and from `thermocline.replica.v1.ShardCalls`. A call is dropped when its sender
//! cancels it, or when its connection or stream ends.

use std::collections::HashMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{AbortHandle, AbortRegistration, Abortable, BoxFuture};
use futures::stream::{BoxStream, FuturesUnordered};
use prost::Message;
use thermocline_kv::byte_bound::HeldBytes;
use thermocline_kv::{Call, Context, ErrorKind, KvError, Store, cold, delay};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::shard_calls_server::ShardCalls;
use thermocline_shard::operation::Outcome;
use thermocline_shard::waits;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use super::MAX_MESSAGES;
use crate::frames::{Handler, MAX_REQUESTS, Method, Responder};
use crate::replication::{NodeHost, appending};

/// A larger call may compute for long, and gets a task of its own.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// An answer, and its memory until the connection takes it.
type Counted = (wire::ShardAnswer, HeldBytes);

/// Serves the requests that arrive in frames.
pub struct FrameService {
    /// Takes the calls.
    pub store: Arc<Store>,
    /// Takes the log entries.
    pub host: Arc<NodeHost>,
}

impl Handler for FrameService {
    fn serve(&self, method: Method, request: Bytes, responder: Responder) -> io::Result<BoxFuture<'_, ()>> {
        if method == Method::Append {
            let (host, request) = (Arc::clone(&self.host), wire::AppendRequest::decode(request)?);
            return Ok(Box::pin(async move { responder.respond(&appending::answer(host, request).await, None) }));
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
    let answering = pin!(cold::scope(waits::scope(answer(store, call))));
    let (answer, held) = delay::observe(answering, || responder.report_delay()).await;
    responder.respond(&answer, Some(held));
}

/// Serves the calls that arrive on gRPC streams.
pub struct ShardCallsService {
    /// Takes the calls.
    pub store: Arc<Store>,
    /// Ends the open streams.
    pub stop: CancellationToken,
}

#[tonic::async_trait]
impl ShardCalls for ShardCallsService {
    type ExchangeStream = BoxStream<'static, Result<wire::ShardAnswer, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<wire::ShardCall>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        // A task drives the calls: a response stream is not polled while its reader is slow, and calls share read barriers.
        let (answers, answered) = mpsc::channel(MAX_MESSAGES);
        let serving = serve_all(Arc::clone(&self.store), request.into_inner(), answers);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(serving));
        Ok(Response::new(ReceiverStream::new(answered).map(|(answer, _held): Counted| Ok(answer)).boxed()))
    }
}

async fn serve_all(store: Arc<Store>, mut calls: Streaming<wire::ShardCall>, answers: mpsc::Sender<Counted>) {
    let (mut running, mut handles, mut is_open) = (FuturesUnordered::new(), HashMap::<u64, AbortHandle>::new(), true);
    let mut reset = pin!(answers.closed());
    while is_open || !running.is_empty() {
        tokio::select! {
            // Input first, so that a call which arrives together with its cancellation never starts.
            biased;
            call = calls.next(), if is_open && running.len() <= MAX_REQUESTS => match call {
                Some(Ok(call)) if call.cancel => handles.get(&call.id).into_iter().for_each(AbortHandle::abort),
                Some(Ok(call)) => {
                    let (handle, cancellation) = AbortHandle::new_pair();
                    handles.insert(call.id, handle);
                    running.push(answer_unless_cancelled(&store, call, cancellation, &answers));
                }
                Some(Err(_)) => return,
                None => is_open = false,
            },
            () = &mut reset => return,
            Some(answer) = running.next() => {
                handles.remove(&answer.0.id);
                // The sender keeps at most `MAX_REQUESTS` in flight, so the channel is never full.
                if answers.try_send(answer).is_err() {
                    return;
                }
            }
        }
    }
}

async fn answer_unless_cancelled(
    store: &Store,
    call: wire::ShardCall,
    cancellation: AbortRegistration,
    answers: &mpsc::Sender<Counted>,
) -> Counted {
    let (id, reports_delay, pool) = (call.id, call.report_delay, store.dispatcher().replicas().reader().pool());
    let on_delay = || {
        if reports_delay {
            let notice = wire::ShardAnswer { id, delayed: true, ..wire::ShardAnswer::default() };
            drop(answers.try_send((notice, pool.answer_bytes())));
        }
    };
    let answering = pin!(Abortable::new(cold::scope(waits::scope(answer(store, call))), cancellation));
    delay::observe(answering, on_delay).await.unwrap_or_else(|_| {
        let refusal = Some(ErrorKind::Cancelled.error("the sender cancelled the call").to_refusal());
        (wire::ShardAnswer { id, refusal, ..wire::ShardAnswer::default() }, pool.answer_bytes())
    })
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
    answer.waits = waits::current().to_wire(|tier| store.dispatcher().replicas().reader().engine().tier_name(tier));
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
