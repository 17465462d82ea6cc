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

pub mod args;
mod audit;
pub mod config;
mod convert;
pub mod facade;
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
mod prefetch;
pub mod process;
pub mod ready_file;
mod redis;
mod security;
pub mod service;
mod shard_status;
pub mod shutdown;
mod slow_log;
pub mod telemetry;

#[doc(inline)]
pub use thermocline_kv::{admission, byte_bound};

/// The node as a member of a cluster with shards.
pub mod cluster {
    pub use thermocline_cluster::{
        Book, BookError, Cluster, ClusterError, ClusterSettings, Copied, Copies, Directory, DirectoryError, Feature,
        FeaturesService, Figures, Lines, Named, NodeEntry, NodeHost, NotEnabled, ReplicasService, RoundTrips, Router,
        SplitKey, Wire, only_for,
    };
}

/// The operating system's statistics of the process and its devices.
pub mod system {
    pub use thermocline_system::{
        ControlGroup, CpuLimit, DeviceNumber, FileSystemSpace, Load, LoadSampler, Roots, busy_milliseconds, device_of,
        io_stalled_microseconds, machine_memory_bytes, resident_bytes, space_of, used_cpu_ticks,
    };
}

/// The version that the node says it is: that of the sources, unless `THERMOCLINE_VERSION` named another one while it was built.
pub const VERSION: &str = match option_env!("THERMOCLINE_VERSION") {
    Some(stamped) => stamped,
    None => env!("CARGO_PKG_VERSION"),
};

#[doc(hidden)]
pub use thermocline_system::GatedAllocator;
