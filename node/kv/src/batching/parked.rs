//! A stack of idle threads.
//!
//! The runtime's blocking pool wakes the thread that has waited longest. All threads of a past burst then stay alive, and each job
//! starts on a stack that has left the CPU's caches.

use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct ParkedThreads(Mutex<Vec<Thread>>);

impl ParkedThreads {
    /// Returns whether [`wake_latest`](Self::wake_latest) chose this thread. Otherwise it may also return before the timeout.
    pub(super) fn park(&self, timeout: Duration) -> bool {
        let current = thread::current();
        let id = current.id();
        self.0.lock().push(current);
        thread::park_timeout(timeout);
        let mut parked = self.0.lock();
        let Some(position) = parked.iter().position(|thread| thread.id() == id) else { return true };
        parked.remove(position);
        false
    }

    /// Returns whether there was a thread to wake.
    pub(super) fn wake_latest(&self) -> bool {
        let Some(latest) = self.0.lock().pop() else { return false };
        latest.unpark();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_that_parked_last_wakes_first() {
        let parked = ParkedThreads::default();
        thread::scope(|scope| {
            let threads = [1, 2].map(|count| {
                let thread = scope.spawn(|| parked.park(Duration::from_secs(20)));
                while parked.0.lock().len() < count {
                    thread::yield_now();
                }
                thread
            });
            for thread in threads.into_iter().rev() {
                assert!(parked.wake_latest() && thread.join().unwrap());
            }
        });
    }

    #[test]
    fn a_thread_that_timed_out_takes_no_wake_up() {
        let parked = ParkedThreads::default();
        assert!(!parked.park(Duration::ZERO));
        assert!(!parked.wake_latest());
    }
}
