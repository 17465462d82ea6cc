//! Hands out a semaphore's permits in the order of a [`SheddingQueue`].

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use crate::shedding::SheddingQueue;

#[derive(Debug, Default)]
pub(crate) struct PermitQueue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    waiters: SheddingQueue<oneshot::Sender<OwnedSemaphorePermit>>,
    is_dispatching: bool,
}

/// A place in the queue. Dropping it gives up the place, or the permit.
pub(crate) struct Waiter<'a> {
    queue: &'a PermitQueue,
    id: u64,
    pub(crate) permit: oneshot::Receiver<OwnedSemaphorePermit>,
}

/// Counts as a caller that gave up, if it is dropped before it is [served](Self::served).
pub(crate) struct Caller<'a> {
    queue: &'a PermitQueue,
    waits_since: Option<Instant>,
}

impl Caller<'_> {
    pub(crate) fn served(mut self) {
        self.waits_since = None;
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.waits_since {
            self.queue.0.lock().waiters.abandon(since.elapsed(), Instant::now());
        }
    }
}

impl PermitQueue {
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller { queue: self, waits_since: Some(Instant::now()) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().waiters.is_empty()
    }

    /// `None` if the caller is shed.
    pub(crate) fn join(self: &Arc<Self>, permits: &Arc<Semaphore>) -> Option<Waiter<'_>> {
        let (sender, permit) = oneshot::channel();
        let mut state = self.0.lock();
        let id = state.waiters.push(sender, Instant::now())?;
        if !std::mem::replace(&mut state.is_dispatching, true) {
            // A task of its own, so that a waiter which is not polled holds up no other.
            tokio::spawn(Arc::clone(self).dispatch(Arc::clone(permits)));
        }
        Some(Waiter { queue: self, id, permit })
    }

    async fn dispatch(self: Arc<Self>, permits: Arc<Semaphore>) {
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let mut state = self.0.lock();
            if let Some(waiter) = state.waiters.pop(Instant::now()) {
                drop(waiter.send(permit));
            }
            if state.waiters.is_empty() {
                state.is_dispatching = false;
                return;
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.queue.0.lock().waiters.remove(self.id);
    }
}
