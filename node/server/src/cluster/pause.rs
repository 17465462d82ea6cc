//! Notices that the process was frozen or its host suspended. The cluster may have been recovered without this node meanwhile, and
//! the nodes that wake with it may form a quorum. So it serves nothing until it has asked its peers for the fence.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use thermocline_engine::Clock;
use tokio_util::sync::CancellationToken;

use super::{Cluster, greeting};
use crate::convert::millis;
use crate::telemetry::chain;

const TICK: Duration = Duration::from_millis(200);
/// A recovery fences only a node that has ignored two probes of 2 s each. This must also exceed the timeout of a request for the fence.
const LONG_PAUSE: Duration = Duration::from_secs(3);

/// A deadline that a running node keeps extending. Requests check it themselves, because they may wake before the task does.
pub(super) struct PauseGuard {
    clock: Arc<dyn Clock>,
    serves_until_ms: AtomicU64,
}

impl PauseGuard {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, serves_until_ms: AtomicU64::new(u64::MAX) }
    }

    pub(super) fn has_expired(&self) -> bool {
        millis(self.clock.monotonic()) > self.serves_until_ms.load(Ordering::Relaxed)
    }
}

/// Extends the deadline until the token is cancelled.
pub(super) async fn watch(cluster: Arc<Cluster>, stop: CancellationToken) {
    let Cluster { pause: guard, book, lines, seeds, .. } = &*cluster;
    loop {
        // Read first, so that a pause at any later point expires the new deadline.
        let deadline = millis(guard.clock.monotonic() + LONG_PAUSE);
        if guard.has_expired() {
            tracing::warn!("the node was paused; it serves again once it has asked its peers whether it is fenced");
            if let Err(error) = greeting::fetch_fence(book, lines, seeds).await {
                tracing::warn!(error = chain(&error), "cannot store the fenced nodes");
            }
        }
        let (is_stopping, is_fenced) = (stop.is_cancelled(), book.is_fenced(book.me()));
        // A node that shuts down still completes its requests.
        let deadline = if is_stopping { u64::MAX } else { deadline };
        guard.serves_until_ms.store(if is_fenced { 0 } else { deadline }, Ordering::Relaxed);
        if is_stopping || is_fenced {
            return;
        }
        stop.run_until_cancelled(tokio::time::sleep(TICK)).await;
    }
}
