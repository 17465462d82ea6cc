//! Sends shard calls to other nodes. Concurrent calls to a node share one stream, and so share its frames and system calls.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use thermocline_kv::{ErrorKind, FORWARD_TIMEOUT, KvError, Result, cold};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;
use tokio::sync::{mpsc, oneshot};

use super::{MAX_CALLS, gathered};
use crate::cluster::Lines;

/// A stream takes calls for this long. The next one follows a changed address or certificate.
const LIFETIME: Duration = Duration::from_secs(2);
/// A node that does not accept a stream in this time is unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

type Reply = oneshot::Sender<Result<wire::ShardAnswer>>;
type Queue = mpsc::Receiver<(wire::ShardCall, Reply)>;

/// The open streams.
#[derive(Default)]
pub(super) struct Exchanges(Mutex<BTreeMap<NodeId, mpsc::Sender<(wire::ShardCall, Reply)>>>);

impl Exchanges {
    pub(super) async fn call(&self, lines: &Lines, node: NodeId, call: wire::ShardCall) -> Result<Outcome> {
        let (reply, answer) = oneshot::channel();
        self.queue_of(lines, node).try_send((call, reply)).map_err(|_| not_sent(node, "its queue takes no calls"))?;
        let broken = |_| ErrorKind::Disconnected.error("the stream ended before the answer");
        let answer = answer.await.map_err(broken)??;
        cold::note(answer.cold);
        result_of(answer)
    }

    fn queue_of(&self, lines: &Lines, node: NodeId) -> mpsc::Sender<(wire::ShardCall, Reply)> {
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

fn not_sent(node: NodeId, reason: &str) -> KvError {
    ErrorKind::Unavailable.error(format!("cannot send the request to {node}: {reason}")).without_effect()
}

async fn run(lines: Lines, node: NodeId, mut queue: Queue) {
    let ended = tokio::time::timeout(LIFETIME + FORWARD_TIMEOUT, Box::pin(exchange(&lines, node, &mut queue))).await;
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
async fn exchange(lines: &Lines, node: NodeId, queue: &mut Queue) -> Result<()> {
    let mut client = lines.shard_calls(node).map_err(|error| ErrorKind::Unavailable.error(error.to_string()))?;
    let (calls, outgoing) = mpsc::channel(MAX_CALLS);
    let opened = tokio::time::timeout(OPEN_TIMEOUT, client.exchange(gathered(outgoing))).await;
    let mut answers = opened.map_err(|_| ErrorKind::Unavailable.error("it did not respond in time"))??.into_inner();
    let (mut calls, mut waiting, mut id) = (Some(calls), HashMap::<u64, Reply>::new(), 0);
    let mut retirement = std::pin::pin!(tokio::time::sleep(LIFETIME));
    loop {
        tokio::select! {
            biased;
            () = &mut retirement, if !queue.is_closed() => queue.close(),
            next = queue.recv(), if calls.is_some() && waiting.len() < MAX_CALLS => match (next, &calls) {
                (Some((_, reply)), _) if reply.is_closed() => {}
                (Some((call, reply)), Some(calls)) => {
                    id += 1;
                    match calls.try_send(wire::ShardCall { id, ..call }) {
                        Ok(()) => drop(waiting.insert(id, reply)),
                        Err(_) => drop(reply.send(Err(not_sent(node, "the stream ended")))),
                    }
                }
                _ => calls = None,
            },
            answer = answers.next() => {
                let Some(answer) = answer.transpose()? else { return Ok(()) };
                if let Some(reply) = waiting.remove(&answer.id) {
                    drop(reply.send(Ok(answer)));
                }
            }
        }
    }
}

fn result_of(answer: wire::ShardAnswer) -> Result<Outcome> {
    let shortage = answer.shortage();
    let Some(refusal) = answer.refusal else {
        let unknown =
            || ErrorKind::Internal.error("the shard's leader sent an outcome that this version does not support");
        return answer.outcome.and_then(|outcome| outcome.kind).ok_or_else(unknown);
    };
    Err(KvError::of_refusal(refusal, shortage))
}
