//! Writing: versions, conditional batches, group sync and bulk loads.

pub(crate) mod bulk;
pub(crate) mod group_sync;
pub(crate) mod loads;
pub(crate) mod observer;
#[cfg(test)]
mod sync_test;
pub(crate) mod versions;
pub(crate) mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use self::group_sync::GroupSync;
use self::loads::Loads;
use self::observer::ObserverSlot;
use self::versions::Versions;
use crate::capacity::Capacity;
use crate::error::Result;
use crate::locks::Locks;
use crate::placer::Placer;
use crate::read::Reader;
use crate::storage::Storage;

/// The write path: puts, deletes, batches and bulk loads, all into the fastest tier (I1).
pub(crate) struct Writer {
    pub(crate) storage: Arc<Storage>,
    pub(crate) locks: Arc<Locks>,
    capacity: Arc<Capacity>,
    placer: Arc<Placer>,
    reader: Arc<Reader>,
    pub(crate) versions: Versions,
    pub(crate) loads: Loads,
    pub(crate) observer: ObserverSlot,
    group_sync: GroupSync,
    pub(crate) synced_version: AtomicU64,
}

impl Writer {
    pub(crate) fn new(
        storage: &Arc<Storage>,
        locks: &Arc<Locks>,
        capacity: &Arc<Capacity>,
        placer: &Arc<Placer>,
        reader: &Arc<Reader>,
        versions: Versions,
    ) -> Self {
        Self {
            storage: Arc::clone(storage),
            locks: Arc::clone(locks),
            capacity: Arc::clone(capacity),
            placer: Arc::clone(placer),
            reader: Arc::clone(reader),
            versions,
            loads: Loads::default(),
            observer: ObserverSlot::default(),
            group_sync: GroupSync::default(),
            synced_version: AtomicU64::new(0),
        }
    }

    /// Makes everything that was logged so far survive a power loss; returns the last version up to which all does.
    pub(crate) fn sync(&self) -> Result<u64> {
        let version = self.versions.last();
        // A writer holds its stripe lock from taking a version until it has written it.
        self.locks.stripes.wait_for_writers();
        let version = self.versions.logged_up_to(version);
        self.storage.buffered.flush(&self.storage.database)?;
        self.storage.database.sync_wal()?;
        Ok(self.synced_version.fetch_max(version, Ordering::SeqCst).max(version))
    }
}
