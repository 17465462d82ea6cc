//! The bounded queue before the writer thread.
//!
//! A place is reserved first, which may wait, and filled later, which never waits: filling happens under a group's lock. The
//! writer ends only when the queue is closed, empty and no place is reserved, so an accepted request is always answered.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The queue; `T` is a request.
#[derive(Debug)]
pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    // Something to take, or closed.
    filled: Condvar,
    // A place became free, or closed.
    freed: Condvar,
    limits: QueueLimits,
    // Runs every wait for a place.
    waiter: OnceLock<fn(&mut dyn FnMut())>,
}

/// How much may wait, and how much is taken at once.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueueLimits {
    /// Requests that may wait.
    pub(super) requests: usize,
    /// Bytes that may wait; a larger request is let in alone.
    pub(super) bytes: usize,
    /// Bytes taken at once; a larger request is taken alone.
    pub(super) batch_bytes: usize,
}

#[derive(Debug)]
struct State<T> {
    items: VecDeque<(usize, T)>,
    // Places that are reserved or filled, and their bytes.
    places: usize,
    bytes: usize,
    // Somebody waits for what is there, or for its place.
    due: bool,
    interrupted: bool,
    closed: bool,
}

/// A reserved place; given back when dropped.
#[derive(Debug)]
pub(super) struct Place<'q, T> {
    queue: &'q Queue<T>,
    bytes: usize,
    filled: bool,
}

impl<T> Queue<T> {
    /// An empty queue.
    pub(super) fn new(limits: QueueLimits) -> Self {
        let state =
            State { items: VecDeque::new(), places: 0, bytes: 0, due: false, interrupted: false, closed: false };
        Self {
            state: Mutex::new(state),
            filled: Condvar::new(),
            freed: Condvar::new(),
            limits,
            waiter: OnceLock::new(),
        }
    }

    /// Only the first call has an effect.
    pub(super) fn wait_with(&self, waiter: fn(&mut dyn FnMut())) {
        self.waiter.get_or_init(|| waiter);
    }

    /// Waits for a place for `bytes`; `None` when the queue is closed.
    pub(super) fn reserve(&self, bytes: usize) -> Option<Place<'_, T>> {
        let mut state = self.state.lock();
        loop {
            if state.closed {
                return None;
            }
            let fits = state.places < self.limits.requests && state.bytes.saturating_add(bytes) <= self.limits.bytes;
            if fits || state.places == 0 {
                state.places += 1;
                state.bytes += bytes;
                return Some(Place { queue: self, bytes, filled: false });
            }
            // The queue may be full of deferred requests, which do not wake the writer.
            state.due = true;
            self.filled.notify_one();
            let mut wait = || self.freed.wait(&mut state);
            match self.waiter.get() {
                Some(waiter) => waiter(&mut wait),
                None => wait(),
            }
        }
    }

    /// As [`reserve`](Self::reserve), but a request counts as at most just over half of the queue. So only one large request
    /// is queued at a time, and it does not block the small ones of other groups.
    pub(super) fn reserve_leaving_room(&self, bytes: usize) -> Option<Place<'_, T>> {
        self.reserve(bytes.min(self.limits.bytes / 2 + 1))
    }

    /// Takes what waits, in order, up to the batch limit; waits while nothing is due. With `linger` it also waits that long,
    /// once, while fewer than `expected` requests are there. `None` when the queue is closed and drained.
    pub(super) fn take(&self, expected: usize, linger: Duration) -> Option<Vec<T>> {
        let mut state = self.state.lock();
        while state.items.is_empty() || !(state.due || state.closed) {
            if state.closed && state.places == 0 {
                return None;
            }
            if std::mem::take(&mut state.interrupted) {
                return Some(Vec::new());
            }
            self.filled.wait(&mut state);
        }
        if state.items.len() < expected && !linger.is_zero() && !state.closed {
            self.filled.wait_for(&mut state, linger);
        }
        let mut batch = Vec::with_capacity(state.items.len());
        let mut taken = 0;
        while let Some(&(bytes, _)) = state.items.front() {
            if !batch.is_empty() && taken + bytes > self.limits.batch_bytes {
                break;
            }
            if let Some((_, item)) = state.items.pop_front() {
                batch.push(item);
            }
            taken += bytes;
            state.places -= 1;
            state.bytes -= bytes;
        }
        state.due = !state.items.is_empty();
        self.freed.notify_all();
        Some(batch)
    }

    /// Makes the queue due if one of its requests is awaited.
    pub(super) fn wake_for(&self, is_awaited: impl Fn(&T) -> bool) {
        let mut state = self.state.lock();
        if state.items.iter().rev().any(|(_, item)| is_awaited(item)) {
            state.due = true;
            drop(state);
            self.filled.notify_one();
        }
    }

    /// Makes [`take`](Self::take) return an empty batch once, instead of waiting.
    pub(super) fn interrupt(&self) {
        self.state.lock().interrupted = true;
        self.filled.notify_one();
    }

    /// Lets nothing more in. What is in, and what fills a reserved place, is still taken.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.filled.notify_all();
        self.freed.notify_all();
    }

    pub(super) fn is_half_full(&self) -> bool {
        let (requests, bytes) = self.waiting();
        requests > self.limits.requests / 2 || bytes > self.limits.bytes / 2
    }

    /// Requests and bytes that wait or are reserved.
    pub(super) fn waiting(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.places, state.bytes)
    }
}

