//! Admission: how many engine calls run at once, how many may wait, and for how long.
//!
//! The engine blocks, so its calls run on the runtime's blocking threads. Without a bound those threads and the queue
//! before them grow until memory ends; here at most `running` calls run, at most `waiting` wait, holding at most
//! `bytes` of request data, and everything beyond that is refused at once so that a client backs off instead of
//! piling up. A call whose deadline passes while it waits never starts.
//!
//! Each tier has its own `running` and `waiting` calls, so that a slow device holds up only the calls that read it. The queues of the
//! slower tiers also shed load while their callers time out.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use thermocline_engine::MAX_TIERS;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::batching::BatchingWorkers;
use crate::bulk_share::BulkShare;
use crate::byte_bound::{ByteBound, HeldBytes};
use crate::device_speed::DeviceSpeed;
use crate::permit_queue::PermitQueue;
use crate::queue_depth::QueueDepth;
use crate::value_sizes::ValueSizes;
use crate::workers::Workers;

/// The largest message that a node decodes: a batch of the largest size with the framing of its mutations. The transport answers a
/// larger one with OUT_OF_RANGE.
pub const MAX_MESSAGE_BYTES: usize = 72 << 20;

/// How long a read waits for memory for its answer before it is refused, and how often it checks.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
const ANSWER_POLL: Duration = Duration::from_millis(1);

const DRAIN_POLL: Duration = Duration::from_millis(10);

/// Bulk reads hold at most one in so many of a tier's permits.
const BULK_PERMIT_SHARE: usize = 8;
/// The scans whose snapshots may spill at once. Each spill copies its range of the fastest tier.
const SPILLING_SCANS: usize = 16;

const NO_RESULT: &str = "its thread panicked, or the node is stopping";

/// A place among the running calls of a tier.
pub(crate) type TierPermit = OwnedSemaphorePermit;

/// The bounds of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Calls that run at once.
    pub running: usize,
    /// Calls that wait.
    pub waiting: usize,
    /// Bytes of request data that arriving, waiting and running calls hold together.
    pub bytes: usize,
}

/// Why a call did not run, or did not finish in time.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AdmissionError {
    /// As many calls wait as may.
    #[error("the node is overloaded: {waiting} requests are already queued; retry later")]
    QueueFull {
        /// How many may.
        waiting: usize,
    },
    /// The requests at hand, or the answers on their way, hold as many bytes as they may.
    #[error("the node is overloaded: {what} would exceed their limit of {limit} bytes; retry later")]
    BytesFull {
        /// Which of them.
        what: &'static str,
        /// How many they may.
        limit: usize,
    },
    /// The deadline passed before the call began: it had no effect.
    #[error("the deadline passed before the request was started; it had no effect")]
    ExpiredWaiting,
    /// The deadline passed while the call ran: it ends by itself, its outcome is not known here.
    #[error("the deadline passed while the request was running; a write may still take effect")]
    ExpiredRunning,
    /// The call panicked or the runtime is shutting down.
    #[error("the request failed with an internal error: {reason}")]
    Lost {
        /// What the runtime says.
        reason: String,
    },
}

/// The refusal while callers time out in a slower tier's queue. The released enum cannot grow, and no queue fills at this length.
pub(crate) const SHED: AdmissionError = AdmissionError::QueueFull { waiting: usize::MAX };

/// A bounded pool of blocking calls. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AdmissionPool {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    limits: Limits,
    /// By tier. Calls that read no particular tier use the first.
    queues: [Queue; MAX_TIERS],
    brief_workers: BatchingWorkers,
    bytes: ByteBound,
    /// Apart from requests: clients that are slow to take their answers must not keep others from writing.
    answers: ByteBound,
    /// The fixed cost of open streams.
    streams: ByteBound,
    spilling_scans: Arc<Semaphore>,
    /// Reads that wait for memory for their first bytes take turns.
    answer_turn: tokio::sync::Mutex<()>,
    value_sizes: ValueSizes,
    refused: AtomicU64,
}

