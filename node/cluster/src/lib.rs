//! A node as a member of its cluster: its replicas, its connections to the other nodes, and what it knows of them. Internal.
//!
//! A module imports only those before it: [`clock`], [`frames`], `membership`, `transport`, `snapshots`, `replication`, `meta`,
//! `statistics`, `cluster` (which assembles them), `repair`, `tasks`, and the request core's adapters `environment` and `peers`.

// The futures of requests nest deeply.
#![recursion_limit = "256"]

pub mod clock;
mod cluster;
mod environment;
pub mod frames;
mod membership;
mod meta;
mod peers;
#[cfg(test)]
mod peers_test;
mod repair;
mod replication;
mod snapshots;
mod statistics;
mod tasks;
mod transport;

pub use cluster::restores::{RestoreRecords, Slot};
pub use cluster::{Cluster, ClusterError, ClusterSettings, Startup, log_room};
pub use environment::LocalNode;
pub use membership::{Book, BookError, Feature, Fence, NodeEntry, NotEnabled, RoundTrips};
pub use meta::{Directory, DirectoryError, Router};
pub use peers::{FrameService, PeerLinks, ShardCallsService};
pub use repair::RepairService;
pub use repair::salvage::SalvageService;
pub use replication::{NodeHost, ReplicasService, Wire, only_for, only_members};
pub use snapshots::{Copied, Copies};
pub use statistics::{Figures, Named, SplitKey};
pub use tasks::fitness::FitnessService;
pub use transport::{FeaturesService, LineError, Lines, Mesh, PeerPath, RedisPeer, RelayService};
