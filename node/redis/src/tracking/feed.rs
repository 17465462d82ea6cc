//! The task that applies the cluster's changes and the passing of time to the table. It runs only while the table has trackers.
//!
//! The feed survives failovers, splits and moves. Whenever it cannot show that it is complete up to [`MAX_LAG`] ago, all clients flush
//! their caches, and again when it resumes.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::signals::Signal;
use crate::{Failure, Frontend};

/// The longest time for which a change can go unreported.
const MAX_LAG: Duration = Duration::from_secs(2);
/// The least time between two attempts to follow the feed. At most [`MAX_LAG`], because each failed one ends with a flush.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A committed change of stored keys. The versions of each key ascend.
#[derive(Clone, Debug)]
pub enum Change {
    Put { key: Bytes, version: u64 },
    Delete { key: Bytes, version: u64 },
    DeleteRange { start: Bytes, end: Bytes, version: u64 },
}

/// A part of the change feed.
#[derive(Clone, Debug, Default)]
pub struct ChangeBatch {
    pub changes: Vec<Change>,
    /// This batch and the earlier ones have all writes that were acknowledged until so long after the call that opened the feed.
    pub complete_through: Option<Duration>,
}

/// All changes from the first batch with [`ChangeBatch::complete_through`] on. It fails rather than skip one.
pub type Changes = BoxStream<'static, Result<ChangeBatch, Failure>>;

/// The task must not keep a stopped node's storage open.
pub(super) async fn run(weak: Weak<Frontend>) {
    tokio::select! {
        () = expire_while_needed(&weak) => {}
        () = follow(&weak) => {}
        () = send_heartbeats(&weak) => {}
    }
}

async fn expire_while_needed(weak: &Weak<Frontend>) {
    loop {
        sleep(EXPIRY_INTERVAL).await;
        let Some(frontend) = weak.upgrade() else { return };
        let mut table = frontend.tracking.table.lock();
        if !table.has_trackers() {
            frontend.tracking.has_started.send_replace(false);
            return frontend.tracking.is_running.store(false, Ordering::Relaxed);
        }
        table.expire(frontend.host.now_ms());
    }
}

/// Makes all leaders reclaim expired keys and fields without delay, while this node depends on that. Prefixes cover keys whose expiry it
/// does not know, and a hash cannot be cached while an expired field hides the next deadline.
async fn send_heartbeats(weak: &Weak<Frontend>) {
    while let Some(frontend) = weak.upgrade() {
        let has_prefixes = frontend.tracking.table.lock().has_prefixes();
        if frontend.tracking.has_met_overdue_key.swap(false, Ordering::Relaxed) || has_prefixes {
            frontend.signals.request_prompt_expiry();
            frontend.broadcast(Signal::PromptExpiry).await;
        }
        drop(frontend);
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn follow(weak: &Weak<Frontend>) {
    loop {
        let opened = Instant::now();
        let Some(changes) = weak.upgrade().map(|frontend| frontend.storage.changes()) else { return };
        consume(weak, changes, opened).await;
        if let Some(frontend) = weak.upgrade() {
            frontend.tracking.table.lock().flush();
            frontend.tracking.has_started.send_replace(true);
        }
        sleep_until(opened + RETRY_INTERVAL).await;
    }
}

/// Returns when the feed has failed or lags.
async fn consume(weak: &Weak<Frontend>, mut changes: Changes, opened: Instant) {
    let (mut deadline, mut has_position) = (opened + MAX_LAG, false);
    // A timeout alone would not end a backlog, whose batches are always ready.
    while Instant::now() < deadline
        && let Ok(Some(Ok(batch))) = timeout_at(deadline, changes.next()).await
        && let Some(frontend) = weak.upgrade()
    {
        let mut table = frontend.tracking.table.lock();
        table.apply(&batch.changes);
        if let Some(complete_through) = batch.complete_through {
            deadline = deadline.max(opened + complete_through + MAX_LAG);
            // After a failed attempt, reads have gone on without a position.
            if !std::mem::replace(&mut has_position, true) && frontend.tracking.has_started.send_replace(true) {
                table.flush();
            }
        }
    }
}
