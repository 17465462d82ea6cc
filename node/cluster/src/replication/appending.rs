//! Carries leaders' append requests to the replicas on other nodes.
//!
//! Ordinary entries go over the [`Mesh`]. Heartbeats, large entries, and entries for a node without a framed connection use one gRPC
//! stream per [`Lane`], whose messages batch the requests of all shards.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::append_answer::Answer;
use thermocline_shard::raft::{Vote, message};
use thermocline_shard::{NodeId, ReplicaId};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{NodeHost, append_codec};
use crate::frames::{Event, Link, Method};
use crate::transport::{Lane, Lines, Mesh, PeerChannel};

/// What waits for one stream, at most; whoever has more to say waits.
const QUEUE: usize = 1024;
/// Entries of one message, in bytes, but for its last request.
const BYTES: usize = 1 << 20;

struct Said {
    request: wire::AppendRequest,
    /// Nobody waits for an answer to a sign of life.
    answer: Option<oneshot::Sender<Result<wire::AppendResponse, Status>>>,
}

/// Who waits for answers, by the number of the request.
type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Result<wire::AppendResponse, Status>>>>>;

/// The sending end of a stream.
#[derive(Clone)]
struct Outbound {
    queue: mpsc::Sender<Said>,
    /// Cancelled when the stream has broken, or its node has moved.
    ended: CancellationToken,
}

impl Outbound {
    fn is_open(&self) -> bool {
        !self.queue.is_closed() && !self.ended.is_cancelled()
    }
}

/// The streams to other nodes; made when first used and again where one broke.
#[derive(Default)]
pub(crate) struct Appending(Mutex<BTreeMap<(NodeId, Lane), Outbound>>);

impl Appending {
    /// Says something to a replica on a node; what it answers.
    pub(crate) async fn append(
        &self,
        lines: &Lines,
        mesh: &Arc<Mesh>,
        node: NodeId,
        request: wire::AppendRequest,
    ) -> Result<wire::AppendResponse, Status> {
        // Also for a heartbeat, so that the connection is ready before the first client needs it.
        let link = mesh.link(node);
        let lane = Lane::of_entries(entry_bytes(&request));
        if let Some(link) = link.filter(|_| lane == Lane::Data)
            && let Some(response) = append_framed(&link, &request).await
        {
            return response;
        }
        let stream = self.stream(lines, node, lane)?;
        let exchange = async {
            let (answer, answered) = oneshot::channel();
            stream.queue.send(Said { request, answer: Some(answer) }).await.ok()?;
            answered.await.ok()
        };
        let answer = stream.ended.run_until_cancelled(exchange).await.flatten();
        answer.unwrap_or_else(|| Err(Status::unavailable("the replication stream to the node broke")))
    }

    /// Says something that nobody answers, if there is a stream to the node and room in it.
    pub(super) fn sign(&self, node: NodeId, request: wire::AppendRequest) -> bool {
        let streams = self.0.lock();
        let stream = streams.get(&(node, Lane::Control)).filter(|stream| stream.is_open());
        stream.is_some_and(|stream| stream.queue.try_send(Said { request, answer: None }).is_ok())
    }

    fn stream(&self, lines: &Lines, node: NodeId, lane: Lane) -> Result<Outbound, Status> {
        let mut streams = self.0.lock();
        if let Some(stream) = streams.get(&(node, lane)).filter(|stream| stream.is_open()) {
            return Ok(stream.clone());
        }
        // Before the address is looked up, so that a move in between ends the stream.
        let ended = lines.moved(node);
        let channel = lines.peer_channel(node, lane).map_err(|error| Status::unavailable(error.to_string()))?;
        let (queue, queued) = mpsc::channel(QUEUE);
        tokio::spawn(speak(channel, queued, ended.clone()));
        let stream = Outbound { queue, ended };
        streams.insert((node, lane), stream.clone());
        Ok(stream)
    }
}

/// `None` if the link does not take the request.
async fn append_framed(link: &Link, request: &wire::AppendRequest) -> Option<Result<wire::AppendResponse, Status>> {
    let mut pending = link.request(Method::Append, request.encoded_len(), |buffer| request.encode_raw(buffer)).await?;
    let Event::Response(answer) = pending.event().await else {
        return Some(Err(Status::unavailable("the connection to the node broke")));
    };
    Some(match wire::AppendAnswer::decode(answer) {
        Ok(answer) => response_of(answer.answer),
        Err(error) => Err(Status::internal(format!("cannot decode a follower's response: {error}"))),
    })
}

fn response_of(answer: Option<Answer>) -> Result<wire::AppendResponse, Status> {
    match answer {
        Some(Answer::Response(response)) => Ok(response),
        Some(Answer::Refused(reason)) => Err(Status::unavailable(reason)),
        None => Err(Status::internal("the node sent a response type that this version does not support")),
    }
}

fn entry_bytes(request: &wire::AppendRequest) -> usize {
    request.entries.iter().map(bytes::Bytes::len).sum()
}

