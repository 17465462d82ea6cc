//! Writes to one node that are made at the same time go in one call: a call costs the same whatever is in it.
//!
//! A write that comes while nothing is under way goes at once. Those that come while a call is not answered gather, and go together
//! once it is: or after [`PATIENCE`], so that writes to one shard without a quorum hold up no others for long. Each has an outcome
//! of its own, which the node holds for up to 4 ms to share a response.

use std::{collections::VecDeque, mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use thermocline_proto::{
    MISROUTED_METADATA,
    v1::{self, write_outcome::Outcome},
};
use tokio::{sync::oneshot, time::Instant};
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::{connection::KvLine, rounds::Rounds};

/// So long do writes wait for the answers to others, at most.
pub(crate) const PATIENCE: Duration = Duration::from_millis(20);
/// Writes of one call, at most; the contract allows as many.
const WRITES: usize = 1024;
/// Keys and values of one call, unless its only write is larger.
const BYTES: usize = 1 << 20;
/// Room for the outcomes of one call, even if each is a refusal with routes and keys of the maximum length.
const RESPONSE_BYTES: usize = WRITES * (64 << 10);

/// What came of a write, and where the next one is better sent if the node is not the one that leads.
pub(crate) type Answered = Result<(v1::WriteResponse, Option<v1::ShardRoute>), Status>;

/// The writes to one node that are not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Gathering(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    writes: VecDeque<Unsent>,
    /// Whether somebody sends them, until none is left.
    is_sending: bool,
}

#[derive(Debug)]
struct Unsent {
    write: v1::WriteRequest,
    until: Instant,
    answer: oneshot::Sender<Answered>,
}

impl KvLine {
    /// Sends a write, with others that are made at the same time.
    pub(crate) async fn write(
        self: &Arc<Self>,
        write: v1::WriteRequest,
        within: Duration,
        rounds: &Rounds,
    ) -> Answered {
        let (answer, answered) = oneshot::channel();
        let begins = {
            let mut waiting = self.gathering.0.lock();
            waiting.writes.push_back(Unsent { write, until: Instant::now() + within, answer });
            !mem::replace(&mut waiting.is_sending, true)
        };
        if begins {
            tokio::spawn(Sender { line: Arc::clone(self), rounds: rounds.clone(), is_done: false }.run());
        }
        answered
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("the client shut down before the write was acknowledged")))
    }
}

/// The task that sends a node's queued writes.
struct Sender {
    line: Arc<KvLine>,
    rounds: Rounds,
    is_done: bool,
}

impl Sender {
    async fn run(mut self) {
        while !self.is_done {
            self.line.gathering.let_callers_queue().await;
            let writes = self.line.gathering.next_call();
            self.is_done = writes.is_none();
            let Some(writes) = writes else { continue };
            let (answered, all_outcomes) = oneshot::channel();
            let participant = self.rounds.join(writes.len());
            tokio::spawn(call(Arc::clone(&self.line), writes, answered));
            let _ = tokio::time::timeout(PATIENCE, all_outcomes).await;
            if let Some(participant) = participant {
                participant.finish().await;
            }
        }
    }
}

/// A client can outlive the runtime that ran this task. The queued writes are then retried, and start a new task.
impl Drop for Sender {
    fn drop(&mut self) {
        if !self.is_done {
            *self.line.gathering.0.lock() = Waiting::default();
        }
    }
}

impl Gathering {
    /// Yields while the queue grows. The callers of one call are woken together, and their next writes should share a call again.
    async fn let_callers_queue(&self) {
        const MAX_YIELDS: usize = 5;
        let mut seen = 0;
        for _ in 0..MAX_YIELDS {
            tokio::task::yield_now().await;
            let queued = self.0.lock().writes.len();
            if mem::replace(&mut seen, queued) == queued {
                break;
            }
        }
    }

    /// What one call takes of the writes that are still waited for; `None` where there are none, and nobody sends any more.
    fn next_call(&self) -> Option<Vec<Unsent>> {
        let mut waiting = self.0.lock();
        let (mut bytes, mut taken) = (0, Vec::new());
        while let Some(next) = waiting.writes.pop_front() {
            if next.answer.is_closed() {
                continue;
            }
            bytes += size(&next.write);
            if taken.len() == WRITES || (!taken.is_empty() && bytes > BYTES) {
                waiting.writes.push_front(next);
                break;
            }
            taken.push(next);
        }
        waiting.is_sending = !taken.is_empty();
        waiting.is_sending.then_some(taken)
    }
}

