//! The change journal of a node, from which watches, the archive and backups read (docs/get-started/watch.md).
//!
//! A change's *position* is its stored version. Positions only grow for a key, whichever shards it passes through, so a [`Cursor`] of
//! key ranges and positions is valid on every node. Each data replica's `recorder` appends *frames*: all changes of a key range
//! between two positions. A frame is a committed fact. It stays true after its shard has split, merged or left the node.
//!
//! The `buffer` keeps the latest frames in memory, and the optional `spool` keeps them on disk until the archive has them.
//! `retention` has a second spool for backups. Consumers pull pages (`page`), and writers never wait for them.

mod buffer;
mod cursor;
mod frame;
mod page;
mod recorder;
mod retention;
mod spool;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use self::buffer::Buffer;
pub use self::cursor::{Cursor, Span, UNSYNCED};
pub(crate) use self::frame::Changes;
use self::frame::Excerpt;
pub use self::page::{Page, change_bytes};
pub(crate) use self::recorder::Recorder;
pub use self::recorder::{Head, Tail};
#[doc(hidden)]
pub use self::retention::Retention;
pub use self::spool::Spool;
pub use crate::raft::journaled_logs::JournaledLogs;
use crate::{ReplicaId, offload};

/// The recent changes of all data replicas on a node.
pub struct Journal {
    buffer: Mutex<Buffer>,
    spool: Option<Spool>,
    retention: Option<Retention>,
    tails: Mutex<BTreeMap<ReplicaId, Arc<Tail>>>,
}

/// Why [`Journal::read`] stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reached {
    /// Every range that has a position is at the target or beyond.
    Target,
    /// The page is full.
    Limit,
    /// The journal does not have the changes of this range that follow its position.
    Gap(Span),
}

impl Journal {
    /// A journal that keeps `buffer_bytes` of changes in memory, plus one frame.
    #[must_use]
    pub fn new(buffer_bytes: usize) -> Self {
        Self { buffer: Mutex::new(Buffer::new(buffer_bytes)), spool: None, retention: None, tails: Mutex::default() }
    }

    /// Also keeps up to `limit_bytes` of changes in a directory, and recovers those that are there.
    ///
    /// # Errors
    /// When the directory cannot be created or read.
    pub fn with_spool(self, directory: &Path, limit_bytes: u64) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        Ok(Self { spool: Some(Spool::open(directory, limit_bytes)?), ..self })
    }

    /// Also keeps changes for backups.
    #[doc(hidden)]
    #[must_use]
    pub fn with_retention(self, retention: Option<Retention>) -> Self {
        Self { retention, ..self }
    }

    /// The backups' part on disk.
    #[doc(hidden)]
    pub const fn retention(&self) -> Option<&Retention> {
        self.retention.as_ref()
    }

    /// The archive's part on disk.
    pub const fn spool(&self) -> Option<&Spool> {
        self.spool.as_ref()
    }

    /// Whether changes are kept for the archive or a backup.
    #[doc(hidden)]
    pub fn is_spooling(&self) -> bool {
        self.spools().next().is_some()
    }

    /// The memory in use.
    pub fn buffer_bytes(&self) -> usize {
        self.buffer.lock().bytes()
    }

    /// The end at which a running data replica appends.
    pub fn tail(&self, replica: ReplicaId) -> Option<Arc<Tail>> {
        self.tails.lock().get(&replica).cloned()
    }

    /// Adds the changes that follow a cursor to a page, up to the position `target`, and advances the cursor.
    pub fn read(&self, cursor: &mut Cursor, target: u64, page: &mut Page) -> Reached {
        loop {
            // The range that is furthest behind catches up with the next one, so that the cursor's ranges coalesce.
            let synced = || cursor.parts().filter(|(_, position)| *position != UNSYNCED && *position < target);
            let Some((span, after)) = synced().min_by_key(|(_, position)| *position) else { return Reached::Target };
            let until = synced().map(|(_, position)| position).filter(|other| *other > after).min().unwrap_or(target);
            if page.is_full() {
                return Reached::Limit;
            }
            let Some(excerpt) = self.find(&span.start, after) else { return Reached::Gap(span) };
            let (span, through) = page.fill(&excerpt, span.until(&excerpt.end), after, until.min(excerpt.through));
            cursor.set(&span, through);
        }
    }

    fn find(&self, key: &[u8], after: u64) -> Option<Excerpt> {
        let buffered = self.buffer.lock().find(key, after);
        buffered.or_else(|| self.spools().find_map(|spool| offload::blocking(|| spool.find(key, after))))
    }

    /// The spools that are turned on.
    fn spools(&self) -> impl Iterator<Item = &Spool> {
        self.spool.iter().chain(self.retention().map(Retention::spool)).filter(|spool| spool.quota() > 0)
    }
}
