//! Black-box support for upgrade tests: local clusters of the released or the current programs, driven through `thermoctl`.
//!
//! [`Programs`] finds a build, [`Cluster`] runs it, [`data_set`] fills the tiers, [`Expected`] compares the records, [`Load`] keeps
//! clients busy, and [`fixture`] records and unpacks a state directory of the release.

mod cluster;
mod collections;
mod control;
pub mod data_set;
mod expected;
pub mod fixture;
mod load;
mod programs;
mod shards;
mod site;
mod wait;

pub use cluster::{Cluster, NODES};
pub use control::{Control, manifest, metric, scrape};
pub use expected::Expected;
pub use load::Load;
pub use programs::Programs;
pub use shards::Shard;
pub use site::Site;
pub use wait::until;
