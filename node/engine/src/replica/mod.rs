//! The seam for replicas: apply with given versions, wipe, export, install, logical hash, synced position.

mod apply;
mod changes;
mod checksum;
mod delete_range;
mod effort;
mod export;
mod hash;
mod install;
mod manifest;
mod observer;
mod packing;
mod stage;
mod tiered;
mod wipe;

pub(crate) use apply::caller_records;
pub use apply::{ApplyBatch, ApplyEntry, CallerRecord};
pub use changes::RecordChange;
pub use checksum::checksum;
pub use effort::Effort;
pub use export::{Export, ExportPart};
pub use hash::LogicalHash;
pub use manifest::{ExportFile, ExportManifest};
pub(crate) use observer::ObserverSlot;
pub use observer::WriteObserver;
pub use stage::StagedExport;
pub use tiered::{TieredPage, TieredRecord};
