//! Sends shard calls over gRPC, if they cannot travel in a frame. Concurrent calls to a node share one stream.
//! Dropping a call cancels it at the other node.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use thermocline_kv::{ErrorKind, FORWARD_TIMEOUT, KvError, Result, delay};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;
use thermocline_shard::waits::{Stage, Wait};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::MAX_MESSAGES;
use super::outgoing::{disconnected, result_of};
use crate::frames::MAX_REQUESTS;
use crate::transport::Lines;

/// A stream takes calls for this long. The next one follows a changed address or certificate.
const LIFETIME: Duration = Duration::from_secs(2);
/// A node that does not accept a stream in this time is unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

type Reply = oneshot::Sender<Result<Response>>;
type Queue = mpsc::Receiver<(wire::ShardCall, Reply)>;
/// The ids of dropped calls. Each had a place in the [`Queue`], which bounds them.
type Cancellations = mpsc::UnboundedReceiver<u64>;

#[allow(clippy::large_enum_variant, reason = "nearly every response is an answer")]
enum Response {
    Answer(wire::ShardAnswer),
    /// The answer follows on this channel.
    Delayed(oneshot::Receiver<Result<Self>>),
}

/// The callers' end of a stream.
#[derive(Clone)]
struct Exchange {
    calls: mpsc::Sender<(wire::ShardCall, Reply)>,
    cancellations: mpsc::UnboundedSender<u64>,
}

/// A queued call, which is cancelled if it is dropped before its answer.
struct Pending {
    id: u64,
    response: oneshot::Receiver<Result<Response>>,
    cancellations: mpsc::UnboundedSender<u64>,
}

impl Drop for Pending {
    fn drop(&mut self) {
        if !self.response.is_terminated() {
            // First, because the stream ignores the cancellation of a call that it has not sent.
            self.response.close();
            // A stream that has ended has no calls.
            let _ = self.cancellations.send(self.id);
        }
    }
}

/// The open streams.
#[derive(Default)]
pub(super) struct Exchanges {
    open: Mutex<BTreeMap<NodeId, Exchange>>,
    next_id: AtomicU64,
}

impl Exchanges {
    pub(super) async fn call(&self, lines: &Lines, node: NodeId, call: wire::ShardCall) -> Result<Outcome> {
        let forwarding = Wait::start(Stage::Forward);
        let mut pending = self.enqueue(lines, node, call)?;
        loop {
            pending.response = match (&mut pending.response).await.map_err(|_| disconnected())?? {
                Response::Answer(answer) => return result_of(answer, forwarding),
                Response::Delayed(response) => response,
            };
            delay::report().await;
        }
    }

