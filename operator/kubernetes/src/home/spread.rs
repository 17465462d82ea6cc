//! Nodes on one machine are lost together. The scheduler spreads pods when they come, and knows nothing of those that are to go.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{Evenly, LAYER_LABEL, StoragePool};
use thermocline_fleet::held_tiers;
use thermocline_fleet::home::HostState;
use thermocline_fleet::roster::pool_of;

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

    /// The declared minimum of machines for a node's pod. An evacuation raises it for a new node, so that the pool
    /// does not end up on fewer.
    pub(super) fn min_machines(&self, node: &str, is_settled: bool) -> Option<i32> {
        let mut pods = self.cache.pods.of(&self.key());
        pods.retain(|pod| pool_of(&pod.name_any()) == pool_of(node) && pod.metadata.deletion_timestamp.is_none());
        let evacuates = pods.iter().any(|pod| self.host_state_of(&pod.name_any()) == HostState::AwaitsEvacuation);
        let used: BTreeSet<&String> = pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref()).collect();
        let kept = i32::try_from(used.len()).ok().filter(|_| evacuates && !is_settled);
        self.pool_extensions_of(node).spread.min_machines.max(kept)
    }

    /// Two nodes that stay on one machine, although that is not to be. A Kubernetes of one machine is exempt.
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
        let wanted: usize = pools.iter().filter_map(|pool| usize::try_from(settled_size(pool)).ok()).sum();
        (pods.len() <= wanted && self.cache.machines.all().len() > 1).then(|| {
            format!("{one} and {other} are both on {machine} and would fail together: drain one of them once another Kubernetes node has volumes for it, or set spread.machines to Preferred")
        })
    }
}

/// The nodes that stay in a pool. It may have grown beyond its spec, and none is leaving while it is Ready.
fn settled_size(pool: &StoragePool) -> i64 {
    let ready = pool
        .status
        .as_ref()
        .filter(|status| status.conditions.iter().any(|one| one.type_ == "Ready" && one.status == "True"));
    ready.and_then(|status| status.replicas).unwrap_or_else(|| pool.spec.replicas.into())
}
