//! The queue of one tier: its permits, its waiters and its threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use thermocline_shard::waits::{self, Stage};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Duration, Instant};

use super::error::{AdmissionError, TierError, lost};
use super::{TierPermit, until};
use crate::bulk_share::BulkShare;
use crate::device_speed::DeviceSpeed;
use crate::permit_queue::PermitQueue;
use crate::queue_depth::QueueDepth;
use crate::workers::Workers;

const DRAIN_POLL: Duration = Duration::from_millis(10);
/// Bulk reads hold at most one in so many of a tier's permits.
const BULK_PERMIT_SHARE: usize = 8;

#[derive(Debug)]
pub(crate) struct Queue {
    pub(super) permits: Arc<Semaphore>,
    /// Orders the waiters of a slower tier. Those of the first wait at the semaphore.
    pub(super) shedding: Option<Arc<PermitQueue>>,
    pub(super) script_turns: Arc<Semaphore>,
    pub(super) bulk_slots: Arc<Semaphore>,
    pub(super) bulk_share: Arc<BulkShare>,
    pub(super) depth: Arc<QueueDepth>,
    pub(super) speed: DeviceSpeed,
    pub(super) waiting: AtomicUsize,
    pub(super) refused: AtomicU64,
    pub(super) workers: Arc<Workers>,
}

impl Queue {
    pub(super) fn new(tier: usize, running: usize) -> Self {
        Self {
            // The first queue also has calls that are slow without any device.
            depth: Arc::new(if tier == 0 { QueueDepth::default() } else { QueueDepth::adaptive(running) }),
            permits: Arc::new(Semaphore::new(running)),
            shedding: (tier > 0).then(Arc::default),
            script_turns: Arc::new(Semaphore::new(running.div_ceil(2))),
            bulk_slots: Arc::new(Semaphore::new(running.div_ceil(BULK_PERMIT_SHARE))),
            bulk_share: Arc::default(),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            workers: Arc::default(),
            speed: if tier == 0 { DeviceSpeed::default() } else { DeviceSpeed::slow() },
        }
    }

    /// Never overtakes a waiting call.
    pub(crate) fn try_permit(&self) -> Option<TierPermit> {
        let has_turn =
            self.waiting.load(Ordering::Relaxed) == 0 || self.shedding.as_deref().is_none_or(PermitQueue::is_empty);
        if has_turn { Arc::clone(&self.permits).try_acquire_owned().ok() } else { None }
    }

    /// Waits for a permit, unless `limit` calls wait already.
    pub(super) async fn permit(&self, limit: usize, deadline: Option<Instant>) -> Result<TierPermit, TierError> {
        let permit = match self.try_permit() {
            Some(permit) => permit,
            None => {
                let permit = waits::during(Stage::Queue, Box::pin(until(deadline, self.wait(limit)))).await;
                permit.ok_or(AdmissionError::ExpiredWaiting)??
            }
        };
        let has_expired = deadline.is_some_and(|deadline| deadline <= Instant::now());
        if has_expired { Err(AdmissionError::ExpiredWaiting.into()) } else { Ok(permit) }
    }

    async fn wait(&self, limit: usize) -> Result<TierPermit, TierError> {
        let refuse = |error: TierError| {
            self.refused.fetch_add(1, Ordering::Relaxed);
            error
        };
        self.waiting
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |now| now.checked_add(1).filter(|sum| *sum <= limit))
            .map_err(|_| refuse(AdmissionError::QueueFull { waiting: limit }.into()))?;
        let _waiting = WaitingSlot(&self.waiting);
        let Some(shedding) = &self.shedding else {
            return Ok(Arc::clone(&self.permits).acquire_owned().await.map_err(lost)?);
        };
        let mut waiter = shedding.join(&self.permits).ok_or_else(|| refuse(TierError::Shed))?;
        Ok((&mut waiter.permit).await.map_err(lost)?)
    }

    /// Starts a client's call on a blocking thread.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        permit: TierPermit,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (depth, client) = (Arc::clone(&self.depth), self.bulk_share.client_read());
        self.workers.spawn(move || {
            let start = Instant::now();
            let outcome = call();
            drop(client);
            depth.finish(permit, start.elapsed());
            outcome
        })
    }

    /// Takes `all` permits, after the calls that run or wait.
    pub(super) async fn drain(&self, all: u32) -> Option<SemaphorePermit<'_>> {
        self.depth.disable();
        // Of a shedding queue's waiters, only one at a time is ahead at the semaphore.
        while self.shedding.as_ref().is_some_and(|shedding| !shedding.is_empty()) {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        self.permits.acquire_many(all).await.ok()
    }
}

struct WaitingSlot<'a>(&'a AtomicUsize);

impl Drop for WaitingSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
