//! Admission: how many engine calls run at once, how many may wait, and for how long.
//!
//! The engine blocks, so its calls run on the runtime's blocking threads. Without a bound those threads and the queue
//! before them grow until memory ends; here at most `running` calls run, at most `waiting` wait, holding at most
//! `bytes` of request data, and everything beyond that is refused at once so that a client backs off instead of
//! piling up. A call whose deadline passes while it waits never starts.
//!
//! Each tier has its own `running` and `waiting` calls, so that a slow device holds up only the calls that read it. The queues of the
//! slower tiers also shed load while their callers time out.

mod error;
mod memory;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use thermocline_engine::MAX_TIERS;
use thermocline_shard::waits::{self, Stage, Wait};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Duration, Instant};

pub use self::error::AdmissionError;
pub(crate) use self::error::TierError;
use self::{error::lost, queue::Queue};
use crate::batching::BatchingWorkers;
use crate::byte_bound::ByteBound;
use crate::device_speed::DeviceSpeed;
use crate::permit_queue::PermitQueue;
use crate::value_sizes::ValueSizes;

/// The largest message that a node decodes: a batch of the largest size with the framing of its mutations. The transport answers a
/// larger one with OUT_OF_RANGE.
pub const MAX_MESSAGE_BYTES: usize = 72 << 20;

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
    /// For lack of memory. Each queue counts its own refusals.
    refused: AtomicU64,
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
        Self::with_overdrafts(limits, false, false)
    }

    /// As [`new`](Self::new); where the limits have no room for a message of the largest size, one message at a time may exceed
    /// them. One answer always may: answers wait for room while they hold some, and would otherwise wait for each other.
    #[doc(hidden)]
    pub fn for_any_message(limits: Limits) -> Self {
        Self::with_overdrafts(limits, limits.bytes < MAX_MESSAGE_BYTES, true)
    }

    fn with_overdrafts(limits: Limits, for_requests: bool, for_answers: bool) -> Self {
        let bound = |has_overdraft: bool| if has_overdraft { ByteBound::with_overdraft } else { ByteBound::new };
        let inner = Inner {
            limits,
            queues: std::array::from_fn(|tier| Queue::new(tier, limits.running)),
            brief_workers: BatchingWorkers::new(std::thread::available_parallelism().map_or(1, usize::from)),
            bytes: bound(for_requests)("in-flight requests", limits.bytes),
            answers: bound(for_answers)("in-flight responses", limits.bytes),
            streams: ByteBound::new("open scans", limits.bytes),
            spilling_scans: Arc::new(Semaphore::new(SPILLING_SCANS)),
            answer_turn: tokio::sync::Mutex::default(),
            value_sizes: ValueSizes::default(),
            refused: AtomicU64::new(0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Runs `call` on a blocking thread once there is room; `bytes` is what the request holds in memory.
    pub async fn run<T, F>(&self, bytes: usize, deadline: Option<Instant>, call: F) -> Result<T, AdmissionError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.run_on(0, bytes, deadline, call).await.map_err(TierError::on_fastest)
    }

    /// As [`run`](Self::run), for a call that may wait for a tier's device.
    pub(crate) async fn run_on<T: Send + 'static>(
        &self,
        tier: usize,
        bytes: usize,
        deadline: Option<Instant>,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, TierError> {
        let mut held = self.request_bytes();
        self.grow(&mut held, bytes)?;
        let queue = self.queue(tier);
        waits::note_tier(tier);
        let caller = queue.shedding.as_deref().map(PermitQueue::caller);
        let task = queue.spawn(queue.permit(self.inner.limits.waiting, deadline).await?, move || {
            // Held by the call itself, so that a client that goes away does not free what its running call still uses.
            let _held = held;
            call()
        });
        let _reading = Wait::start(Stage::Device);
        let outcome = until(deadline, task).await.ok_or(AdmissionError::ExpiredRunning)?;
        if let Some(caller) = caller {
            caller.served();
        }
        outcome.map_err(|_| lost(NO_RESULT).into())
    }

    /// As [`run`](Self::run), for a call that reads only quick devices. It may trade its permit for that of another tier.
    pub(crate) async fn run_brief<T: Send + 'static>(
        &self,
        bytes: usize,
        deadline: Option<Instant>,
        call: impl FnOnce(TierPermit) -> T + Send + 'static,
    ) -> Result<T, TierError> {
        let mut held = self.request_bytes();
        self.grow(&mut held, bytes)?;
        let permit = self.queue(0).permit(self.inner.limits.waiting, deadline).await?;
        let task = self.inner.brief_workers.spawn(move || {
            let _held = held;
            call(permit)
        });
        let _reading = Wait::start(Stage::Device);
        until(deadline, task).await.ok_or(AdmissionError::ExpiredRunning)?.map_err(|_| lost(NO_RESULT).into())
    }

    /// Runs a step of a bulk read within its [share](crate::bulk_share) of a tier. It is never refused or shed, so callers bound their number.
    /// At `start_by` it runs without a turn.
    pub(crate) async fn run_bulk<T: Send + 'static>(
        &self,
        tier: usize,
        start_by: Option<Instant>,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AdmissionError> {
        let queue = self.queue(tier);
        waits::note_tier(tier);
        let queueing = Wait::start(Stage::Queue);
        let turn = if queue.speed.is_quick() { None } else { until(start_by, queue.bulk_share.turn()).await };
        let slot = Arc::clone(&queue.bulk_slots).acquire_owned().await.map_err(lost)?;
        let permit = Arc::clone(&queue.permits).acquire_owned().await.map_err(lost)?;
        drop(queueing);
        let _reading = Wait::start(Stage::Device);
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

    pub(crate) fn queue(&self, tier: usize) -> &Queue {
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

    /// Drops a permit, and adapts the tier's depth to the latency of its call.
    pub(crate) fn release(&self, tier: usize, permit: TierPermit, latency: Duration) {
        self.queue(tier).depth.finish(permit, latency);
    }

    /// Waits until scripts use less than half of a tier's threads. The queues of the shards bound the waiters.
    pub(crate) async fn script_turn(&self, tier: usize) -> Result<OwnedSemaphorePermit, AdmissionError> {
        let _queueing = Wait::start(Stage::Queue);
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
        let permit = self.queue(0).permit(usize::MAX, deadline).await.map_err(TierError::on_fastest)?;
        self.queue(0).spawn(permit, call).await.map_err(|_| lost(NO_RESULT))
    }

    /// The sizes of recent values.
    #[doc(hidden)]
    pub fn value_sizes(&self) -> &ValueSizes {
        &self.inner.value_sizes
    }

    /// What the pool is doing.
    pub fn state(&self) -> AdmissionState {
        let by_queues: u64 = self.inner.queues.iter().map(|queue| queue.refused.load(Ordering::Relaxed)).sum();
        AdmissionState {
            running: self.queue_lengths().map(|(running, _)| running).sum(),
            waiting: self.queue_lengths().map(|(_, waiting)| waiting).sum(),
            refused: self.inner.refused.load(Ordering::Relaxed) + by_queues,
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
        let idle = self.inner.queues.iter().map(|queue| queue.drain(all));
        tokio::time::timeout(within, futures::future::join_all(idle)).await.is_ok()
    }
}

pub(crate) async fn until<F: Future>(deadline: Option<Instant>, future: F) -> Option<F::Output> {
    match deadline {
        Some(deadline) => crate::tick::timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

#[cfg(test)]
mod tests;
