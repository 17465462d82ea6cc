//! A follower that applies entries more slowly than they arrive acknowledges them later, which slows its leader.
//!
//! Without this the follower's log grows by everything it has not applied, and once openraft's queue to the state machine is
//! full the replica no longer answers heartbeats or votes. Heartbeats carry no entries and are never delayed.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::RaftReplica;
use crate::machine::ShardStore;

/// Committed entries that may wait to be applied before new ones are delayed; a quarter of openraft's queue.
const BACKLOG_ENTRIES: u64 = 256;
/// The same in bytes.
const BACKLOG_BYTES: u64 = 8 << 20;
const POLL: Duration = Duration::from_millis(5);

/// The longest delay of a message with so many bytes. It is shorter than the leader's timeout for the message, and than the time
/// after which the leader stops waiting for a follower that takes nothing.
fn longest_delay(bytes: usize) -> Duration {
    const BYTES_PER_SECOND: f64 = 512.0 * 1024.0;
    (Duration::from_millis(200) + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)).min(Duration::from_secs(2))
}

impl<S: ShardStore> RaftReplica<S> {
    /// Waits, for a bounded time, until the state machine has room for a message with so many bytes of entries.
    pub(super) async fn wait_for_apply(&self, bytes: usize) {
        let until = Instant::now() + longest_delay(bytes);
        while self.has_apply_backlog() && Instant::now() < until {
            tokio::time::sleep(POLL).await;
        }
    }

    fn has_apply_backlog(&self) -> bool {
        let (applied, committed) = {
            let metrics = self.metrics.borrow_watched();
            (metrics.last_applied.map_or(0, |id| id.index), metrics.local_committed.map_or(0, |id| id.index))
        };
        let bytes = || self.log_bytes_behind(applied).saturating_sub(self.log_bytes_behind(committed));
        committed > applied && (committed - applied > BACKLOG_ENTRIES || bytes() > BACKLOG_BYTES)
    }
}
