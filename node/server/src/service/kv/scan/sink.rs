//! The response stream of a scan: backpressure, the memory of chunks in transit, and the number of open scans.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, future, stream};
use thermocline_engine::EngineError;
use thermocline_kv::range::size_of_record;
use thermocline_proto::v1;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use crate::admission::AdmissionPool;
use crate::byte_bound::HeldBytes;
use crate::metrics::RequestTimer;
use crate::service::kv::counted::{Guard, LastMessage};
use crate::service::kv::message_size;
use crate::service::status;

/// A chunk is sent once its records have this size.
const CHUNK_BYTES: usize = 256 << 10;
/// The same, while chunks in transit use more than half of their memory.
const SMALL_CHUNK_BYTES: usize = 8 << 10;
/// A chunk up to this size is covered by [`OPEN_SCAN_BYTES`], so scans of small records never wait for memory.
const FREE_CHUNK_BYTES: usize = 2 * SMALL_CHUNK_BYTES;
/// The cost of an open scan: its task, its snapshot and small chunks in transit.
const OPEN_SCAN_BYTES: usize = 64 << 10;
/// A scan pauses while this much of it is in transit.
const BYTES_AHEAD: usize = 2 * CHUNK_BYTES;
/// A snapshot keeps deleted data on disk, so no client may hold one for longer.
const SNAPSHOT_LIFETIME: Duration = Duration::from_secs(120);
/// At the deadline, the producer has this long to report its own reason.
const REASON_WAIT: Duration = Duration::from_millis(3);

/// The chunks of one scan.
pub type ScanStream = Pin<Box<dyn Stream<Item = Result<v1::ScanResponse, Status>> + Send>>;

/// The messages of one chunk, and the guard of their memory.
type Chunk = (Vec<v1::ScanResponse>, Guard);

/// The producer's end of a response stream. Clones must take turns.
#[derive(Clone)]
pub struct Sink {
    chunks: mpsc::Sender<Chunk>,
    /// A permit for each byte that may still go ahead of the client.
    window: Arc<Semaphore>,
    pool: AdmissionPool,
    deadline: Option<Instant>,
}

/// Runs `produce` in a task until it ends or the client leaves. Waits for the first chunk, so that a refusal is the call's status.
pub async fn respond<F>(
    pool: AdmissionPool,
    deadline: Option<Instant>,
    timer: RequestTimer,
    produce: impl FnOnce(Sink) -> F,
) -> Result<Response<ScanStream>, Status>
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (chunks, receiver) = mpsc::channel(1);
    let (ended, outcome) = oneshot::channel();
    let sink = Sink { chunks, window: Arc::new(Semaphore::new(BYTES_AHEAD)), pool, deadline };
    let producing = Box::pin(produce(sink.clone()));
    tokio::spawn(async move {
        let result = tokio::select! {
            result = producing => result,
            () = sink.chunks.closed() => Err(sink.closed()),
        };
        timer.finish(result.as_ref().err().map(Status::code));
        let _ = ended.send(result);
    });
    let last_message = LastMessage::default();
    let mut messages = messages(receiver, outcome, last_message.clone());
    let first = match deadline {
        None => messages.next().await,
        Some(deadline) => timeout_at(deadline + REASON_WAIT, messages.next()).await.map_err(|_| {
            Status::deadline_exceeded(
                "the deadline passed before the scan returned a record; scan a smaller range, or retry later",
            )
        })?,
    };
    let messages: ScanStream = match first.transpose()? {
        None => Box::pin(stream::empty()),
        Some(first) => Box::pin(stream::once(future::ready(Ok(first))).chain(messages)),
    };
    let mut response = Response::new(messages);
    response.extensions_mut().insert(last_message);
    Ok(response)
}

/// The messages of the chunks, then the producer's error. A stream that merely stopped would look complete.
fn messages(
    chunks: mpsc::Receiver<Chunk>,
    outcome: oneshot::Receiver<Result<(), Status>>,
    last_message: LastMessage,
) -> ScanStream {
    let mut guarded = ReceiverStream::new(chunks).flat_map(|(messages, guard): Chunk| {
        stream::iter(messages.into_iter().map(|message| (message, Arc::clone(&guard))).collect::<Vec<_>>())
    });
    let messages = stream::poll_fn(move |context| {
        last_message.replace(None);
        guarded.poll_next_unpin(context).map(|next| {
            next.map(|(message, guard)| {
                last_message.replace(Some(guard));
                Ok(message)
            })
        })
    });
    let ending = stream::once(outcome).filter_map(|outcome| {
        let outcome = outcome.unwrap_or_else(|_| Err(Status::internal("the scan task ended unexpectedly")));
        future::ready(outcome.err().map(Err))
    });
    Box::pin(messages.chain(ending))
}

impl Sink {
    /// Counts the scan among the open ones.
    pub fn open(&self) -> Result<HeldBytes, Status> {
        self.open_buffer(OPEN_SCAN_BYTES)
    }

