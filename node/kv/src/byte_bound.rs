//! A bound on the bytes that several calls hold in memory together.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The bound, and how much of it is held. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ByteBound {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    what: &'static str,
    limit: usize,
    held: AtomicUsize,
    /// One holder may still go over the limit.
    overdraft: AtomicBool,
}

/// Bytes that are held; given back when it goes.
#[derive(Debug)]
pub struct HeldBytes {
    inner: Arc<Inner>,
    bytes: usize,
    /// This holder has the overdraft; its bytes are not counted against the limit.
    overdrawn: bool,
}

impl ByteBound {
    /// At most so many bytes at once; `what` holds them.
    pub fn new(what: &'static str, limit: usize) -> Self {
        Self::of(what, limit, false)
    }

    /// As [`new`](Self::new), but one holder at a time may go over the limit, so that a message larger than the limit passes.
    #[doc(hidden)]
    pub fn with_overdraft(what: &'static str, limit: usize) -> Self {
        Self::of(what, limit, true)
    }

    fn of(what: &'static str, limit: usize, overdraft: bool) -> Self {
        Self { inner: Arc::new(Inner { what, limit, held: AtomicUsize::new(0), overdraft: overdraft.into() }) }
    }

    /// No bytes yet.
    pub fn nothing(&self) -> HeldBytes {
        HeldBytes { inner: Arc::clone(&self.inner), bytes: 0, overdrawn: false }
    }

    /// Whether more than half of the limit is held.
    #[doc(hidden)]
    pub fn is_half_full(&self) -> bool {
        self.inner.held.load(Ordering::Relaxed) > self.inner.limit / 2
    }
}

impl HeldBytes {
    /// What holds them.
    pub fn what(&self) -> &'static str {
        self.inner.what
    }

    /// The bytes that count against the limit. The holder of the overdraft has none.
    #[doc(hidden)]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Holds so many more, where they fit; whether they did.
    pub fn grow(&mut self, more: usize) -> bool {
        if self.overdrawn {
            return true;
        }
        // A count that guards nothing but itself needs no ordering.
        let grown = self
            .inner
            .held
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |now| {
                now.checked_add(more).filter(|sum| *sum <= self.inner.limit)
            })
            .is_ok();
        if grown {
            self.bytes += more;
        } else if self.inner.overdraft.swap(false, Ordering::Relaxed) {
            self.release(self.bytes);
            self.overdrawn = true;
        }
        grown || self.overdrawn
    }

    /// Holds exactly this many, if they fit.
    #[doc(hidden)]
    pub fn resize(&mut self, bytes: usize) -> bool {
        self.release(self.bytes.saturating_sub(bytes));
        self.grow(bytes - self.bytes)
    }

    /// Holds up to so many fewer.
    #[doc(hidden)]
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.inner.held.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.release(self.bytes);
        if self.overdrawn {
            self.inner.overdraft.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_holder_at_a_time_goes_over_the_limit_and_leaves_the_limit_to_the_others() {
        let bound = ByteBound::with_overdraft("tests", 10);
        let (mut large, mut other) = (bound.nothing(), bound.nothing());
        assert!(large.grow(8) && large.grow(100) && large.grow(100));
        assert!(other.grow(10) && !other.grow(1));
        drop(large);
        assert!(other.grow(100));
        assert!(!bound.nothing().grow(11));
    }

    #[test]
    fn what_does_not_fit_is_not_held_and_what_goes_makes_room() {
        let bound = ByteBound::new("tests", 10);
        let (mut first, mut second) = (bound.nothing(), bound.nothing());
        assert!(first.grow(4) && first.grow(3) && !first.grow(4));
        assert!(second.grow(3) && !second.grow(1));
        drop(first);
        assert!(!second.grow(8) && !second.grow(usize::MAX) && second.grow(7));
        drop(second);
        assert!(bound.nothing().grow(10));
    }
}