/// Carries what is said until the stream breaks or `ended` is cancelled.
async fn speak(channel: PeerChannel, queue: mpsc::Receiver<Said>, ended: CancellationToken) {
    let waiting = Waiting::default();
    let said = stream::unfold((queue, Arc::clone(&waiting), 0), |(mut queue, waiting, number)| async move {
        let (appends, number) = next_message(&mut queue, &waiting, number).await?;
        Some((wire::Appends { appends }, (queue, waiting, number)))
    });
    let said = said.take_until(ended.clone().cancelled_owned());
    let heard = async {
        let mut answers = append_codec::open(channel, said).await?;
        while let Some(message) = answers.message().await? {
            let mut waiting = waiting.lock();
            for wire::AppendAnswer { number, answer } in message.answers {
                if let Some(waits) = waiting.remove(&number) {
                    // Whoever is gone no longer wants it.
                    drop(waits.send(response_of(answer)));
                }
            }
        }
        Ok::<(), Status>(())
    };
    let status = match ended.run_until_cancelled(heard).await {
        Some(Ok(())) => Status::unavailable("the node closed the replication stream"),
        Some(Err(status)) => status,
        None => Status::unavailable("the node has moved to another address"),
    };
    for waits in std::mem::take(&mut *waiting.lock()).into_values() {
        drop(waits.send(Err(status.clone())));
    }
    // hyper can keep the request stream, and with it the queue, after the responses have ended.
    ended.cancel();
}

/// What waits, as far as one message takes it, and the number of the next request; `None` once nobody speaks any more.
async fn next_message(
    queue: &mut mpsc::Receiver<Said>,
    waiting: &Waiting,
    mut number: u64,
) -> Option<(Vec<wire::AppendRequest>, u64)> {
    let (mut appends, mut bytes) = (Vec::new(), 0);
    let first = queue.recv().await?;
    gather().await;
    let mut next = Some(first);
    let mut waiting = waiting.lock();
    if waiting.len() >= QUEUE {
        waiting.retain(|_, waits| !waits.is_closed());
    }
    while let Some(Said { mut request, answer }) = next {
        if answer.as_ref().is_some_and(oneshot::Sender::is_closed) {
            // Whoever asked has given up: sent all the same, it would hold up what is waited for on a slow connection.
            next = queue.try_recv().ok();
            continue;
        }
        bytes += entry_bytes(&request);
        request.number = number;
        waiting.extend(answer.map(|answer| (number, answer)));
        appends.push(request);
        number += 1;
        next = if bytes < BYTES { queue.try_recv().ok() } else { None };
    }
    Some((appends, number))
}

/// Lets other ready tasks add to the message. The requests and responses of a node's shards arise together, but the first one wakes
/// the sender before the second is queued. An idle node does not wait.
async fn gather() {
    tokio::task::yield_now().await;
}

/// The answers to what another node says over a stream.
pub(super) type Answers = Pin<Box<dyn Stream<Item = Result<wire::AppendAnswers, Status>> + Send>>;

/// A stream from another node, and what of it is not answered yet.
struct Heard {
    host: Arc<NodeHost>,
    said: Streaming<wire::Appends>,
    answering: FuturesUnordered<BoxFuture<'static, wire::AppendAnswer>>,
}

/// Hands on what another node says to the replicas here. None of them waits for another one.
pub(crate) fn answers(host: Arc<NodeHost>, said: Streaming<wire::Appends>) -> Answers {
    let heard = Heard { host, said, answering: FuturesUnordered::new() };
    Box::pin(stream::unfold(heard, |mut heard| async move {
        let answers = heard.next().await?;
        Some((Ok(wire::AppendAnswers { answers }), heard))
    }))
}

impl Heard {
    /// The next answers, all that there are; `None` once the other node has gone.
    async fn next(&mut self) -> Option<Vec<wire::AppendAnswer>> {
        loop {
            tokio::select! {
                message = self.said.message() => {
                    for request in message.ok()??.appends {
                        match message::known_sign(&request) {
                            Some(_) if request.reverted => self.host.fence(ReplicaId(request.to)),
                            Some(vote) => sign(&self.host, ReplicaId(request.to), &vote),
                            None => self.answering.push(Box::pin(answer(Arc::clone(&self.host), request))),
                        }
                    }
                }
                Some(first) = self.answering.next() => {
                    gather().await;
                    let mut answers = vec![first];
                    while let Some(Some(next)) = self.answering.next().now_or_never() {
                        answers.push(next);
                    }
                    return Some(answers);
                }
            }
        }
    }
}

/// A replica that is not here any more hears nothing.
fn sign(host: &NodeHost, to: ReplicaId, vote: &Vote) {
    if let Some(resident) = host.resident(to) {
        resident.replica().on_sign(vote);
    }
}

/// Hands a request to its replica.
pub(crate) async fn answer(host: Arc<NodeHost>, request: wire::AppendRequest) -> wire::AppendAnswer {
    let (number, to) = (request.number, ReplicaId(request.to));
    let answered = async {
        let resident = host.resident(to).ok_or_else(|| format!("{to} is not on this node"))?;
        let request = message::known_append_request(request).map_err(|error| error.to_string())?;
        resident.replica().on_append_entries(request).await.map_err(|error| error.to_string())
    };
    let answer = match answered.await {
        Ok(response) => Answer::Response(message::append_response(&response)),
        Err(reason) => Answer::Refused(reason),
    };
    wire::AppendAnswer { number, answer: Some(answer) }
}
