//! The engine: an open store and the operations on it.
//!
//! [`Engine`] is a cheap-clone handle whose methods block; the last one dropped closes the store. It delegates to the
//! components, which `open.rs` wires together and only this module knows as a whole (docs/internals/architecture.md).

mod api;
mod background;
mod bulk;
mod cache_api;
mod checkpoint;
mod devices;
mod forecast;
mod lost;
mod metadata_check;
mod open;
mod open_error;
mod placement_api;
mod plan;
mod probe_api;
mod profiles;
mod reopen;
mod replica_api;
mod report;
mod rules_api;
mod scrub_api;
pub(crate) mod transaction;

use std::sync::Arc;

use parking_lot::Mutex;

pub use api::{CopyReport, Explanation, HeatReport, MoveRequest};
pub use bulk::{BulkLoad, BulkMode};
pub use cache_api::Fill;
pub use open::is_in_use;
pub use open_error::{OpenError, Same};
pub use transaction::{Savepoint, Transaction};

use crate::capacity::Capacity;
use crate::locks::Locks;
use crate::mover::Mover;
use crate::placer::Placer;
use crate::read::Reader;
use crate::replica::Replicas;
use crate::scrub::Scrubber;
use crate::storage::Storage;
use crate::write::Writer;

/// An open store. Clones share it; the last one dropped closes it.
#[derive(Clone)]
pub struct Engine {
    // Before `components`: the threads hold them too and end first.
    background: Arc<background::Background>,
    components: Arc<Components>,
}

/// The composition root. A component holds handles only to those listed before it.
struct Components {
    storage: Arc<Storage>,
    locks: Arc<Locks>,
    capacity: Arc<Capacity>,
    placer: Arc<Placer>,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    mover: Arc<Mover>,
    replicas: Replicas,
    scrubber: Scrubber,
    profiles: Mutex<profiles::Profiles>,
}

impl Engine {
    pub(crate) fn storage(&self) -> &Storage {
        &self.components.storage
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.components.writer
    }
}

#[cfg(test)]
impl Engine {
    pub(crate) fn locks(&self) -> &Locks {
        &self.components.locks
    }

    pub(crate) fn placer(&self) -> &Placer {
        &self.components.placer
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.components.reader
    }

    pub(crate) fn mover(&self) -> &Mover {
        &self.components.mover
    }
}
