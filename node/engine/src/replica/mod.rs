//! The seam for replicas: apply with given versions, wipe, export, install, logical hash, synced position.

mod apply;
mod changes;
mod checksum;
mod delete_range;
mod effort;
mod export;
mod hash;
mod install;
mod load;
#[cfg(test)]
mod load_test;
mod manifest;
mod packing;
mod patch;
mod sorted;
mod stage;
mod tiered;
mod watches;
mod wipe;

pub use apply::{ApplyBatch, ApplyEntry, CallerRecord};
pub use checksum::checksum;
pub use effort::Effort;
pub use export::{Export, ExportPart};
pub use hash::LogicalHash;
pub use manifest::{ExportFile, ExportManifest};
pub use patch::{Patch, SalvagedPage};
pub use stage::StagedExport;
pub use tiered::{TieredPage, TieredRecord};

use std::sync::Arc;

use parking_lot::Mutex;

use crate::capacity::Capacity;
use crate::locks::Locks;
use crate::mover::Mover;
use crate::placer::Placer;
use crate::read::Reader;
use crate::storage::Storage;
use crate::write::Writer;

/// The changes that replicas make to the store: apply, load, range delete, patch, wipe and install.
pub(crate) struct Replicas {
    storage: Arc<Storage>,
    locks: Arc<Locks>,
    capacity: Arc<Capacity>,
    placer: Arc<Placer>,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    mover: Arc<Mover>,
    watches: watches::Watches,
    /// How many more small sorted batches of an import become files.
    small_files_allowed: Mutex<u32>,
}

impl Replicas {
    pub(crate) fn new(
        storage: &Arc<Storage>,
        locks: &Arc<Locks>,
        capacity: &Arc<Capacity>,
        placer: &Arc<Placer>,
        reader: &Arc<Reader>,
        writer: &Arc<Writer>,
        mover: &Arc<Mover>,
    ) -> Self {
        Self {
            storage: Arc::clone(storage),
            locks: Arc::clone(locks),
            capacity: Arc::clone(capacity),
            placer: Arc::clone(placer),
            reader: Arc::clone(reader),
            writer: Arc::clone(writer),
            mover: Arc::clone(mover),
            watches: watches::Watches::default(),
            small_files_allowed: Mutex::default(),
        }
    }
}