    /// Counts a buffer that stays allocated while the scan is idle.
    pub fn open_buffer(&self, bytes: usize) -> Result<HeldBytes, Status> {
        self.pool.open_stream(bytes).map_err(|error| {
            Status::resource_exhausted(format!("{error}, and close the Scan streams that are no longer read"))
        })
    }

    /// The call's deadline.
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// When a snapshot that is taken now has to be released.
    pub fn snapshot_deadline(&self) -> Instant {
        ends_at(Instant::now(), self.deadline)
    }

    /// Waits until the client can take another chunk.
    pub async fn ready(&self, until: Instant) -> Result<(), Status> {
        let ready = async { self.window.acquire().await.is_ok() && self.chunks.reserve().await.is_ok() };
        match timeout_at(until, ready).await {
            Ok(true) if Instant::now() < until => Ok(()),
            Ok(false) => Err(self.closed()),
            Ok(true) | Err(_) => Err(self.expired()),
        }
    }

    /// The size at which the next chunk is complete.
    pub(super) fn chunk_bytes(&self) -> usize {
        if self.pool.answers_are_scarce() { SMALL_CHUNK_BYTES } else { CHUNK_BYTES }
    }

    /// Memory for a chunk, if it is available now. An earlier reservation is reused.
    pub(super) fn try_reserve(&self, bytes: usize, reserved: Option<HeldBytes>) -> Option<HeldBytes> {
        if bytes <= FREE_CHUNK_BYTES {
            return Some(self.pool.answer_bytes());
        }
        let mut held = reserved.unwrap_or_else(|| self.pool.answer_bytes());
        held.resize(bytes).then_some(held)
    }

    /// Memory for a chunk. Waits a while for other clients to take theirs.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<HeldBytes, Status> {
        self.pool.reserve_answer(bytes, self.deadline).await.map_err(|_| no_memory(bytes))
    }

    /// Sends a chunk of `bytes`. The sink must be [`ready`](Self::ready).
    pub(super) fn push(&self, mut chunk: v1::ScanResponse, bytes: usize, held: HeldBytes) -> Result<(), Status> {
        let records = message_size::take_fitting(&mut chunk.records);
        let mut messages = vec![v1::ScanResponse { records, staleness_ms: chunk.staleness_ms }];
        while !chunk.records.is_empty() {
            messages
                .push(v1::ScanResponse { records: message_size::take_fitting(&mut chunk.records), staleness_ms: 0 });
        }
        let ahead = u32::try_from(bytes.min(self.window.available_permits())).unwrap_or_default();
        let guard: Guard = Arc::new((held, Arc::clone(&self.window).try_acquire_many_owned(ahead).ok()));
        self.chunks.try_send((messages, guard)).map_err(|_| self.closed())
    }

    /// Sends a chunk that came from another node. The sink must be [`ready`](Self::ready).
    pub async fn relay(&self, chunk: v1::ScanResponse) -> Result<(), Status> {
        let bytes = chunk.records.iter().map(size_of_record).sum();
        let held = match self.try_reserve(bytes, None) {
            Some(held) => held,
            None => {
                // The chunk is in memory while it waits.
                let mut waiting = self.pool.request_bytes();
                self.pool.grow(&mut waiting, bytes).map_err(|_| no_memory(bytes))?;
                self.reserve(bytes).await?
            }
        };
        self.push(chunk, bytes, held)
    }

    /// The status of a scan that ran out of time.
    pub fn expired(&self) -> Status {
        if self.is_past_deadline() {
            return Status::deadline_exceeded("the deadline passed during the scan; resume it from the last key");
        }
        status::of_engine(&EngineError::ScanExpired)
    }

    fn closed(&self) -> Status {
        if self.is_past_deadline() { self.expired() } else { Status::cancelled("the client closed the scan stream") }
    }

    fn is_past_deadline(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }
}

fn no_memory(bytes: usize) -> Status {
    Status::resource_exhausted(format!(
        "the node has no memory for a scan chunk of {bytes} bytes: other scans hold it in chunks that their clients \
         have not read; close idle Scan streams, or resume this scan later"
    ))
}

fn ends_at(now: Instant, deadline: Option<Instant>) -> Instant {
    deadline.map_or(now + SNAPSHOT_LIFETIME, |deadline| deadline.min(now + SNAPSHOT_LIFETIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_released_at_the_deadline_or_after_its_lifetime() {
        let now = Instant::now();
        assert_eq!(ends_at(now, None), now + SNAPSHOT_LIFETIME);
        assert_eq!(ends_at(now, Some(now + SNAPSHOT_LIFETIME * 2)), now + SNAPSHOT_LIFETIME);
        let soon = now + Duration::from_secs(1);
        assert_eq!(ends_at(now, Some(soon)), soon);
    }
}
