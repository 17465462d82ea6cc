//! Maintenance of a node's devices, records and shards: background tasks, and operations that an administrator or the controller
//! starts. No module uses another one.
//!
//! This crate is internal to Thermocline, and its API may change in any commit.

#![doc(hidden)]
#![allow(missing_docs)]
// The futures of requests nest deeply.
#![recursion_limit = "256"]

pub mod clocks;
pub mod disks;
pub mod expiry;
pub mod key_eviction;
pub mod recovery;
pub mod scrub;
pub mod shard_changes;
pub mod tier_moves;
