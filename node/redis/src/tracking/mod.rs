//! Client-side caching: tells connections when the keys that they have read change.
//!
//! A session adds a key to the node's [`table`] *before* it reads the key. The [`feed`] of all shards' changes then moves the key's name
//! to the session's [`inbox`]. The session empties that only between commands, so an invalidation follows every reply that it outdates.

mod feed;
mod inbox;
mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_structures::field_expiry::Deadlines;
use thermocline_structures::{Entry, Kind};
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::feed::{Change, ChangeBatch, Changes};
pub(crate) use self::inbox::{Inbox, Invalidation};
use self::table::Table;
use crate::Frontend;
use crate::memory::Pool;

/// A read whose keys take longer to look up goes on, and its reply is invalidated at once.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a key before a tracked read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    version: u64,
    /// The Unix time at which reads of the key change without a write.
    deadline_ms: Option<u64>,
}

impl Stamp {
    /// The value of a string may be missing.
    pub fn of(entry: &Entry) -> Self {
        let fields = if entry.kind == Kind::Collection { Deadlines::of_head(&entry.value) } else { None };
        let deadlines =
            [Some(entry.expires_at_ms).filter(|at_ms| *at_ms != 0), fields.map(|fields| fields.earliest_ms)];
        Self { version: entry.version, deadline_ms: deadlines.into_iter().flatten().min() }
    }
}

/// The tracking state of a node.
pub(crate) struct Tracking {
    pub(crate) table: Mutex<Table>,
    /// Whether the feed's task runs. It changes only under the table's lock.
    is_running: AtomicBool,
    /// Whether that task has got its position in the feed, or has given up its first attempt.
    has_started: watch::Sender<bool>,
    /// Whether a key has been read after its deadline, since the last heartbeat.
    has_met_overdue_key: AtomicBool,
}

impl Tracking {
    pub(crate) fn new(pool: &Arc<Pool>) -> Self {
        let table = Mutex::new(Table::new(pool.reservation(0), pool.limit / 4));
        let (is_running, has_met_overdue_key) = Default::default();
        Self { table, is_running, has_started: watch::Sender::new(false), has_met_overdue_key }
    }

    /// `false` while no connection can have cached anything.
    pub(crate) fn is_active(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// Waits until every later change is either reported or followed by a flush.
    pub(crate) async fn started(&self) {
        // The sender is alive.
        let _ = self.has_started.subscribe().wait_for(|has_started| *has_started).await;
    }

    /// Invalidates the stored keys that a program of this node has changed, before its client hears of that.
    pub(crate) fn invalidate(&self, keys: &[Bytes]) {
        if !keys.is_empty() {
            self.table.lock().written(keys);
        }
    }
}

/// A connection's place in the table, which it gives up on drop.
pub(crate) struct Tracker {
    frontend: Arc<Frontend>,
    id: u64,
}

impl Tracker {
    /// Starts the feed if necessary. The caller must wait until it has [`started`](Tracking::started).
    pub(crate) fn new(frontend: &Arc<Frontend>, inbox: Arc<Inbox>) -> Self {
        let mut table = frontend.tracking.table.lock();
        if !frontend.tracking.is_running.swap(true, Ordering::Relaxed) {
            tokio::spawn(feed::run(Arc::downgrade(frontend)));
        }
        Self { frontend: Arc::clone(frontend), id: table.add_tracker(inbox) }
    }

    /// Reports all changes of the names with these prefixes. `false`, without effect, if the node has too many.
    pub(crate) fn add_prefixes(&self, prefixes: &[Bytes]) -> bool {
        self.frontend.tracking.table.lock().add_prefixes(self.id, prefixes)
    }

    /// Reports the next change of stored keys, which come with their names. It must precede their read.
    pub(crate) async fn add_keys(&self, keys: &[(Bytes, Bytes)]) {
        let Frontend { tracking, storage, host, .. } = &*self.frontend;
        let added = tracking.table.lock().add_keys(self.id, keys);
        if added.is_empty() {
            return;
        }
        let stamps = timeout(LOOKUP_TIMEOUT, storage.stamps(added.clone())).await.ok().and_then(Result::ok);
        let earliest = stamps.iter().flatten().flatten().filter_map(|stamp| stamp.deadline_ms).min();
        if earliest.is_some_and(|at_ms| at_ms < host.now_ms()) {
            tracking.has_met_overdue_key.store(true, Ordering::Relaxed);
        }
        tracking.table.lock().confirm(self.id, &added, stamps.as_deref());
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.frontend.tracking.table.lock().remove_tracker(self.id);
    }
}
