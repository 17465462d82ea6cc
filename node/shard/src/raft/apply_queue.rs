//! Applies that become ready together run one after another on one blocking thread.
//!
//! One message commits entries of many shards. With a thread for each, the wake-ups and the contention in RocksDB's write queue cost
//! more than the writes. Each runtime worker has its own queue, so a node with more CPUs still applies in parallel.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A job that has not started after this long gets its own thread. The job before it may be waiting for a slow tier, or for space.
const MAX_WAIT: Duration = Duration::from_millis(2);

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static QUEUE: Arc<Mutex<Queue>> = Arc::default();
}

/// A replica has one job at a time, which bounds the queue.
#[derive(Default)]
struct Queue {
    jobs: VecDeque<(u64, Job)>,
    last_ticket: u64,
    has_thread: bool,
}

impl Queue {
    fn withdraw(&mut self, ticket: u64) -> Option<Job> {
        let position = self.jobs.iter().position(|(queued, _)| *queued == ticket)?;
        self.jobs.remove(position).map(|(_, job)| job)
    }

    /// The next job, or `None` if the queue's thread has to end.
    fn pop(&mut self) -> Option<Job> {
        self.has_thread = !self.jobs.is_empty();
        self.jobs.pop_front().map(|(_, job)| job)
    }
}

/// Runs `work` on a thread that may block.
///
/// # Errors
/// If `work` panics, or the runtime shuts down.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (queue, (sender, mut result)) = (QUEUE.with(Arc::clone), oneshot::channel());
    let (ticket, had_thread) = {
        let mut queue = queue.lock();
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        // A cancelled caller no longer wants the result.
        queue.jobs.push_back((ticket, Box::new(move || drop(sender.send(work())))));
        (ticket, std::mem::replace(&mut queue.has_thread, true))
    };
    if !had_thread {
        let thread = Drain { queue: Arc::clone(&queue), is_done: false };
        // The jobs of other tasks that are ready to run join the queue before its thread can find it empty.
        tokio::task::yield_now().await;
        tokio::task::spawn_blocking(move || thread.run());
    }
    let received = match tokio::time::timeout(MAX_WAIT, &mut result).await {
        Ok(received) => received,
        Err(_elapsed) => {
            let waiting = queue.lock().withdraw(ticket);
            waiting.map(tokio::task::spawn_blocking);
            result.await
        }
    };
    received.map_err(|_| io::Error::other("the thread that applies log entries panicked, or the node is shutting down"))
}

/// The thread of a queue.
struct Drain {
    queue: Arc<Mutex<Queue>>,
    is_done: bool,
}

impl Drain {
    fn run(mut self) {
        std::iter::from_fn(|| self.queue.lock().pop()).for_each(|job| job());
        self.is_done = true;
    }
}

/// After a panic or a cancellation, the next job starts a new thread.
impl Drop for Drain {
    fn drop(&mut self) {
        if !self.is_done {
            self.queue.lock().has_thread = false;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    // The paused clock does not advance while a blocking thread runs.
    #[tokio::test(start_paused = true)]
    async fn jobs_that_are_ready_together_share_a_thread() {
        let (release, released) = mpsc::channel();
        let first = run(move || released.recv().map(|()| thread::current().id()).unwrap());
        let (first, second, ()) =
            futures::join!(first, run(|| thread::current().id()), async { release.send(()).unwrap() });
        assert_eq!(first.unwrap(), second.unwrap());
    }

    #[tokio::test]
    async fn a_blocked_job_does_not_hold_up_the_next_one() {
        let (release, released) = mpsc::channel();
        let blocked = run(move || released.recv_timeout(Duration::from_secs(60)));
        let (blocked, _) = futures::join!(blocked, run(move || release.send(())));
        assert_eq!(blocked.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let (panicked, next) = futures::join!(run::<()>(|| panic!("a bug")), run(|| 7));
        assert!(panicked.is_err());
        assert_eq!(next.unwrap(), 7);
    }
}
