//! Applies that become ready together form a batch, which costs one handoff to a blocking thread and one back.
//!
//! One message commits entries of many shards. With a thread for each, the wake-ups and the contention in RocksDB's write queue cost
//! more than the writes. Results that return together also leave the node in one message. Each runtime worker has its own queue, so a
//! node with more CPUs still applies in parallel.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// How long a job may delay the others. It may be waiting for space, or installing a snapshot.
const MAX_WAIT: Duration = Duration::from_millis(5);

/// Passes a job's result to its caller.
type Reply = Box<dyn FnOnce() + Send>;
/// Owned by its caller, so that a cancelled job does not keep its store open.
type Job = Mutex<Option<Box<dyn FnOnce() -> Reply + Send>>>;
type Jobs = VecDeque<Weak<Job>>;

thread_local! {
    static QUEUE: RefCell<Weak<Queue>> = const { RefCell::new(Weak::new()) };
}

/// The jobs of the next batch. A replica has one job at a time, which bounds the queue.
struct Queue {
    runtime: runtime::Id,
    /// `None` once the queue's task has ended.
    jobs: Mutex<Option<Jobs>>,
}

impl Queue {
    fn push(job: Weak<Job>) {
        let runtime = Handle::current().id();
        if let Some(queue) = QUEUE.with_borrow(Weak::upgrade).filter(|queue| queue.runtime == runtime)
            && let Some(jobs) = &mut *queue.jobs.lock()
        {
            return jobs.push_back(job);
        }
        let queue = Arc::new(Self { runtime, jobs: Mutex::new(Some([job].into())) });
        QUEUE.set(Arc::downgrade(&queue));
        tokio::spawn(async move {
            // Other tasks that are ready to run add their jobs first.
            tokio::task::yield_now().await;
            while let Some(jobs) = queue.take_or_close() {
                Batch::run(jobs).await;
            }
        });
    }

    fn take_or_close(&self) -> Option<Jobs> {
        let mut jobs = self.jobs.lock();
        jobs.take_if(|jobs| jobs.is_empty());
        jobs.as_mut().map(std::mem::take)
    }
}

struct Batch {
    unstarted: Mutex<Jobs>,
    /// `None` once the batch is overdue. Each job then replies by itself.
    replies: Mutex<Option<Vec<Reply>>>,
}

impl Batch {
    /// Returns when the jobs have finished, or after [`MAX_WAIT`].
    async fn run(jobs: Jobs) {
        let batch = Arc::new(Self { unstarted: Mutex::new(jobs), replies: Mutex::new(Some(Vec::new())) });
        // The caller of a job that panics sees its channel close.
        drop(tokio::time::timeout(MAX_WAIT, batch.add_thread()).await);
        let replies = batch.replies.lock().take();
        replies.into_iter().flatten().for_each(|reply| reply());
        if !batch.unstarted.lock().is_empty() {
            tokio::spawn(batch.overtake());
        }
    }

    /// One more thread gets past a blocked job, and costs little if the host is only short of CPU. Jobs that are still left after
    /// another [`MAX_WAIT`] get a thread each.
    async fn overtake(self: Arc<Self>) {
        drop(tokio::time::timeout(MAX_WAIT, self.add_thread()).await);
        let left = self.unstarted.lock().len();
        (0..left).for_each(|_| drop(self.add_thread()));
    }

    fn add_thread(self: &Arc<Self>) -> JoinHandle<()> {
        let batch = Arc::clone(self);
        tokio::task::spawn_blocking(move || {
            let jobs = std::iter::from_fn(|| batch.unstarted.lock().pop_front());
            for work in jobs.filter_map(|job| job.upgrade()?.lock().take()) {
                let reply = work();
                match &mut *batch.replies.lock() {
                    Some(replies) => replies.push(reply),
                    None => reply(),
                }
            }
        })
    }
}

/// Runs `work` on a thread that may block.
///
/// # Errors
/// If `work` panics.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    let job: Arc<Job> = Arc::new(Mutex::new(Some(Box::new(move || {
        let output = work();
        // A cancelled caller no longer wants the result.
        Box::new(move || drop(sender.send(output)))
    }))));
    Queue::push(Arc::downgrade(&job));
    result.await.map_err(|_| io::Error::other("the thread that applies log entries panicked"))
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
    async fn blocked_jobs_withhold_no_result_of_their_batch() {
        let (releases, blocked): (Vec<_>, Vec<_>) = std::iter::repeat_with(mpsc::channel::<()>).take(5).unzip();
        let blocked = blocked.into_iter().map(|released| run(move || released.recv_timeout(Duration::from_secs(60))));
        let also_releases = releases.clone();
        let release_after_a_job =
            async |releases: Vec<mpsc::Sender<()>>| run(|| ()).await.map(|()| drop(releases)).unwrap();
        let ((), blocked, ()) = futures::join!(
            release_after_a_job(releases),
            futures::future::try_join_all(blocked),
            release_after_a_job(also_releases)
        );
        assert_eq!(blocked.unwrap(), [Err(mpsc::RecvTimeoutError::Disconnected); 5]);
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
