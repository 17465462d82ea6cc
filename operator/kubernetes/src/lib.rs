//! The fleet's home on Kubernetes.
//!
//! What should be is decided in `thermocline-fleet`, by the same code that runs a fleet on one machine. Here is what Kubernetes adds:
//!
//! - [`Cache`]: the objects, as the API server last told them. Nothing is read from it again and again.
//! - [`KubernetesHome`]: one cluster's objects, pods and volumes, as the fleet needs them.
//! - `build`: from what a node is to run to the objects of Kubernetes. Pure.
//! - [`Election`]: of several operators one acts (`lease` decides, and is pure).
//! - [`keep_clusters`]: a fleet for each StorageCluster.
//! - [`define`]: the definitions of our kinds, never older ones than are there.

mod affinity;
#[cfg(test)]
mod argocd_test;
mod build;
mod cache;
mod clusters;
mod definitions;
mod election;
mod events;
mod home;
mod http;
mod lease;
mod metrics;
mod names;
mod retention;
mod rights;

pub use cache::{Cache, Scope};
pub use clusters::keep_clusters;
pub use definitions::{DefinitionError, check_definitions, define};
pub use election::{Election, ElectionError};
pub use events::Events;
pub use home::{HomeError, KubernetesHome, Settings};
pub use http::{listen_address, serve};
pub use metrics::{Metrics, counted};
pub use rights::rights;
