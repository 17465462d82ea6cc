//! The invalidations that a connection has not sent yet. If they outgrow their memory, one flush replaces them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::memory::{ALLOWANCE, ITEM_OVERHEAD, Pool, Reservation};

const MAX_BYTES: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Invalidation {
    Names(Vec<Bytes>),
    All,
}

impl Default for Invalidation {
    fn default() -> Self {
        Self::Names(Vec::new())
    }
}

pub(crate) struct Inbox {
    pending: Mutex<(Invalidation, Reservation)>,
    /// Every connection checks it before each command, so that takes no lock.
    has_items: AtomicBool,
    reader: AtomicWaker,
}

impl Inbox {
    pub(crate) fn new(pool: &Arc<Pool>) -> Self {
        let pending = Mutex::new((Invalidation::default(), pool.reservation(ALLOWANCE)));
        Self { pending, has_items: AtomicBool::new(false), reader: AtomicWaker::new() }
    }

    pub(crate) fn push(&self, name: &Bytes) {
        let (pending, memory) = &mut *self.pending.lock();
        let bytes = memory.bytes() + name.len() + ITEM_OVERHEAD;
        if let Invalidation::Names(names) = pending {
            if bytes <= MAX_BYTES && memory.try_resize(bytes) {
                names.push(name.clone());
            } else {
                *pending = Invalidation::All;
                memory.try_resize(0);
            }
        }
        self.wake();
    }

    pub(crate) fn flush(&self) {
        let (pending, memory) = &mut *self.pending.lock();
        *pending = Invalidation::All;
        memory.try_resize(0);
        self.wake();
    }

    fn wake(&self) {
        self.has_items.store(true, Ordering::Release);
        self.reader.wake();
    }

    /// Withdraws the names that match.
    pub(crate) fn remove(&self, matches: impl Fn(&Bytes) -> bool) {
        if let (Invalidation::Names(names), _) = &mut *self.pending.lock() {
            names.retain(|name| !matches(name));
        }
    }

    pub(crate) fn take(&self) -> Invalidation {
        let (pending, memory) = &mut *self.pending.lock();
        self.has_items.store(false, Ordering::Release);
        memory.try_resize(0);
        std::mem::take(pending)
    }

    pub(crate) fn has_items(&self) -> bool {
        self.has_items.load(Ordering::Acquire)
    }

    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        self.reader.register(context.waker());
        if self.has_items() { Poll::Ready(()) } else { Poll::Pending }
    }
}
