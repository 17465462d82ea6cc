//! Sends shard calls to other nodes. Concurrent calls to a node share one stream, and so share its frames and system calls.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::super::misrouted::with_routes;
use super::Call;
use crate::cluster::Lines;

/// Calls in flight on one stream, and calls that wait for it.
pub(super) const MAX_CALLS: usize = 4096;
/// A stream takes calls for this long. The next one follows a changed address or certificate.
const LIFETIME: Duration = Duration::from_secs(2);
/// A node that does not accept a stream in this time is unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

type Reply = oneshot::Sender<Result<Outcome, Status>>;
type Queue = mpsc::Receiver<(Call, Reply)>;

/// The open streams.
#[derive(Default)]
pub(in crate::service::kv::sharded) struct Exchanges(Mutex<BTreeMap<NodeId, mpsc::Sender<(Call, Reply)>>>);

impl Exchanges {
    /// An error has the `Misrouted` trailer if the call had no effect, and a source if the stream broke.
    pub(super) async fn call(&self, lines: &Lines, node: NodeId, call: Call) -> Result<Outcome, Status> {
        let (reply, answer) = oneshot::channel();
        self.queue_of(lines, node).try_send((call, reply)).map_err(|_| not_sent(node, "its queue takes no calls"))?;
        let broken = |_| Status::from_error(Box::new(std::io::Error::other("the stream ended before the answer")));
        answer.await.map_err(broken)?
    }

    fn queue_of(&self, lines: &Lines, node: NodeId) -> mpsc::Sender<(Call, Reply)> {
        let mut open = self.0.lock();
        if let Some(queue) = open.get(&node).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (sender, queue) = mpsc::channel(MAX_CALLS);
        tokio::spawn(run(lines.clone(), node, queue));
        open.insert(node, sender.clone());
        sender
    }
}

fn not_sent(node: NodeId, reason: &str) -> Status {
    with_routes(Status::unavailable(format!("cannot send the request to {node}: {reason}")), Vec::new())
}

async fn run(lines: Lines, node: NodeId, mut queue: Queue) {
    let ended = tokio::time::timeout(LIFETIME + super::TIMEOUT, Box::pin(exchange(&lines, node, &mut queue))).await;
    let failure = ended.ok().and_then(Result::err);
    queue.close();
    while let Some((_, reply)) = queue.recv().await {
        drop(reply.send(Err(not_sent(node, failure.as_ref().map_or("the stream ended", Status::message)))));
    }
}

/// No call leaves the queue before the other node has accepted the stream, so a dead node leaves no outcome unknown.
async fn exchange(lines: &Lines, node: NodeId, queue: &mut Queue) -> Result<(), Status> {
    let mut client = lines.shard_calls(node).map_err(|error| Status::unavailable(error.to_string()))?;
    let (calls, outgoing) = mpsc::channel(MAX_CALLS);
    let opened = tokio::time::timeout(OPEN_TIMEOUT, client.exchange(ReceiverStream::new(outgoing))).await;
    let mut answers = opened.map_err(|_| Status::unavailable("it did not respond in time"))??.into_inner();
    let (mut calls, mut waiting, mut id) = (Some(calls), HashMap::<u64, Reply>::new(), 0);
    let mut retirement = std::pin::pin!(tokio::time::sleep(LIFETIME));
    loop {
        tokio::select! {
            biased;
            () = &mut retirement, if !queue.is_closed() => queue.close(),
            next = queue.recv(), if calls.is_some() && waiting.len() < MAX_CALLS => match (next, &calls) {
                (Some((call, reply)), Some(calls)) => {
                    id += 1;
                    match calls.try_send(wire::ShardCall { id, kind: Some(call) }) {
                        Ok(()) => drop(waiting.insert(id, reply)),
                        Err(_) => drop(reply.send(Err(not_sent(node, "the stream ended")))),
                    }
                }
                _ => calls = None,
            },
            answer = answers.next() => {
                let Some(answer) = answer.transpose()? else { return Ok(()) };
                if let Some(reply) = waiting.remove(&answer.id) {
                    drop(reply.send(result_of(answer)));
                }
            }
        }
    }
}

fn result_of(answer: wire::ShardAnswer) -> Result<Outcome, Status> {
    let Some(refusal) = answer.refusal else {
        let unknown = || Status::internal("the shard's leader sent an outcome that this version does not support");
        return answer.outcome.and_then(|outcome| outcome.kind).ok_or_else(unknown);
    };
    let status = Status::new(Code::from(refusal.code.cast_signed()), refusal.message);
    Err(match refusal.misrouted {
        Some(misrouted) => with_routes(status, misrouted.shards),
        None => status,
    })
}
