//! Runs blocking jobs that may take long, with few thread wake-ups. Brief ones go to [`batching`](crate::batching).
//!
//! At most one thread is being woken at a time. A thread that leaves jobs in the queue wakes the next one before it runs its own, so
//! no job waits for a blocked one. On a busy host, it has often emptied the queue by the time the next thread gets a CPU.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// A queue in front of the runtime's blocking threads. The caller bounds it.
#[derive(Default)]
pub(crate) struct Workers(Mutex<State>);

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    is_waking: bool,
}

impl State {
    /// Whether the caller has to wake a thread.
    fn claim_wake_up(&mut self) -> bool {
        !self.jobs.is_empty() && !std::mem::replace(&mut self.is_waking, true)
    }
}

impl Workers {
    /// The result is missing if `call` panics.
    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        let mut state = self.0.lock();
        // A cancelled caller no longer wants the result.
        state.jobs.push_back(Box::new(move || drop(sender.send(call()))));
        if state.claim_wake_up() {
            let workers = Arc::clone(self);
            tokio::spawn(async move {
                // Other tasks that are ready to run add their jobs first.
                tokio::task::yield_now().await;
                workers.wake();
            });
        }
        result
    }

    fn wake(self: Arc<Self>) {
        tokio::task::spawn_blocking(move || {
            self.0.lock().is_waking = false;
            while let Some(job) = self.next_job() {
                job();
            }
        });
    }

    fn next_job(self: &Arc<Self>) -> Option<Job> {
        let mut state = self.0.lock();
        let job = state.jobs.pop_front();
        if state.claim_wake_up() {
            drop(state);
            Arc::clone(self).wake();
        }
        job
    }
}

impl std::fmt::Debug for Workers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Workers").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn jobs_get_past_one_that_blocks_and_one_that_panics() {
        let (workers, (release, released)) = (Arc::<Workers>::default(), std::sync::mpsc::channel());
        let blocked = workers.spawn(move || released.recv_timeout(Duration::from_secs(20)));
        let panicked = workers.spawn::<()>(|| panic!("a bug"));
        let _releasing = workers.spawn(move || release.send(()));
        assert_eq!(blocked.await.unwrap(), Ok(()));
        assert!(panicked.await.is_err());
    }
}
