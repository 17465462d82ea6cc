//! Runs brief blocking jobs, such as reads of flash, so that a burst shares its hand-offs in both directions.
//!
//! A few threads drain the queue without parking, and their results wake the runtime once. The replies then share socket writes too.
//! Any job may still hang, so a watchdog runs while a job or a result waits for another job.

mod lane;
mod parked;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::lane::{Actions, Lane};
use self::parked::ParkedThreads;

/// Bounds the contention for a lane's mutex.
const CORES_PER_LANE: usize = 4;
const WATCHDOG_TICK: Duration = Duration::from_millis(1);
/// An idle thread returns to the runtime after this long.
const KEEP_ALIVE: Duration = Duration::from_millis(20);

type Delivery = Box<dyn FnOnce() + Send>;
type Job = Box<dyn FnOnce() -> Delivery + Send>;
type SharedLane = Arc<Shared>;

struct Shared {
    lane: Mutex<Lane<Job, Delivery>>,
    parked: ParkedThreads,
}

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD_NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// Queues in front of the runtime's blocking threads. The caller bounds them.
pub(crate) struct BatchingWorkers(Vec<SharedLane>);

impl BatchingWorkers {
    /// `cores` is at least 1.
    pub(crate) fn new(cores: usize) -> Self {
        let shared = || Shared { lane: Mutex::new(Lane::new(cores)), parked: ParkedThreads::default() };
        Self((0..cores.div_ceil(CORES_PER_LANE)).map(|_| Arc::new(shared())).collect())
    }

    /// The result is missing if `call` panics.
    pub(crate) fn spawn<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let job: Job = Box::new(move || -> Delivery {
            let result = call();
            // A cancelled caller no longer wants the result.
            Box::new(move || drop(sender.send(result)))
        });
        let shared = &self.0[THREAD_NUMBER.with(|number| number % self.0.len())];
        let mut lane = shared.lane.lock();
        lane.push(job);
        let mut actions = unlock(lane);
        if std::mem::take(&mut actions.wake_thread) {
            let shared = Arc::clone(shared);
            tokio::spawn(async move {
                // Other tasks that are ready to run add their jobs first.
                tokio::task::yield_now().await;
                wake_thread(shared);
            });
        }
        perform(shared, actions);
        receiver
    }
}

fn unlock(mut lane: MutexGuard<'_, Lane<Job, Delivery>>) -> Actions<Delivery> {
    lane.actions(Instant::now())
}

fn perform(shared: &SharedLane, mut actions: Actions<Delivery>) {
    if actions.wake_thread {
        wake_thread(Arc::clone(shared));
    }
    if actions.start_watchdog {
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(WATCHDOG_TICK).await;
                if !tick(&shared) {
                    break;
                }
            }
        });
    }
    if actions.deliver.len() > 1 {
        // Delivered from here, the first result would wake a worker that preempts this thread.
        tokio::spawn(async move { actions.deliver.into_iter().for_each(|deliver| deliver()) });
    } else if let Some(deliver) = actions.deliver.pop() {
        deliver();
    }
}

fn tick(shared: &SharedLane) -> bool {
    let mut lane = shared.lane.lock();
    let goes_on = lane.tick();
    perform(shared, unlock(lane));
    goes_on
}

fn wake_thread(shared: SharedLane) {
    if !shared.parked.wake_latest() {
        tokio::task::spawn_blocking(move || {
            drain(&shared);
            while shared.parked.park(KEEP_ALIVE) {
                drain(&shared);
            }
        });
    }
}

fn drain(shared: &SharedLane) {
    let mut lane = shared.lane.lock();
    lane.thread_woke();
    loop {
        let next = lane.start();
        perform(shared, unlock(lane));
        let Some((job, started)) = next else { return };
        let (delivery, now) = (catch_unwind(AssertUnwindSafe(job)).ok(), Instant::now());
        lane = shared.lane.lock();
        lane.finish(started, delivery, now);
    }
}

impl std::fmt::Debug for BatchingWorkers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BatchingWorkers").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn jobs_and_results_get_past_jobs_that_hang_or_panic() {
        let workers = BatchingWorkers::new(1);
        let first = workers.spawn(|| 1);
        let hung = [(); 8].map(|()| {
            let (release, released) = std::sync::mpsc::channel::<()>();
            (release, workers.spawn(move || released.recv_timeout(Duration::from_secs(20))))
        });
        assert!(workers.spawn::<()>(|| panic!("a bug")).await.is_err());
        assert_eq!((first.await, workers.spawn(|| 2).await), (Ok(1), Ok(2)));
        for (release, result) in hung {
            release.send(()).unwrap();
            assert_eq!(result.await, Ok(Ok(())));
        }
    }
}
