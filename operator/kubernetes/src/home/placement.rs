//! The addresses of a cluster's nodes on Kubernetes.

use thermocline_crds::v1alpha1::{ValidatedPool, ValidatedTier};
use thermocline_fleet::home::{HostState, Place, Placement, Volume};

use super::KubernetesHome;
use crate::build::{self, Surroundings};
use crate::names::layers_service;

impl Placement for KubernetesHome {
    fn place(&self, node: &str, _: u32, pool: &ValidatedPool) -> Place {
        let surroundings = Surroundings { image: self.image(), template: pool.pod_template.as_deref().cloned() };
        build::place(&self.namespace, &self.cluster, node, surroundings)
    }

    fn misfit(&self, node: &str, tiers: &[ValidatedTier]) -> Option<String> {
        self.misfit_of(node, tiers)
    }

    fn volume(&self, node: &str, tier: &str) -> Option<Volume> {
        self.tier_volume(node, tier)
    }

    fn host_state(&self, node: &str) -> HostState {
        self.host_state_of(node)
    }

    fn layer_host(&self, node: &str) -> Option<String> {
        Some(format!("{node}.{}.{}.svc", layers_service(&self.cluster), self.namespace))
    }

    fn load_balancer(&self) -> Option<String> {
        Some(format!("{}.{}.svc", self.cluster, self.namespace))
    }
}
