//! The bound on the memory that all connections of a node hold together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::error::{Error, Result};

/// The memory of an argument or a list entry besides its bytes.
pub(crate) const ITEM_OVERHEAD: usize = 64;
/// The uncounted bytes of each of a connection's buffers. Small commands therefore work while the pool is exhausted.
pub(crate) const ALLOWANCE: usize = 16 << 10;
/// A wait for memory ends when no connection has released any for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A wait for memory ends after this long in any case.
const MAX_WAIT: Duration = Duration::from_secs(60);

pub(crate) fn footprint(items: &[Bytes]) -> usize {
    items.iter().map(|item| item.len() + ITEM_OVERHEAD).sum()
}

/// Commands start only within half of the pool. They need the rest to finish: for further arguments, transactions and replies.
fn command_share(limit: usize) -> u32 {
    u32::try_from(limit / 2).unwrap_or(u32::MAX)
}

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) limit: usize,
    used: AtomicUsize,
    released: Notify,
    /// Orders the reservations that wait for room.
    turn: Mutex<()>,
    /// One permit for each byte of the commands' share.
    admission: Arc<Semaphore>,
}

impl Pool {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            released: Notify::new(),
            turn: Mutex::new(()),
            admission: Arc::new(Semaphore::new(command_share(limit) as usize)),
        })
    }

    /// Admits large commands in FIFO order. `None` if the admitted ones have stalled: the command may then use whatever room is left.
    pub(crate) async fn admit(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(command_share(self.limit));
        self.unless_stalled(Arc::clone(&self.admission).acquire_many_owned(permits)).await?.ok()
    }

    async fn unless_stalled<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let stalled = async { while timeout(STALL_TIMEOUT, self.released.notified()).await.is_ok() {} };
        tokio::select! {
            biased;
            result = wait => Some(result),
            _ = timeout(MAX_WAIT, stalled) => None,
        }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// An empty reservation whose first `allowance` bytes are not counted.
    pub(crate) fn reservation(self: &Arc<Self>, allowance: usize) -> Reservation {
        Reservation { pool: Arc::clone(self), allowance, bytes: 0 }
    }
}

/// Bytes of a pool, which are released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<Pool>,
    allowance: usize,
    bytes: usize,
}

impl Reservation {
    /// Changes the size if the pool has room. Shrinking always succeeds.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> bool {
        let (old, new) = (self.bytes.saturating_sub(self.allowance), bytes.saturating_sub(self.allowance));
        if new > old {
            let grown = |used: usize| used.checked_add(new - old).filter(|sum| *sum <= self.pool.limit);
            if self.pool.used.try_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_err() {
                return false;
            }
        } else if new < old {
            self.pool.used.fetch_sub(old - new, Ordering::Relaxed);
            self.pool.released.notify_waiters();
        }
        self.bytes = bytes;
        true
    }

    /// As [`try_resize`](Self::try_resize), but waits for room while other connections make progress.
    pub(crate) async fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        let pool = Arc::clone(&self.pool);
        if bytes <= pool.limit {
            Box::pin(pool.unless_stalled(self.resize_in_turn(&pool, bytes))).await;
        }
        self.try_resize(bytes).then_some(()).ok_or(Error::NO_MEMORY)
    }

    async fn resize_in_turn(&mut self, pool: &Pool, bytes: usize) {
        // A very large reservation may need the memory of those that would wait behind it.
        let _turn = if bytes <= pool.limit / 4 { Some(pool.turn.lock().await) } else { None };
        loop {
            let released = pool.released.notified();
            if self.try_resize(bytes) {
                return;
            }
            released.await;
        }
    }

    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        self.try_resize(self.bytes + bytes).then_some(()).ok_or(Error::NO_MEMORY)
    }

    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.try_resize(self.bytes.saturating_sub(bytes));
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}
