//! The bound on the memory that all connections of a node hold together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::error::{Error, Result};

/// The memory of an argument or a list entry besides its bytes.
pub(crate) const ITEM_OVERHEAD: usize = 64;
/// The uncounted bytes of each of a connection's buffers. Small commands therefore work while the pool is exhausted.
pub(crate) const ALLOWANCE: usize = 16 << 10;
/// How long a connection waits for others to release memory.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(crate) fn footprint(items: &[Bytes]) -> usize {
    items.iter().map(|item| item.len() + ITEM_OVERHEAD).sum()
}

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) limit: usize,
    used: AtomicUsize,
    released: Notify,
}

impl Pool {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), released: Notify::new() })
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

    /// As [`try_resize`](Self::try_resize), but waits a while for room.
    pub(crate) async fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        let (pool, deadline) = (Arc::clone(&self.pool), tokio::time::Instant::now() + MAX_WAIT);
        loop {
            let released = pool.released.notified();
            if self.try_resize(bytes) {
                return Ok(());
            }
            if bytes > pool.limit || tokio::time::timeout_at(deadline, released).await.is_err() {
                return Err(Error::NO_MEMORY);
            }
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
