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
    /// The next job, or `None` if the calling thread has to end.
    fn pop(&mut self) -> Option<Job> {
        self.has_thread = !self.jobs.is_empty();
        self.jobs.pop_front().map(|(_, job)| job)
    }
}

/// The place of a job in a queue.
struct Ticket {
    queue: Arc<Mutex<Queue>>,
    number: u64,
}

impl Ticket {
    /// Also returns whether the caller has to start the queue's thread.
    fn enqueue(job: Job) -> (Self, bool) {
        QUEUE.with(|shared| {
            let mut queue = shared.lock();
            queue.last_ticket += 1;
            let number = queue.last_ticket;
            queue.jobs.push_back((number, job));
            (Self { queue: Arc::clone(shared), number }, !std::mem::replace(&mut queue.has_thread, true))
        })
    }

    /// Takes back a job that has not started. The queue's thread may be blocked or gone, so the next job starts another one.
    fn withdraw(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        let position = queue.jobs.iter().position(|(number, _)| *number == self.number)?;
        queue.has_thread = false;
        queue.jobs.remove(position).map(|(_, job)| job)
    }
}

/// A cancelled job must not keep its store open.
impl Drop for Ticket {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Runs `work` on a thread that may block.
///
/// # Errors
/// If `work` panics, or the runtime shuts down.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, mut result) = oneshot::channel();
    // A cancelled caller no longer wants the result.
    let (ticket, starts_thread) = Ticket::enqueue(Box::new(move || drop(sender.send(work()))));
    if starts_thread {
        // The jobs of other tasks that are ready to run join the queue before its thread can find it empty.
        tokio::task::yield_now().await;
        let queue = Arc::clone(&ticket.queue);
        tokio::task::spawn_blocking(move || std::iter::from_fn(|| queue.lock().pop()).for_each(|job| job()));
    }
    let received = match tokio::time::timeout(MAX_WAIT, &mut result).await {
        Ok(received) => received,
        Err(_elapsed) => {
            if let Some(job) = ticket.withdraw() {
                tokio::task::spawn_blocking(job);
            }
            result.await
        }
    };
    received.map_err(|_| io::Error::other("the thread that applies log entries panicked, or the node is shutting down"))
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
    async fn a_cancelled_job_is_dropped() {
        let store = Arc::new(());
        let held = Arc::clone(&store);
        assert!(futures::FutureExt::now_or_never(run(move || drop(held))).is_none());
        assert_eq!(Arc::strong_count(&store), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_fails_only_its_own_job() {
        let (panicked, next) = futures::join!(run::<()>(|| panic!("a bug")), run(|| 7));
        assert!(panicked.is_err());
        assert_eq!(next.unwrap(), 7);
        let begun = tokio::time::Instant::now();
        run(|| ()).await.unwrap();
        assert_eq!(begun.elapsed(), Duration::ZERO, "later jobs do not wait for the lost thread");
    }
}
