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
        let ended = self.task.take_if(|task| task.is_finished());
        if self.task.is_none() && self.started.is_none_or(|started| started.elapsed() >= interval) {
            self.started = Some(Instant::now());
            self.task = Some(AbortOnDropHandle::new(tokio::spawn(job)));
        }
        ended?.now_or_never()?.ok()
    }
}
