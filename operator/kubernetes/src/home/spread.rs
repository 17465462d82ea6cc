//! Nodes on one machine are lost together. The scheduler spreads pods when they come, and knows nothing of those that are to go.

use std::collections::BTreeMap;

use kube::ResourceExt;
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{Evenly, LAYER_LABEL};
use thermocline_fleet::held_tiers;

use super::KubernetesHome;

impl KubernetesHome {
    /// The node that is to be replaced next: by a person's wish, or for its volumes.
    pub(super) fn leaving(&self) -> Option<String> {
        let mut nodes = self.cache.nodes.of(&self.key());
        nodes.retain(|node| !node.labels().contains_key(LAYER_LABEL));
        let misfits = nodes.iter().filter_map(|node| {
            let name = node.name_any();
            // One that was let go keeps its object and its volumes until its pod has ended.
            self.cache.pods.get(&self.namespace, &name).filter(|pod| pod.metadata.deletion_timestamp.is_none())?;
            let tiers = self.tiers_of(&name);
            self.pool_of(&name).filter(|pool| pool.tiers.len() == tiers.len())?;
            held_tiers::undeclared(node, &tiers).or_else(|| self.misfit_of(&name, &tiers)).map(|_| name)
        });
        let offline = nodes.iter().find(|node| node.spec.offline).map(|node| node.name_any());
        offline
            .or_else(|| misfits.min_by_key(|name| thermocline_fleet::roster::place_of(name).map(|(_, number)| number)))
    }

    /// Two nodes that stay on one machine, although that is not to be and there are machines enough.
    pub(super) fn shared_machine(&self) -> Option<String> {
        let mut pods = self.cache.pods.of(&self.key());
        pods.retain(|pod| !pod.labels().contains_key(LAYER_LABEL));
        let mut taken = BTreeMap::new();
        let (machine, one, other) = pods.iter().find_map(|pod| {
            let machine = pod.spec.as_ref()?.node_name.as_ref()?;
            Some((machine, taken.insert(machine, pod.name_any())?, pod.name_any()))
        })?;
        self.pool_of(&one).filter(|pool| pool.spread.machines == Evenly::Required)?;
        let mut pools = self.cache.pools.of(&self.key());
        pools.retain(|pool| pool.extensions().layer.is_active());
        let wanted: usize = pools.iter().filter_map(|pool| usize::try_from(pool.spec.replicas).ok()).sum();
        (pods.len() <= wanted.min(self.cache.machines.all().len())).then(|| {
            format!("{one} and {other} are both on {machine} and would fail together: drain one of them once another Kubernetes node has volumes for it")
        })
    }
}