#[derive(Debug)]
struct Queue {
    permits: Arc<Semaphore>,
    /// Orders the waiters of a slower tier. Those of the first wait at the semaphore.
    shedding: Option<Arc<PermitQueue>>,
    script_turns: Arc<Semaphore>,
    bulk_slots: Arc<Semaphore>,
    bulk_share: Arc<BulkShare>,
    depth: Arc<QueueDepth>,
    speed: DeviceSpeed,
    waiting: AtomicUsize,
    workers: Arc<Workers>,
}

/// What a pool is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionState {
    /// Calls running now.
    pub running: usize,
    /// Calls waiting now.
    pub waiting: usize,
    /// Calls refused since start.
    pub refused: u64,
}

impl AdmissionPool {
    /// A pool with these limits.
    pub fn new(limits: Limits) -> Self {
        Self::bounded_by(limits, ByteBound::new, ByteBound::new)
    }

    /// As [`new`](Self::new); where the limits have no room for a message of the largest size, one message at a time may exceed
    /// them. One answer always may: answers wait for room while they hold some, and would otherwise wait for each other.
    #[doc(hidden)]
    pub fn for_any_message(limits: Limits) -> Self {
        Self::bounded_by(
            limits,
            if limits.bytes < MAX_MESSAGE_BYTES { ByteBound::with_overdraft } else { ByteBound::new },
            ByteBound::with_overdraft,
        )
    }