fn size(write: &v1::WriteRequest) -> usize {
    let mutations = write.mutations.iter().map(|mutation| match &mutation.kind {
        Some(v1::mutation::Kind::Put(put)) => put.key.len() + put.value.len(),
        Some(v1::mutation::Kind::Delete(delete)) => delete.key.len(),
        None => 0,
    });
    mutations.chain(write.conditions.iter().map(|condition| condition.key.len())).sum()
}

/// Makes one call and gives out its answers; `answered` is told once it has those of all writes.
async fn call(line: Arc<KvLine>, writes: Vec<Unsent>, answered: oneshot::Sender<()>) {
    let (mut unanswered, mut answered) = (writes.len(), Some(answered));
    let now = Instant::now();
    let mut until = now;
    let (mut timed, mut answers) = (Vec::with_capacity(writes.len()), Vec::with_capacity(writes.len()));
    for unsent in writes {
        let within = unsent.until.saturating_duration_since(now).as_millis();
        // None at all would mean no end.
        let within_ms = u32::try_from(within).unwrap_or(u32::MAX).max(1);
        timed.push(v1::TimedWrite { write: Some(unsent.write), within_ms });
        answers.push(Some(unsent.answer));
        until = until.max(unsent.until);
    }
    let mut request = tonic::Request::new(v1::WriteManyRequest { writes: timed });
    request.set_timeout(until - now);
    let told = async {
        // A lower limit of the client is for records. It must not turn the outcomes of applied writes into refusals.
        let mut kv = line.kv().max_decoding_message_size(RESPONSE_BYTES);
        let mut outcomes = unless_abandoned(&mut answers, kv.write_many(request)).await?.into_inner();
        while let Some(message) = unless_abandoned(&mut answers, outcomes.message()).await? {
            for outcome in message.outcomes {
                if let Some(answer) = answers.get_mut(outcome.index as usize).and_then(Option::take) {
                    // A receiver that is gone no longer wants its answer.
                    drop(answer.send(known(outcome)));
                    unanswered -= 1;
                }
            }
            if unanswered == 0 {
                answered.take();
            }
        }
        Ok::<(), Status>(())
    };
    let ended = tokio::time::timeout_at(until, told).await;
    drop(answered);
    let status = match ended {
        Ok(Ok(())) => Status::unavailable("the node ended the call without an outcome for the write"),
        Ok(Err(status)) => status,
        Err(_elapsed) => Status::deadline_exceeded("the node did not respond in time"),
    };
    answers.into_iter().flatten().for_each(|answer| drop(answer.send(Err(status.clone()))));
}

/// Waits for a step of a call, unless the callers of all its unanswered writes have gone. Ending the call cancels them at the node.
async fn unless_abandoned<T>(
    answers: &mut [Option<oneshot::Sender<Answered>>],
    step: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let has_unanswered = answers.iter().any(Option::is_some);
    let abandoned = async {
        for answer in answers.iter_mut().flatten() {
            answer.closed().await;
        }
    };
    tokio::select! {
        biased;
        result = step => result,
        () = abandoned, if has_unanswered => Err(Status::cancelled("no caller waits for the writes")),
    }
}

/// An outcome as if the write had been a call of its own.
fn known(outcome: v1::WriteOutcome) -> Answered {
    match outcome.outcome {
        Some(Outcome::Answered(answered)) => Ok((answered, outcome.route)),
        Some(Outcome::Refused(v1::Refusal { code, message, misrouted })) => {
            let mut metadata = MetadataMap::new();
            if let Some(misrouted) = misrouted {
                let detail = prost::Message::encode_to_vec(&misrouted);
                metadata.insert_bin(MISROUTED_METADATA, MetadataValue::from_bytes(&detail));
            }
            let code = i32::try_from(code).map_or(Code::Unknown, Code::from_i32);
            Err(Status::with_metadata(code, message, metadata))
        }
        None => Err(Status::internal("the node returned an outcome that this client version does not support")),
    }
}
