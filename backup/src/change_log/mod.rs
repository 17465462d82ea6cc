//! Continuous backups: the changes from each cut to the next (docs/operations/point-in-time.md).
//!
//! Segments are immutable, and hold whole records, so replaying overlapping ones is harmless. Writers therefore need no lock, and any
//! backup whose cut lies within a chain is a base for it.
//!
//! Reading order: `segment` (the format), `windows`, `catalog` (I/O), `writer`, `shipper`, `history`, `replay`.

mod catalog;
mod history;
mod replay;
mod segment;
mod shipper;
#[cfg(test)]
mod tests;
mod windows;
mod writer;

pub(crate) use history::{History, Source};
pub use shipper::{Shipper, ShipperStatus};
pub use windows::Window;
