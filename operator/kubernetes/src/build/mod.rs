//! The objects of Kubernetes that a cluster's nodes are made of. Pure: the home applies what is built here.

mod configuration;
mod layers;
mod network;
mod place;
mod pod;
mod pruning;
mod quantity;
mod quota;
mod security;
mod services;
mod surroundings;
mod volumes;

pub use configuration::{configuration, memory, node_config};
pub use layers::{layer_budgets, layer_services};
pub use network::{external_service, network_policy};
pub use place::{dns_names, place, qualified};
pub use pod::{CONTAINER, NodePod, User, pod};
pub use pruning::missing_annotations;
pub use quota::QuotaExceeded;
pub use services::{budget, closed_budget, services, with_redis, with_traffic_distribution};
pub use surroundings::Surroundings;
pub(crate) use volumes::volume_of;
pub use volumes::{ClaimNames, Fate, claims, fate, shortfall};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::names::labels;

/// The cluster that something is built for.
#[derive(Debug, Clone)]
pub struct Owner {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub cluster: String,
    /// By which Kubernetes removes what was built once the cluster is gone.
    pub reference: Option<OwnerReference>,
}

impl Owner {
    pub fn metadata(&self, name: String, node: Option<&str>) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            labels: Some(labels(&self.cluster, node)),
            owner_references: self.reference.clone().map(|owner| vec![owner]),
            ..ObjectMeta::default()
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests;
