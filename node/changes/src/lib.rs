//! The change [`Feed`] of a cluster, and what builds on its positions: [`Watches`], [`Cuts`], [`Backups`] and the [`Archiver`].
//!
//! This crate is internal to Thermocline, and its API may change in any commit.

#![doc(hidden)]
#![allow(missing_docs)]
// The futures of requests nest deeply.
#![recursion_limit = "256"]

mod archive;
mod backups;
mod calls;
mod cuts;
mod feed;
mod watch;

pub use archive::{ArchiveMetrics, Archiver};
pub use backups::{Backups, LocalAdmin};
pub use cuts::Cuts;
pub use feed::Feed;
pub use watch::{WatchMetrics, Watches};
