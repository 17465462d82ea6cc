//! Starts local clusters of the built programs for tests. Run `scripts/build` first.
//!
//! A [`Spec`] holds the manifests, and a [`Cluster`] runs them. An [`Edge`] is a single process whose upstream a test chooses.
//! Most calls block, so a test runs on a multi-threaded runtime and spawns its load.

mod bank;
mod cluster;
mod edge;
mod ready;
mod s3;
mod spec;
mod users;

pub use bank::{Bank, BankReport};
pub use cluster::Cluster;
pub use edge::Edge;
pub use s3::S3;
pub use spec::{CLUSTER, Spec};
pub use thermocline_upgrade::{NODES, Shard, until};
pub use users::{ADMIN, password};

/// As [`until`], for an asynchronous attempt.
pub async fn eventually<T>(goal: &str, mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    tokio::task::block_in_place(|| until(goal, || tokio::runtime::Handle::current().block_on(attempt())))
}
