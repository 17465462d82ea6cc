//! Starts the built programs for tests and benchmarks. Run `scripts/build` first.
//!
//! A [`Spec`] holds the manifests, and a [`Cluster`] runs them. An [`Edge`] is a single process whose upstream a test chooses.
//! A [`Node`] or a [`NodeGroup`] runs without a supervisor.
//! Most calls block, so a test runs on a multi-threaded runtime and spawns its load.

mod bank;
mod cluster;
mod edge;
mod http;
mod node;
mod process;
mod programs;
mod ready;
mod s3;
mod settings;
mod site;
mod spec;
mod valkey;
mod wait;

pub use bank::{Bank, BankReport};
pub use cluster::{ADMIN, Cluster, Shard, password};
pub use edge::Edge;
pub use http::{http_get, metric, scrape};
pub use node::{CLUSTER_ID, ControlPlane, FIRST, META, Node, NodeDirectory, NodeGroup, free_address, requests};
pub use process::{Process, exports, stdout_of};
pub use programs::Programs;
pub use ready::{READY_FILE, Ready};
pub use s3::S3;
pub use settings::{seed, setting};
pub use site::Site;
pub use spec::{CLUSTER, NODES, Spec, manifest, secret};
pub use thermocline_faults::Signal;
pub use valkey::Valkey;
pub use wait::{Attempt, eventually, eventually_within, until};
