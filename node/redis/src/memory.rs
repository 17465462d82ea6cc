//! The bound on the memory that all connections of a node hold together.
//!
//! A large string may exceed the whole pool. One connection at a time holds such a command or reply in the *overdraft*.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::parser::{MAX_ARGUMENT_BYTES, MAX_STRING_BYTES};

/// The memory of an argument or a list entry besides its bytes.
pub(crate) const ITEM_OVERHEAD: usize = 64;
/// The uncounted bytes of each of a connection's buffers. Small commands therefore work while the pool is exhausted.
pub(crate) const ALLOWANCE: usize = 16 << 10;
/// A wait for memory ends when no connection has released any for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A wait for memory ends after this long in any case.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The overdraft exceeds the longest string by this much, for the rest of its command or reply.
const OVERDRAFT_SLACK_BYTES: usize = 1 << 20;

/// A connection's permit for the overdraft, which lasts while one of its reservations needs it.
type Borrower = Arc<parking_lot::Mutex<Weak<OwnedSemaphorePermit>>>;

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
    overdraft: Arc<Semaphore>,
}

impl Pool {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            released: Notify::new(),
            turn: Mutex::new(()),
            admission: Arc::new(Semaphore::new(command_share(limit) as usize)),
            overdraft: Arc::new(Semaphore::new(1)),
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
        Reservation { pool: Arc::clone(self), allowance, bytes: 0, counted: 0, borrower: None, overdraft: None }
    }

    /// As [`reservation`](Self::reservation), for a new connection's commands or replies.
    pub(crate) fn reservation_with_overdraft(self: &Arc<Self>, allowance: usize) -> Reservation {
        let mut reservation = self.reservation(allowance);
        reservation.borrower = Some(Borrower::default());
        reservation
    }

    /// Whether a command or reply of this size needs the overdraft.
    pub(crate) fn is_oversized(&self, bytes: usize) -> bool {
        bytes > MAX_ARGUMENT_BYTES.max(self.limit / 2)
    }

    /// The longest string for which the node has memory, in whole MiB.
    pub(crate) fn max_string_bytes(&self) -> usize {
        self.limit.clamp(MAX_ARGUMENT_BYTES, MAX_STRING_BYTES) >> 20 << 20
    }

    fn overdraft_bytes(&self) -> usize {
        self.max_string_bytes() + OVERDRAFT_SLACK_BYTES
    }
}

/// Bytes of a pool, which are released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<Pool>,
    allowance: usize,
    bytes: usize,
    /// The part of `bytes` that the pool counts.
    counted: usize,
    /// `None` if it must not use the overdraft.
    borrower: Option<Borrower>,
    overdraft: Option<Arc<OwnedSemaphorePermit>>,
}

impl Reservation {
    /// An empty reservation of the same connection. The two never wait for each other's use of the overdraft.
    pub(crate) fn sibling(&self, allowance: usize) -> Self {
        let mut sibling = self.pool.reservation(allowance);
        sibling.borrower.clone_from(&self.borrower);
        sibling
    }

    /// Changes the size if the pool has room. Shrinking always succeeds.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> bool {
        if self.lacks_overdraft(bytes) && !self.try_borrow() {
            return false;
        }
        let (old, new) = (self.counted, bytes.saturating_sub(self.allowance + self.borrowed_bytes()));
        if new > old {
            let grown = |used: usize| used.checked_add(new - old).filter(|sum| *sum <= self.pool.limit);
            if self.pool.used.try_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_err() {
                return false;
            }
        } else if new < old {
            self.pool.used.fetch_sub(old - new, Ordering::Relaxed);
            self.pool.released.notify_waiters();
        }
        (self.bytes, self.counted) = (bytes, new);
        if bytes <= self.allowance {
            self.overdraft = None;
        }
        true
    }

    fn lacks_overdraft(&self, bytes: usize) -> bool {
        self.pool.is_oversized(bytes) && self.borrower.is_some() && self.overdraft.is_none()
    }

    fn borrowed_bytes(&self) -> usize {
        if self.overdraft.is_some() { self.pool.overdraft_bytes() } else { 0 }
    }

    fn try_borrow(&mut self) -> bool {
        self.overdraft = self.borrower.as_ref().and_then(|borrower| borrower.lock().upgrade());
        if self.overdraft.is_none()
            && let Ok(permit) = Arc::clone(&self.pool.overdraft).try_acquire_owned()
        {
            self.keep_overdraft(permit);
        }
        self.overdraft.is_some()
    }

    fn keep_overdraft(&mut self, permit: OwnedSemaphorePermit) {
        let permit = self.overdraft.insert(Arc::new(permit));
        if let Some(borrower) = &self.borrower {
            *borrower.lock() = Arc::downgrade(permit);
        }
    }

    /// As [`try_resize`](Self::try_resize), but waits for room while other connections make progress.
    pub(crate) async fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        let pool = Arc::clone(&self.pool);
        if self.lacks_overdraft(bytes) {
            // Its holder releases nothing until it is done, so only the longest wait applies.
            let permit = Box::pin(timeout(MAX_WAIT, Arc::clone(&pool.overdraft).acquire_owned())).await;
            self.keep_overdraft(permit.ok().and_then(Result::ok).ok_or(Error::NO_MEMORY)?);
        }
        if bytes <= pool.limit + self.borrowed_bytes() {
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

    pub(crate) fn max_string_bytes(&self) -> usize {
        self.pool.max_string_bytes()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}
