//! Gives each worker its own copy of a statistic, so that commands write no shared cache line.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Further threads share stripes.
const STRIPES: usize = 32;

static NEXT_STRIPE: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static STRIPE: usize = NEXT_STRIPE.fetch_add(1, Ordering::Relaxed) % STRIPES;
}

#[derive(Debug)]
#[repr(align(64))]
struct CacheLine<T>(T);

/// Values that threads update separately, and that a reader adds up.
#[doc(hidden)]
#[derive(Debug)]
pub struct Striped<T>(Box<[CacheLine<T>]>);

impl<T> Striped<T> {
    /// Calls `create` for each stripe.
    pub fn new(create: impl FnMut() -> T) -> Self {
        Self(std::iter::repeat_with(create).take(STRIPES).map(CacheLine).collect())
    }

    /// The value of the current thread.
    pub fn local(&self) -> &T {
        &self.0[STRIPE.with(|stripe| *stripe)].0
    }

    /// The values of all threads.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|line| &line.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Counter;

    #[test]
    fn a_counter_adds_up_more_threads_than_stripes() {
        let counter = Counter::default();
        std::thread::scope(|scope| {
            for _ in 0..2 * STRIPES {
                scope.spawn(|| counter.add(3));
            }
        });
        assert_eq!(counter.get(), 6 * STRIPES as u64);
    }
}
