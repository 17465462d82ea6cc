//! Which volumes are bound to a host, and what a drain of that host means for their node.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::PartialObjectMetaExt;
use kube::{Api, ResourceExt};
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{OnHostDrain, PoolExtensions};
use thermocline_fleet::home::HostState;
use thermocline_fleet::roster::pool_of;

use super::{HomeError, KubernetesHome, observe};
use crate::affinity;
use crate::names::MAINTENANCE;

/// Autoscalers set these instead of a cordon.
const DRAIN_TAINTS: [&str; 2] = ["karpenter.sh/disrupted", "ToBeDeletedByClusterAutoscaler"];

/// By the uid of a bound PVC, the hosts that can mount its volume. `None` for a volume that follows its pod.
pub(super) type Affinities = BTreeMap<String, Option<NodeSelector>>;

impl KubernetesHome {
    /// Reads each new volume once. One that cannot be read is tried again in the next round.
    pub(crate) async fn read_volume_affinities(&self) {
        let claims = self.cache.claims.of(&self.key());
        let bound: BTreeMap<String, String> =
            claims.iter().filter_map(|claim| Some((claim.uid()?, claim.spec.as_ref()?.volume_name.clone()?))).collect();
        self.affinities.lock().retain(|uid, _| bound.contains_key(uid));
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        for (uid, name) in bound {
            if self.affinities.lock().contains_key(&uid) {
                continue;
            }
            match volumes.get_opt(&name).await {
                Ok(None) => {}
                Ok(Some(volume)) => {
                    let required = volume.spec.and_then(|spec| spec.node_affinity?.required);
                    self.affinities.lock().insert(uid, required.filter(affinity::names_machines));
                }
                Err(error) => {
                    tracing::warn!(volume = name, %error, "cannot read the PersistentVolume");
                }
            }
        }
    }

    /// The hosts that can mount a volume, if it is known to be host-bound.
    pub(super) fn host_affinity(&self, claim: &PersistentVolumeClaim) -> Option<NodeSelector> {
        self.affinities.lock().get(&claim.uid()?)?.clone()
    }

    /// Whether a node has a volume that is host-bound, or that has not been read yet.
    pub(super) fn may_be_host_bound(&self, node: &str) -> bool {
        self.claims_of(node)
            .iter()
            .filter(|claim| observe::is_bound(claim))
            .any(|claim| self.affinities.lock().get(&claim.uid().unwrap_or_default()).is_none_or(Option::is_some))
    }

    pub(super) fn pool_extensions_of(&self, node: &str) -> PoolExtensions {
        let pool = pool_of(node).and_then(|pool| self.cache.pools.get(&self.namespace, pool));
        pool.map(|pool| pool.extensions()).unwrap_or_default()
    }

    pub(super) fn host_state_of(&self, node: &str) -> HostState {
        let pod = self.cache.pods.get(&self.namespace, node);
        let scheduled = pod.and_then(|pod| self.cache.machines.outside(pod.spec.as_ref()?.node_name.as_ref()?));
        if self.pool_extensions_of(node).on_host_drain != Some(OnHostDrain::Evacuate) || !self.may_be_host_bound(node) {
            return scheduled.map_or(HostState::Evictable, |host| state_on(&host, false));
        }
        let Some(selector) = self.claims_of(node).iter().find_map(|claim| self.host_affinity(claim)) else {
            return HostState::Pinned;
        };
        if let Some(host) = scheduled {
            return state_on(&host, true);
        }
        let mut hosts = self.cache.machines.all();
        hosts.retain(|host| affinity::holds(&selector, &host.metadata));
        unscheduled_state(&hosts)
    }

    pub(super) async fn apply_budget(&self, budget: &PodDisruptionBudget) -> Result<(), HomeError> {
        // One without an owner would outlive the cluster.
        if self.object_id().is_none() {
            return Ok(());
        }
        self.may_make(budget).await?;
        let written = self.put(budget).await?;
        self.cache.budgets.catch_up(&written.metadata.into_response_partial()).await;
        Ok(())
    }
}

/// The state of a node whose pod is on `host`. It `evacuates` if its pool says so and its volumes are host-bound.
fn state_on(host: &Node, evacuates: bool) -> HostState {
    let reboots = host.annotations().get(MAINTENANCE).is_some_and(|kind| kind == "reboot");
    let is_cordoned = host.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    let mut taints = host.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    // An autoscaler deletes the host, whatever its annotation says.
    let is_doomed = taints.any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()));
    match (evacuates && (is_doomed || !reboots), is_cordoned || is_doomed) {
        (false, false) => HostState::Evictable,
        (false, true) => HostState::AwaitsEviction,
        (true, false) => HostState::Pinned,
        (true, true) => HostState::AwaitsEvacuation,
    }
}

/// The state of such a node without a scheduled pod, whose volumes only `hosts` can mount. Deleting the host cancels no evacuation.
fn unscheduled_state(hosts: &[Arc<Node>]) -> HostState {
    let mut states = hosts.iter().map(|host| state_on(host, true));
    states.find(|state| *state != HostState::AwaitsEvacuation).unwrap_or(HostState::Stranded)
}

#[cfg(test)]
mod tests {
    use thermocline_fleet::home::HostState::{AwaitsEvacuation, AwaitsEviction, Evictable, Pinned, Stranded};

    use super::*;

    #[test]
    fn a_drained_host_is_evacuated_unless_it_only_reboots() {
        let (cordon, taint) = ("unschedulable: true", "taints: [{key: karpenter.sh/disrupted, effect: NoSchedule}]");
        for (spec, maintenance, expected) in [
            ("", "other", [Evictable, Pinned, Pinned]),
            ("", "reboot", [Evictable; 3]),
            (cordon, "other", [AwaitsEviction, AwaitsEvacuation, Stranded]),
            (cordon, "reboot", [AwaitsEviction; 3]),
            (taint, "reboot", [AwaitsEviction, AwaitsEvacuation, Stranded]),
        ] {
            let text = format!("{{metadata: {{annotations: {{{MAINTENANCE}: {maintenance}}}}}, spec: {{{spec}}}}}");
            let host: Node = serde_yaml::from_str(&text).unwrap();
            let states = [state_on(&host, false), state_on(&host, true), unscheduled_state(&[Arc::new(host)])];
            assert_eq!(states, expected, "{text}");
        }
        assert_eq!(unscheduled_state(&[]), Stranded);
    }
}