    fn bounded_by(
        limits: Limits,
        bound: fn(&'static str, usize) -> ByteBound,
        answers: fn(&'static str, usize) -> ByteBound,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                limits,
                queues: std::array::from_fn(|tier| Queue {
                    // The first queue also has calls that are slow without any device.
                    depth: Arc::new(if tier == 0 {
                        QueueDepth::default()
                    } else {
                        QueueDepth::adaptive(limits.running)
                    }),
                    permits: Arc::new(Semaphore::new(limits.running)),
                    shedding: (tier > 0).then(Arc::default),
                    script_turns: Arc::new(Semaphore::new(limits.running.div_ceil(2))),
                    bulk_slots: Arc::new(Semaphore::new(limits.running.div_ceil(BULK_PERMIT_SHARE))),
                    bulk_share: Arc::default(),
                    waiting: AtomicUsize::new(0),
                    workers: Arc::default(),
                    speed: if tier == 0 { DeviceSpeed::default() } else { DeviceSpeed::slow() },
                }),
                brief_workers: BatchingWorkers::new(std::thread::available_parallelism().map_or(1, usize::from)),
                bytes: bound("in-flight requests", limits.bytes),
                answers: answers("in-flight responses", limits.bytes),
                streams: ByteBound::new("open scans", limits.bytes),
                spilling_scans: Arc::new(Semaphore::new(SPILLING_SCANS)),
                answer_turn: tokio::sync::Mutex::default(),
                value_sizes: ValueSizes::default(),
                refused: AtomicU64::new(0),
            }),
        }
    }

    /// Runs `call` on a blocking thread once there is room; `bytes` is what the request holds in memory.
    pub async fn run<T, F>(&self, bytes: usize, deadline: Option<Instant>, call: F) -> Result<T, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.run_on(0, bytes, deadline, call).await
    }

    /// As [`run`](Self::run), for a call that may wait for a tier's device.
    pub(crate) async fn run_on<T, F>(
        &self,
        tier: usize,
        bytes: usize,
        deadline: Option<Instant>,
        call: F,
    ) -> Result<T, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let mut held = self.request_bytes();
        self.grow(&mut held, bytes)?;
        // Held by the call itself, so that a client that goes away does not free what its running call still uses.
        let call = move || {
            let _held = held;
            call()
        };
        let caller = self.queue(tier).shedding.as_deref().map(PermitQueue::caller);
        let task = self.spawn(tier, self.inner.limits.waiting, deadline, call).await?;
        let outcome = until(deadline, task).await.ok_or(AdmissionError::ExpiredRunning)?;
        if let Some(caller) = caller {
            caller.served();
        }
        outcome.map_err(|_| lost(NO_RESULT))
    }

    /// As [`run`](Self::run), for a call that reads only quick devices. It may trade its permit for that of another tier.
    pub(crate) async fn run_brief<T, F>(
        &self,
        bytes: usize,
        deadline: Option<Instant>,
        call: F,
    ) -> Result<T, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce(TierPermit) -> T + Send + 'static,
    {
        let mut held = self.request_bytes();
        self.grow(&mut held, bytes)?;
        let permit = self.permit(0, self.inner.limits.waiting, deadline).await?;
        let task = self.inner.brief_workers.spawn(move || {
            let _held = held;
            call(permit)
        });
        until(deadline, task).await.ok_or(AdmissionError::ExpiredRunning)?.map_err(|_| lost(NO_RESULT))
    }

    /// Runs a step of a bulk read within its [share](BulkShare) of a tier. It is never refused or shed, so callers bound their number.
    /// At `start_by` it runs without a turn.
    pub(crate) async fn run_bulk<T: Send + 'static>(
        &self,
        tier: usize,
        start_by: Option<Instant>,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AdmissionError> {
        let queue = self.queue(tier);
        let turn = if queue.speed.is_quick() { None } else { until(start_by, queue.bulk_share.turn()).await };
        let slot = Arc::clone(&queue.bulk_slots).acquire_owned().await.map_err(lost)?;
        let permit = Arc::clone(&queue.permits).acquire_owned().await.map_err(lost)?;
        let task = queue.workers.spawn(move || {
            let _held = (slot, turn, permit);
            step()
        });
        task.await.map_err(|_| lost(NO_RESULT))
    }

    /// Makes bulk reads yield a tier to a client that has read it outside its queue.
    pub(crate) fn note_client_read(&self, tier: usize) {
        drop(self.queue(tier).bulk_share.client_read());
    }

    pub(crate) fn spilling_scans(&self) -> Arc<Semaphore> {
        Arc::clone(&self.inner.spilling_scans)
    }

    fn queue(&self, tier: usize) -> &Queue {
        &self.inner.queues[tier.min(MAX_TIERS - 1)]
    }

    pub(crate) fn speed(&self, tier: usize) -> &DeviceSpeed {
        &self.queue(tier).speed
    }

    /// Whether a call would get a permit at once.
    pub(crate) fn has_room(&self, tier: usize) -> bool {
        self.queue(tier).permits.available_permits() > 0
    }

    pub(crate) fn running_on_fastest(&self) -> usize {
        self.inner.limits.running.saturating_sub(self.queue(0).permits.available_permits())
    }

    /// Never overtakes a waiting call.
    pub(crate) fn try_permit(&self, tier: usize) -> Option<TierPermit> {
        let queue = self.queue(tier);
        let has_turn = queue.waiting.load(Ordering::Relaxed) == 0
            || queue.shedding.as_ref().is_none_or(|shedding| shedding.is_empty());
        if has_turn { Arc::clone(&queue.permits).try_acquire_owned().ok() } else { None }
    }

    /// Drops a permit, and adapts the tier's depth to the latency of its call.
    pub(crate) fn release(&self, tier: usize, permit: TierPermit, latency: Duration) {
        self.queue(tier).depth.finish(permit, latency);
    }

    /// Waits until scripts use less than half of a tier's threads. The queues of the shards bound the waiters.
    pub(crate) async fn script_turn(&self, tier: usize) -> Result<OwnedSemaphorePermit, AdmissionError> {
        Arc::clone(&self.queue(tier).script_turns).acquire_owned().await.map_err(lost)
    }

    /// Runs a step of a stream that [`open_stream`](Self::open_stream) has admitted. The limit on open streams bounds the queue,
    /// so a stream is never refused halfway. The deadline applies only to the wait.
    #[doc(hidden)]
    pub async fn run_admitted<T, F>(&self, deadline: Option<Instant>, call: F) -> Result<T, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.spawn(0, usize::MAX, deadline, call).await?.await.map_err(|_| lost(NO_RESULT))
    }

    /// Counts the memory that an open stream holds even while it is idle.
    #[doc(hidden)]
    pub fn open_stream(&self, bytes: usize) -> Result<HeldBytes, AdmissionError> {
        let mut held = self.inner.streams.nothing();
        self.grow(&mut held, bytes)?;
        Ok(held)
    }

    /// Waits for a permit, unless `limit` calls wait already, and starts `call` on a blocking thread.
    async fn spawn<T, F>(
        &self,
        tier: usize,
        limit: usize,
        deadline: Option<Instant>,
        call: F,
    ) -> Result<oneshot::Receiver<T>, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let (queue, permit) = (self.queue(tier), self.permit(tier, limit, deadline).await?);
        let (depth, client) = (Arc::clone(&queue.depth), queue.bulk_share.client_read());
        Ok(queue.workers.spawn(move || {
            let start = Instant::now();
            let outcome = call();
            drop(client);
            depth.finish(permit, start.elapsed());
            outcome
        }))
    }

    async fn permit(&self, tier: usize, limit: usize, deadline: Option<Instant>) -> Result<TierPermit, AdmissionError> {
        let permit = match self.try_permit(tier) {
            Some(permit) => permit,
            None => {
                let waiting = Box::pin(until(deadline, self.wait_for_permit(self.queue(tier), limit)));
                waiting.await.ok_or(AdmissionError::ExpiredWaiting)??
            }
        };
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(AdmissionError::ExpiredWaiting);
        }
        Ok(permit)
    }

    async fn wait_for_permit(&self, queue: &Queue, limit: usize) -> Result<OwnedSemaphorePermit, AdmissionError> {
        let _waiting =
            WaitingSlot::take(queue, limit).ok_or_else(|| self.refuse(AdmissionError::QueueFull { waiting: limit }))?;
        let Some(shedding) = &queue.shedding else {
            return Arc::clone(&queue.permits).acquire_owned().await.map_err(lost);
        };
        let mut waiter = shedding.join(&queue.permits).ok_or_else(|| self.refuse(SHED))?;
        (&mut waiter.permit).await.map_err(lost)
    }

    /// What a request holds, nothing yet; [`grow`](Self::grow) counts what there is of it.
    pub fn request_bytes(&self) -> HeldBytes {
        self.inner.bytes.nothing()
    }

    /// What a large answer holds, nothing yet; all answers have as much room together as all requests.
    pub fn answer_bytes(&self) -> HeldBytes {
        self.inner.answers.nothing()
    }

    /// Counts more bytes of a request or an answer.
    pub fn grow(&self, held: &mut HeldBytes, bytes: usize) -> Result<(), AdmissionError> {
        let refused = AdmissionError::BytesFull { what: held.what(), limit: self.inner.limits.bytes };
        if held.grow(bytes) { Ok(()) } else { Err(self.refuse(refused)) }
    }

    /// Reserves memory for an answer, in the order of arrival. Other answers leave soon, so it waits for them a while.
    #[doc(hidden)]
    pub async fn reserve_answer(&self, bytes: usize, deadline: Option<Instant>) -> Result<HeldBytes, AdmissionError> {
        let mut held = self.answer_bytes();
        let until = answer_deadline(deadline);
        let _turn = timeout_at(until, self.inner.answer_turn.lock()).await;
        self.grow_soon(&mut held, bytes, Some(until)).await?;
        Ok(held)
    }

    /// As [`grow`](Self::grow), but waits a while for room. Of those that wait, one can always take the overdraft.
    #[doc(hidden)]
    pub async fn grow_soon(
        &self,
        held: &mut HeldBytes,
        bytes: usize,
        deadline: Option<Instant>,
    ) -> Result<(), AdmissionError> {
        let until = answer_deadline(deadline);
        while Instant::now() < until {
            if held.grow(bytes) {
                return Ok(());
            }
            tokio::time::sleep(ANSWER_POLL).await;
        }
        self.grow(held, bytes)
    }

    /// Corrects a reservation to the size that the answer turned out to have.
    #[doc(hidden)]
    pub async fn settle(&self, held: &mut HeldBytes, reserved: usize, actual: usize) -> Result<(), AdmissionError> {
        held.release(reserved.saturating_sub(actual));
        self.grow_soon(held, actual.saturating_sub(reserved), None).await
    }

    /// Whether responses hold more than half of their memory.
    #[doc(hidden)]
    pub fn answers_are_scarce(&self) -> bool {
        self.inner.answers.is_half_full()
    }

    /// The sizes of recent values.
    #[doc(hidden)]
    pub fn value_sizes(&self) -> &ValueSizes {
        &self.inner.value_sizes
    }

    /// What the pool is doing.
    pub fn state(&self) -> AdmissionState {
        AdmissionState {
            running: self.queue_lengths().map(|(running, _)| running).sum(),
            waiting: self.queue_lengths().map(|(_, waiting)| waiting).sum(),
            refused: self.inner.refused.load(Ordering::Relaxed),
        }
    }

    /// The running and the waiting calls of each tier, fastest first.
    #[doc(hidden)]
    pub fn queue_lengths(&self) -> impl Iterator<Item = (usize, usize)> {
        self.inner.queues.iter().map(move |queue| {
            let unused = queue.permits.available_permits() + queue.depth.withheld();
            (self.inner.limits.running.saturating_sub(unused), queue.waiting.load(Ordering::Relaxed))
        })
    }

    /// Waits until no call runs or waits, at most so long; whether that came.
    ///
    /// A call whose client has gone runs on, so the end of the connections does not mean the end of the calls.
    pub async fn drained(&self, within: Duration) -> bool {
        let all = u32::try_from(self.inner.limits.running).unwrap_or(u32::MAX);
        for queue in &self.inner.queues {
            queue.depth.disable();
        }
        let idle = self.inner.queues.iter().map(|queue| async move {
            // Of a shedding queue's waiters, only one at a time is ahead at the semaphore.
            while queue.shedding.as_ref().is_some_and(|shedding| !shedding.is_empty()) {
                tokio::time::sleep(DRAIN_POLL).await;
            }
            queue.permits.acquire_many(all).await
        });
        tokio::time::timeout(within, futures::future::join_all(idle)).await.is_ok()
    }

    fn refuse(&self, error: AdmissionError) -> AdmissionError {
        self.inner.refused.fetch_add(1, Ordering::Relaxed);
        error
    }
}

fn lost(error: impl std::fmt::Display) -> AdmissionError {
    AdmissionError::Lost { reason: error.to_string() }
}

fn answer_deadline(deadline: Option<Instant>) -> Instant {
    let latest = Instant::now() + ANSWER_WAIT;
    deadline.map_or(latest, |deadline| deadline.min(latest))
}

pub(crate) async fn until<F: Future>(deadline: Option<Instant>, future: F) -> Option<F::Output> {
    match deadline {
        Some(deadline) => crate::tick::timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

struct WaitingSlot<'a>(&'a Queue);

impl<'a> WaitingSlot<'a> {
    fn take(queue: &'a Queue, limit: usize) -> Option<Self> {
        add_within(&queue.waiting, 1, limit).then(|| Self(queue))
    }
}

impl Drop for WaitingSlot<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Adds where the sum stays within the limit. A count that guards nothing but itself needs no ordering.
fn add_within(counter: &AtomicUsize, more: usize, limit: usize) -> bool {
    counter
        .try_update(Ordering::Relaxed, Ordering::Relaxed, |now| now.checked_add(more).filter(|sum| *sum <= limit))
        .is_ok()
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
