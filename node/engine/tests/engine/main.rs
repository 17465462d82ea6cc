//! The engine's tests of whole stores, in one program: RocksDB is linked once, and the tests of all files go side by side.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod accounts;
mod attributes;
mod backpressure;
mod buffered;
mod checkpoints;
mod exports;
mod install_space;
mod installs;
mod invariants;
mod last_tier;
mod leftovers;
mod loads;
mod lost_files;
mod model;
mod moves;
mod multi_gets;
mod opening;
mod placement;
mod probes;
mod profiles;
mod races;
mod range_deletes;
mod range_sizes;
mod ranges;
mod reclaim;
mod relief;
mod reserves;
mod smoke;
mod support;
mod tiering;
mod tuning;
mod versions;
mod waits;
mod wipes;
mod writes;
