//! Backup and restore between a cluster and a repository in S3 or a directory (docs/operations/backup.md).
//!
//! The calling process moves the data, so nodes need neither the repository nor its credentials. [`back_up`] exports the shards
//! of a [`Cluster`] into a [`Repository`], and [`restore`] loads them into another one. [`Retention`] selects expired
//! backups, and [`Repository::collect_garbage`] frees their space.
//!
//! Reading order: `format` and `manifest` (the stored formats), `chunk` (boundaries and patches), `store` and `repository` (I/O),
//! `sorter`, `capture` and `catch_up` (reading a cluster at a cut), `backing_up`, `image`, `restoring`, then `lock`, `pin` and `garbage`.
//! `cell` backs up the Authority layer.

mod backing_up;
mod capture;
mod catch_up;
mod cell;
mod change_log;
mod chunk;
mod cluster;
mod error;
mod format;
mod garbage;
mod image;
mod leaders;
mod location;
mod lock;
mod manifest;
mod merge;
mod pin;
mod positions;
mod previous;
mod progress;
mod ranges;
mod repository;
mod restoring;
mod retention;
mod schedule;
mod scratch;
mod shard_writer;
mod snapshot;
mod sorter;
mod store;
#[cfg(test)]
mod tests;
mod versions;
mod web_identity;
mod window;

pub use backing_up::{BackupRequest, back_up};
#[cfg(fuzzing)]
pub use cell::fuzz;
#[doc(hidden)]
pub use cell::{CellBackup, CellListing};
pub use change_log::{Shipper, ShipperStatus, Window};
pub use cluster::Cluster;
pub use error::{Error, Result, chain};
pub use location::{Location, S3Access};
pub use manifest::{BackupName, Summary};
pub use progress::{Monitor, Progress};
pub use repository::{Listing, Repository};
#[doc(hidden)]
pub use restoring::{
    KeyChoice, RestoreOptions, RestorePlan, Restored, SourceChoice, abandon_awaited_restore, abandon_restore,
};
pub use restoring::{restore, verify};
pub use retention::Retention;
pub use schedule::Schedule;
#[doc(hidden)]
pub use snapshot::Snapshot;
