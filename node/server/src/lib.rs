//! The storage node: configuration, gRPC services and admin HTTP over the engine.
//!
//! Reading order: [`process`] (start to exit code), [`config`], [`node`] (start, serve, drain), [`service`] (what a
//! request goes through), [`admission`], [`cluster`] (replicas and other nodes), then [`facade`] and what reports on the node: [`health`], [`metrics`], [`http`],
//! [`system`].
//!
//! Rules: an engine call that may wait for a device runs on a blocking thread, under admission; every queue is bounded, and what
//! does not fit is refused at once; a request is checked completely before the engine sees it.

// The futures of requests nest deeply.
#![recursion_limit = "256"]

mod archive;
pub mod args;
mod audit;
mod clock;
pub mod cluster;
pub mod config;
mod convert;
mod cuts;
mod disks;
mod expiry;
pub mod facade;
mod feed;
mod frames;
pub mod health;
mod health_board;
pub mod http;
pub mod identity;
mod last_known;
mod layers;
mod memory;
pub mod metrics;
pub mod node;
pub mod owned_range;
mod peers;
mod prefetch;
pub mod process;
pub mod ready_file;
mod redis;
mod scrub;
mod security;
pub mod service;
mod shard_status;
pub mod shutdown;
pub mod system;
pub mod telemetry;

#[doc(inline)]
pub use thermocline_kv::{admission, byte_bound};

/// The version that the node says it is: that of the sources, unless `THERMOCLINE_VERSION` named another one while it was built.
pub const VERSION: &str = match option_env!("THERMOCLINE_VERSION") {
    Some(stamped) => stamped,
    None => env!("CARGO_PKG_VERSION"),
};

#[doc(hidden)]
pub use memory::gate::GatedAllocator;
