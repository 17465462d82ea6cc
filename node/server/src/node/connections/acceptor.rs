//! The accept loop of one listener.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::activity::Activity;
use super::eviction::{self, State, Timeouts};
use super::stream::Connection;
use crate::metrics::ListenerMetrics;

/// The delay after a failed `accept`, which doubles up to the maximum.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(MIN_BACKOFF).with_max_delay(MAX_BACKOFF).without_max_times();

/// Accepts connections and keeps at most `limit` of them open.
pub struct Acceptor {
    limit: usize,
    timeouts: Timeouts,
    metrics: ListenerMetrics,
    stop: CancellationToken,
    tasks: JoinSet<()>,
    open: HashMap<Id, Arc<Activity>>,
}

impl Acceptor {
    pub fn new(limit: u64, timeouts: Timeouts, metrics: ListenerMetrics, stop: CancellationToken) -> Self {
        metrics.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        Self { limit, timeouts, metrics, stop, tasks: JoinSet::new(), open: HashMap::new() }
    }

    /// Serves each connection until `stop` is cancelled, then waits for the open ones to shut down gracefully.
    pub async fn run<F>(mut self, listener: TcpListener, serve: impl Fn(Connection) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (stop, mut backoff) = (self.stop.clone(), BACKOFF.build());
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(ended) = self.tasks.join_next_with_id() => {
                    self.remove(ended);
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    backoff = BACKOFF.build();
                    if self.make_room().await {
                        let connection = self.wrap(stream);
                        self.spawn(Arc::clone(&connection.activity), serve(connection));
                    } else {
                        self.count_refusal();
                    }
                }
                // The client left the backlog, and the listener is fine.
                Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) => {}
                Err(error) => {
                    self.count_error(&error);
                    // The usual cause is a lack of descriptors, and an eviction frees one.
                    self.evict();
                    stop.run_until_cancelled(sleep(backoff.next().unwrap_or(MAX_BACKOFF))).await;
                }
            }
        }
        drop(listener);
        while let Some(ended) = self.tasks.join_next_with_id().await {
            self.remove(ended);
        }
    }

    /// Whether another connection fits, if necessary after an eviction.
    async fn make_room(&mut self) -> bool {
        if self.open.len() >= self.limit && self.evict() {
            let closed = timeout(self.timeouts.goaway * 4, self.tasks.join_next_with_id()).await;
            if let Ok(Some(ended)) = closed {
                self.remove(ended);
            }
        }
        self.open.len() < self.limit
    }

    /// Starts the shutdown of the least used connection. Returns `false` if all are in use.
    fn evict(&self) -> bool {
        let now = Instant::now();
        let candidates = self.open.values().filter(|activity| !activity.shutdown.is_cancelled());
        let usages = candidates.map(|activity| (activity, activity.usage(now)));
        let Some(victim) = eviction::victim(usages, &self.timeouts) else { return false };
        self.metrics.evicted.inc();
        victim.shutdown.cancel();
        true
    }

    fn wrap(&self, stream: TcpStream) -> Connection {
        // It fails only for a connection that is already reset, which the first read reports.
        let _ = stream.set_nodelay(true);
        Connection::new(stream, Activity::new(self.stop.child_token()))
    }

    fn spawn(&mut self, activity: Arc<Activity>, served: impl Future<Output = ()> + Send + 'static) {
        let watchdog = enforce_timeouts(Arc::clone(&activity), self.timeouts, self.metrics.clone(), self.stop.clone());
        let closed = activity.closed.clone();
        // In a task of its own, so that the connection's many wake-ups poll none of its tokens and timers.
        let mut watching = AbortOnDropHandle::new(tokio::spawn(async move {
            closed.run_until_cancelled(watchdog).await;
            closed.cancelled().await;
        }));
        let task = self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = served => {}
                _ = &mut watching => return,
            }
            // The socket may outlive `served`, because the HTTP libraries move it into a task of their own.
            drop(watching.await);
        });
        self.open.insert(task.id(), activity);
        self.metrics.open.inc();
    }

    fn remove(&mut self, ended: Result<(Id, ()), JoinError>) {
        let id = ended.map_or_else(|error| error.id(), |(id, ())| id);
        self.open.remove(&id);
        self.metrics.open.dec();
    }

    fn count_refusal(&self) {
        self.metrics.refused.inc();
        let refused = self.metrics.refused.get();
        if refused.is_power_of_two() {
            tracing::warn!(
                listener = self.metrics.listener,
                limit = self.limit,
                refused,
                "too many connections, and none is idle; raise the node's open file limit or memory limit"
            );
        }
    }

    fn count_error(&self, error: &io::Error) {
        self.metrics.accept_errors.inc();
        let errors = self.metrics.accept_errors.get();
        if errors.is_power_of_two() {
            tracing::warn!(listener = self.metrics.listener, errors, %error, "cannot accept a connection; retrying");
        }
    }
}

/// Aborts a connection that does not complete its handshake, or ignores its eviction.
async fn enforce_timeouts(
    activity: Arc<Activity>,
    timeouts: Timeouts,
    metrics: ListenerMetrics,
    stop: CancellationToken,
) {
    let is_silent = || activity.usage(Instant::now()).state == State::Silent;
    if timeout(timeouts.handshake, activity.shutdown.cancelled()).await.is_err() && is_silent() {
        metrics.handshake_timeouts.inc();
        return activity.abort();
    }
    activity.shutdown.cancelled().await;
    if is_silent() {
        return activity.abort();
    }
    // When the node stops, its grace period is the only deadline.
    while stop.run_until_cancelled(sleep(timeouts.goaway)).await.is_some() {
        // A request that crossed the GOAWAY may finish.
        if activity.usage(Instant::now()).is_evictable(&timeouts) {
            return activity.abort();
        }
    }
}