    fn enqueue(&self, lines: &Lines, node: NodeId, call: wire::ShardCall) -> Result<Pending> {
        let (id, (reply, response)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let mut exchange = self.exchange_with(lines, node);
        let queued = match exchange.calls.try_send((wire::ShardCall { id, ..call }, reply)) {
            // The stream has just retired.
            Err(TrySendError::Closed(call)) => {
                exchange = self.exchange_with(lines, node);
                exchange.calls.try_send(call)
            }
            queued => queued,
        };
        queued.map_err(|_| not_sent(node, "its queue takes no calls"))?;
        Ok(Pending { id, response, cancellations: exchange.cancellations })
    }

    fn exchange_with(&self, lines: &Lines, node: NodeId) -> Exchange {
        let mut open = self.open.lock();
        if let Some(exchange) = open.get(&node).filter(|exchange| !exchange.calls.is_closed()) {
            return exchange.clone();
        }
        let ((calls, queue), (cancellations, cancelled)) = (mpsc::channel(MAX_REQUESTS), mpsc::unbounded_channel());
        tokio::spawn(run(lines.clone(), node, queue, cancelled));
        let exchange = Exchange { calls, cancellations };
        open.insert(node, exchange.clone());
        exchange
    }
}

fn not_sent(node: NodeId, reason: &str) -> KvError {
    ErrorKind::Unavailable.error(format!("cannot send the request to {node}: {reason}")).without_effect()
}

async fn run(lines: Lines, node: NodeId, mut queue: Queue, cancelled: Cancellations) {
    let ended =
        tokio::time::timeout(LIFETIME + FORWARD_TIMEOUT, Box::pin(exchange(&lines, node, &mut queue, cancelled))).await;
    let refusal = match ended {
        Ok(Err(error)) => ErrorKind::Unreachable.error(error.message()),
        Ok(Ok(())) | Err(_) => not_sent(node, "the stream ended"),
    };
    queue.close();
    while let Some((_, reply)) = queue.recv().await {
        drop(reply.send(Err(refusal.clone())));
    }
}

/// No call leaves the queue before the other node has accepted the stream, so a dead node leaves no outcome unknown.
async fn exchange(lines: &Lines, node: NodeId, queue: &mut Queue, mut cancelled: Cancellations) -> Result<()> {
    let mut client = lines.shard_calls(node).map_err(|error| ErrorKind::Unavailable.error(error.to_string()))?;
    let (calls, outgoing) = mpsc::channel(MAX_MESSAGES);
    let opened = tokio::time::timeout(OPEN_TIMEOUT, client.exchange(ReceiverStream::new(outgoing))).await;
    let mut answers = opened.map_err(|_| ErrorKind::Unavailable.error("it did not respond in time"))??.into_inner();
    let (mut waiting, mut is_drained) = (HashMap::<u64, Reply>::new(), false);
    let mut retirement = std::pin::pin!(tokio::time::sleep(LIFETIME));
    // A retired stream stays open for cancellations.
    while !is_drained || !waiting.is_empty() {
        tokio::select! {
            biased;
            () = &mut retirement, if !queue.is_closed() => queue.close(),
            Some(id) = cancelled.recv() => {
                if waiting.contains_key(&id) {
                    // It fails only if the stream has ended, which cancels the call too.
                    drop(calls.try_send(wire::ShardCall { id, cancel: true, ..wire::ShardCall::default() }));
                }
            }
            next = queue.recv(), if !is_drained && waiting.len() < MAX_REQUESTS => match next {
                Some((_, reply)) if reply.is_closed() => {}
                Some((call @ wire::ShardCall { id, .. }, reply)) => match calls.try_send(call) {
                    Ok(()) => drop(waiting.insert(id, reply)),
                    Err(_) => drop(reply.send(Err(not_sent(node, "the stream ended")))),
                },
                None => is_drained = true,
            },
            answer = answers.next() => {
                let Some(answer) = answer.transpose()? else { return Ok(()) };
                deliver(answer, &mut waiting);
            }
        }
    }
    // Ends the stream without a reset.
    drop(calls);
    while answers.message().await?.is_some() {}
    Ok(())
}

fn deliver(answer: wire::ShardAnswer, waiting: &mut HashMap<u64, Reply>) {
    let Some(reply) = waiting.remove(&answer.id) else { return };
    let response = if answer.delayed {
        let (next, response) = oneshot::channel();
        waiting.insert(answer.id, next);
        Response::Delayed(response)
    } else {
        Response::Answer(answer)
    };
    drop(reply.send(Ok(response)));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use futures::stream::BoxStream;
    use futures::{FutureExt, TryStreamExt};
    use thermocline_proto::replica::v1::shard_calls_server::{ShardCalls, ShardCallsServer};
    use tokio::net::TcpListener;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Status, Streaming};

    use super::*;
    use crate::membership::{Book, NodeEntry};

    const PEER: NodeId = NodeId(2);
    const SLOW_CALLS: usize = 2000;

    /// Answers only the calls that have a timeout, and reports cancellations.
    struct Peer(mpsc::UnboundedSender<u64>);

    #[tonic::async_trait]
    impl ShardCalls for Peer {
        type ExchangeStream = BoxStream<'static, Result<wire::ShardAnswer, Status>>;

        async fn exchange(
            &self,
            request: Request<Streaming<wire::ShardCall>>,
        ) -> Result<tonic::Response<Self::ExchangeStream>, Status> {
            let cancelled = self.0.clone();
            let answers = request.into_inner().try_filter_map(move |call| {
                if call.cancel {
                    let _ = cancelled.send(call.id);
                }
                let outcome = Some(wire::Outcome { kind: Some(Outcome::Done(7)) });
                let answer = wire::ShardAnswer { id: call.id, outcome, ..wire::ShardAnswer::default() };
                std::future::ready(Ok((call.timeout_ms > 0).then_some(answer)))
            });
            Ok(tonic::Response::new(answers.boxed()))
        }
    }

    #[tokio::test]
    async fn a_call_overtakes_thousands_of_slow_ones_and_a_dropped_one_is_cancelled() {
        let (folder, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (book, peer) = (Book::open(folder.path(), "c", 1).unwrap(), listener.local_addr().unwrap().to_string());
        let [name, zone, kv, admin] = [const { String::new() }; 4];
        book.learn(vec![NodeEntry { node: PEER.0, name, zone, kv, admin, peer, revision: 1 }], &[], 0);
        let (cancellations, mut cancelled) = mpsc::unbounded_channel();
        let router = Server::builder().add_service(ShardCallsServer::new(Peer(cancellations)));
        tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener)));

        let (lines, exchanges) = (Lines::new(Arc::new(book), "c", None), Exchanges::default());
        let call = |timeout_ms| {
            Box::pin(exchanges.call(&lines, PEER, wire::ShardCall { timeout_ms, ..wire::ShardCall::default() }))
        };
        let mut slow: Vec<_> = (0..SLOW_CALLS).map(|_| call(0)).collect();
        assert!(slow.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(matches!(call(1).await, Ok(Outcome::Done(7))));
        drop(slow.remove(5));
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), cancelled.recv()).await.unwrap(), Some(5));
    }
}
