//! Tests against local clusters, one module for each feature.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::unwrap_in_result)]

mod archive;
#[cfg(feature = "authority")]
mod authority;
mod damage;
mod clocks;
mod credentials;
mod batch_get;
mod contents;
#[cfg(feature = "authority")]
mod demo;
mod edge;
mod expiry;
mod full_tiers;
mod last_copy;
mod lost_state;
mod mobile;
mod model;
mod pools;
mod redis_port;
mod sick_disk;
mod released;
mod structures;
mod transfer;
mod watch;