impl<T> Place<'_, T> {
    /// Puts the request into its place. Never waits.
    pub(super) fn fill(self, item: T) {
        self.put(item, true);
    }

    /// As [`fill`](Self::fill), but it is taken only with another request, or when the queue is full or closes.
    pub(super) fn fill_quietly(self, item: T) {
        self.put(item, false);
    }

    fn put(mut self, item: T, is_due: bool) {
        let mut state = self.queue.state.lock();
        state.items.push_back((self.bytes, item));
        state.due |= is_due;
        self.filled = true;
        let wakes = state.due || state.closed;
        drop(state);
        if wakes {
            self.queue.filled.notify_one();
        }
    }
}

impl<T> Drop for Place<'_, T> {
    fn drop(&mut self) {
        if self.filled {
            return;
        }
        let mut state = self.queue.state.lock();
        state.places -= 1;
        state.bytes -= self.bytes;
        drop(state);
        self.queue.freed.notify_all();
        // A closed queue may be drained now.
        self.queue.filled.notify_all();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use std::sync::Arc;
    use std::sync::mpsc;
    use std::thread;

    fn queue(requests: usize, bytes: usize, batch_bytes: usize) -> Queue<u32> {
        Queue::new(QueueLimits { requests, bytes, batch_bytes })
    }

    #[test]
    fn deferred_requests_become_due_together_once_one_of_them_is_awaited() {
        let queue = queue(10, 10, 10);
        [1, 2].into_iter().for_each(|item| queue.reserve(1).unwrap().fill_quietly(item));
        queue.wake_for(|item| *item == 3);
        assert!(!queue.state.lock().due);
        queue.wake_for(|item| *item == 1);
        assert_eq!(queue.take(0, Duration::ZERO), Some(vec![1, 2]));
    }

    #[test]
    fn a_batch_ends_before_the_request_that_would_exceed_it_and_a_large_request_goes_alone() {
        let queue = queue(100, 1000, 10);
        for (item, bytes) in [(1, 4), (2, 6), (3, 1), (4, 50), (5, 1)] {
            queue.reserve(bytes).unwrap().fill(item);
        }
        let mut batches = Vec::new();
        for _ in 0..4 {
            batches.push(queue.take(0, Duration::ZERO).unwrap());
        }
        assert_eq!(batches, [vec![1, 2], vec![3], vec![4], vec![5]]);
        assert_eq!(queue.waiting(), (0, 0));
    }

    #[test]
    fn a_full_queue_makes_the_next_request_wait_until_something_is_taken() {
        for (requests, bytes) in [(1, 1000), (100, 10)] {
            let queue = Arc::new(queue(requests, bytes, 1000));
            queue.reserve(10).unwrap().fill(1);
            let (sender, receiver) = mpsc::channel();
            let waiting = {
                let queue = Arc::clone(&queue);
                thread::spawn(move || {
                    queue.reserve(1).unwrap().fill(2);
                    sender.send(()).unwrap();
                })
            };
            assert!(receiver.recv_timeout(Duration::from_millis(50)).is_err(), "let in over the limit");
            assert_eq!(queue.take(0, Duration::ZERO), Some(vec![1]));
            receiver.recv_timeout(Duration::from_secs(30)).unwrap();
            assert_eq!(queue.take(0, Duration::ZERO), Some(vec![2]));
            waiting.join().unwrap();
        }
    }

    #[test]
    fn only_a_wait_for_a_place_runs_inside_the_waiter() {
        static HAS_WAITED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
        let has_waited = || HAS_WAITED.load(std::sync::atomic::Ordering::SeqCst);
        let queue = queue(1, 10, 10);
        queue.wait_with(|wait| {
            HAS_WAITED.store(true, std::sync::atomic::Ordering::SeqCst);
            wait();
        });
        queue.reserve(1).unwrap().fill_quietly(1);
        assert!(!has_waited());
        thread::scope(|scope| {
            scope.spawn(|| queue.reserve(1).unwrap().fill(2));
            assert_eq!(queue.take(0, Duration::ZERO), Some(vec![1]));
        });
        assert!(has_waited());
    }

    #[test]
    fn a_request_that_nobody_waits_for_keeps_no_other_one_out() {
        let queue = queue(1, 10, 10);
        queue.reserve(1).unwrap().fill_quietly(1);
        thread::scope(|scope| {
            scope.spawn(|| queue.reserve(1).unwrap().fill(2));
            assert_eq!([(); 2].map(|()| queue.take(0, Duration::ZERO)), [Some(vec![1]), Some(vec![2])]);
        });
    }

    #[test]
    fn a_closed_queue_ends_only_after_reserved_places_are_filled_or_given_back() {
        let queue = queue(10, 10, 10);
        let place = queue.reserve(1).unwrap();
        let given_back = queue.reserve(1).unwrap();
        queue.close();
        assert!(queue.reserve(1).is_none());
        place.fill(7);
        assert_eq!(queue.take(0, Duration::ZERO), Some(vec![7]));
        drop(given_back);
        assert_eq!(queue.take(0, Duration::ZERO), None);
    }

    #[test]
    fn a_request_larger_than_the_queue_leaves_room_for_small_ones() {
        let queue = Queue::<()>::new(QueueLimits { requests: 8, bytes: 100, batch_bytes: 10 });
        let _large = queue.reserve_leaving_room(1000).unwrap();
        assert_eq!(queue.waiting(), (1, 51));
        let _small = queue.reserve_leaving_room(49).unwrap();
        assert_eq!(queue.waiting(), (2, 100));
    }
}
