//! Runs a job in the background at an interval, so that a slow node does not delay the controller.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// At most one run at a time.
#[derive(Default)]
pub(crate) struct Periodic<T> {
    started: Option<Instant>,
    task: Option<AbortOnDropHandle<T>>,
}

impl<T: Send + 'static> Periodic<T> {
    /// Starts `job` if a run is due. Returns the result of a run that has ended since the last call.
    pub(crate) fn poll(&mut self, interval: Duration, job: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let result = self.take_result();
        self.start_if_due(interval, job);
        result
    }

    /// The result of a run that has ended. No run starts until it is taken.
    pub(crate) fn take_result(&mut self) -> Option<T> {
        self.task.take_if(|task| task.is_finished())?.now_or_never()?.ok()
    }

    /// Returns whether `job` was started.
    pub(crate) fn start_if_due(&mut self, interval: Duration, job: impl Future<Output = T> + Send + 'static) -> bool {
        let is_due = self.task.is_none() && self.started.is_none_or(|started| started.elapsed() >= interval);
        if is_due {
            self.started = Some(Instant::now());
            self.task = Some(AbortOnDropHandle::new(tokio::spawn(job)));
        }
        is_due
    }
}
