//! What Kubernetes knows of the nodes: their pods.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ContainerStatus, Node, PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt};
use thermocline_fleet::chain;
use thermocline_fleet::home::{Ended, Hindrance, Observed, Presence};

use super::sightings::Condition;
use super::{HomeError, KubernetesHome, failed};
use crate::affinity;
use crate::build::CONTAINER;
use crate::names::{FINGERPRINT, NODE_LABEL};

/// What keeps a pod from running is told after so long: much passes by itself.
const TOLD_AFTER: Duration = Duration::from_secs(10);
/// A pod that has not ended so long after it had to is on a machine that does not answer.
const OVERDUE: Duration = Duration::from_secs(30);
/// Where no machine that can have a pod's volumes has answered for so long, none comes back by itself.
const STRANDED_AFTER: Duration = Duration::from_secs(60);
/// Reasons for which a container waits during a normal start.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

impl KubernetesHome {
    pub(super) async fn observed(&self) -> BTreeMap<String, Observed> {
        let pods = self.cache.pods.of(&self.key());
        self.sightings.retain(&pods);
        let mut all = BTreeMap::new();
        for pod in pods.iter().filter(|pod| pod.labels().contains_key(NODE_LABEL)) {
            let since = self.sightings.since(pod);
            let mut seen = observed(pod, since, self.sightings.ended_in_a_row(pod));
            if since >= TOLD_AFTER {
                seen.hindrance = match self.away(pod, since).await {
                    Ok(away) => away.or(seen.hindrance),
                    // Nothing is given up for what is not known, and the other nodes are looked after all the same.
                    Err(error) => {
                        tracing::warn!(pod = pod.name_any(), error = %chain(&error), "cannot check whether the pod's Kubernetes node is available");
                        seen.hindrance
                    }
                };
            }
            all.insert(pod.name_any(), seen);
        }
        all
    }

    /// Whether the machine of a pod, or every one that could have its volumes, does not answer or cannot mount them.
    async fn away(&self, pod: &Pod, since: Duration) -> Result<Option<Hindrance>, HomeError> {
        let machine = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let reason = match machine {
            // A driver that is slow to let go of volumes holds pods up too.
            Some(machine) if is_overdue(pod, since) && !self.answers(&machine).await? => {
                format!("Kubernetes node {machine} is unavailable")
            }
            Some(_) => return self.failed_mount(pod).await,
            None => {
                let stranded = self.stranded(pod).await?;
                if self.sightings.stranded_for(pod, stranded.is_some()) < STRANDED_AFTER {
                    return Ok(None);
                }
                format!("no Kubernetes node that can mount volume {} is available", stranded.unwrap_or_default())
            }
        };
        Ok(Some(Hindrance { reason, machine_is_away: true }))
    }

    /// A volume of a pod that waits for a machine, where no machine is there that can have it.
    async fn stranded(&self, pod: &Pod) -> Result<Option<String>, HomeError> {
        for claim in self.claims_of(&pod.name_any()) {
            // One of a whole zone follows its pod to the next machine there.
            let Some(affinity) = self.host_affinity(&claim) else { continue };
            let machines = self.cache.machines.all();
            let near = machines.iter().filter(|machine| affinity::holds(&affinity, &machine.metadata));
            let mut one_answers = false;
            for machine in near {
                one_answers = one_answers || self.answers(&machine.name_any()).await?;
            }
            if !one_answers {
                return Ok(Some(claim.name_any()));
            }
        }
        Ok(None)
    }

    /// Whether a machine is there and [is waited for](is_waited_for).
    async fn answers(&self, machine: &str) -> Result<bool, HomeError> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        Ok(nodes.get_opt(machine).await.map_err(failed("read Kubernetes node", machine))?.is_some_and(is_waited_for))
    }
}

/// A machine that is ready is, and one that a person has cordoned: it is being looked after. Not one that is declared out of service.
fn is_waited_for(machine: Node) -> bool {
    let (spec, status) = (machine.spec.unwrap_or_default(), machine.status.unwrap_or_default());
    let is_ready = status.conditions.iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True");
    let is_given_up = spec.taints.iter().flatten().any(|taint| taint.key == "node.kubernetes.io/out-of-service");
    !is_given_up && (is_ready || spec.unschedulable == Some(true))
}

/// A pod that has been in its condition for so long, and of whose name so many have ended in a row.
fn observed(pod: &Pod, since: Duration, in_a_row: u32) -> Observed {
    let presence = match Condition::of(pod) {
        Condition::Stopping => Presence::Stopping,
        Condition::Ended => {
            let status = pod.status.as_ref();
            let said = status.and_then(|status| status.message.clone().or_else(|| status.reason.clone()));
            let reason = said.unwrap_or_else(|| "the node's pod has terminated".to_owned());
            Presence::Absent { ended: Some(Ended { in_a_row, ago: since, asked: false, refused: false, reason }) }
        }
        Condition::There => {
            Presence::Running { fingerprint: pod.annotations().get(FINGERPRINT).cloned().unwrap_or_default(), since }
        }
    };
    // The restarts of a sidecar are no failures of the node.
    let node = containers(pod).find(|container| container.name == CONTAINER);
    let restarts = node.and_then(|node| u32::try_from(node.restart_count).ok()).unwrap_or_default();
    let hindrance = hindered(pod).filter(|_| since >= TOLD_AFTER);
    Observed { presence, restarts, listen: None, hindrance }
}

/// The exit status of the node's container, until the kubelet has started it again.
pub(super) fn exit_status(pod: &Pod) -> Option<i32> {
    let node = containers(pod).find(|container| container.name == CONTAINER)?;
    let state = node.state.as_ref().filter(|state| state.running.is_none())?;
    let terminated = state.terminated.as_ref().or_else(|| node.last_state.as_ref()?.terminated.as_ref())?;
    Some(terminated.exit_code)
}

/// Whether a pod was to have ended by now.
fn is_overdue(pod: &Pod, since: Duration) -> bool {
    let grace = pod.metadata.deletion_grace_period_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let is_stopping = pod.metadata.deletion_timestamp.is_some();
    is_stopping && since >= Duration::from_secs(grace.unwrap_or_default()) + OVERDUE
}

/// Why a pod is on no machine, or its container does not run.
fn hindered(pod: &Pod) -> Option<Hindrance> {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut unscheduled = conditions.filter(|one| one.type_ == "PodScheduled" && one.status == "False");
    let unscheduled = unscheduled.find_map(|one| one.message.clone());
    let waiting = || {
        containers(pod).find_map(|container| {
            let waiting = container.state.as_ref()?.waiting.as_ref()?;
            let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
            let whose =
                if container.name == CONTAINER { String::new() } else { format!("container {}: ", container.name) };
            let last = container.last_state.as_ref().and_then(|last| last.terminated.as_ref());
            let last = last.map(|last| format!("; the container exited with status {}, see its log", last.exit_code));
            Some(format!(
                "{whose}{reason}: {}{}",
                waiting.message.as_deref().unwrap_or_default(),
                last.unwrap_or_default()
            ))
        })
    };
    let reason = unscheduled.or_else(waiting)?;
    Some(Hindrance { reason, machine_is_away: false })
}

/// Init containers first: they block the others.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses).flatten())
}

/// Whether a pod is there that runs nothing any more, and never will.
pub(super) fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Whether a pod answers that it is ready.
pub(super) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Whether a claim has its volume.
pub(super) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some())
}

/// Whether a claim's volume is gone, or is going.
pub(super) fn is_lost(claim: &PersistentVolumeClaim) -> bool {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    phase == Some("Lost") || claim.metadata.deletion_timestamp.is_some()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn pod(text: &str) -> Pod {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn a_cordoned_machine_is_waited_for_until_it_is_declared_out_of_service() {
        let machines = [
            "{status: {conditions: [{type: Ready, status: 'True'}]}}",
            "{status: {conditions: [{type: Ready, status: Unknown}]}}",
            "{spec: {unschedulable: true}}",
            "{spec: {unschedulable: true, taints: [{key: node.kubernetes.io/out-of-service, effect: NoExecute}]}}",
        ];
        assert_eq!(machines.map(|text| is_waited_for(serde_yaml::from_str(text).unwrap())), [true, false, true, false]);
    }

    #[test]
    fn a_pod_is_overdue_once_its_grace_period_is_long_over() {
        let stopping = pod("{metadata: {deletionTimestamp: 2026-01-01T00:00:00Z, deletionGracePeriodSeconds: 45}}");
        let seconds = Duration::from_secs;
        assert_eq!([74, 75].map(|since| is_overdue(&stopping, seconds(since))), [false, true]);
        assert!(!is_overdue(&pod("{metadata: {}}"), seconds(999)), "nobody asked it to end");
    }

    #[test]
    fn an_injected_container_is_named_when_it_fails_and_its_restarts_are_not_the_nodes() {
        let pod = pod("{status: {
            initContainerStatuses: [{name: istio-init, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff, message: 40s}}}],
            containerStatuses: [{name: istio-proxy, restartCount: 2, state: {waiting: {reason: PodInitializing}}},
                                {name: node, restartCount: 1, state: {waiting: {reason: PodInitializing}}}]}}");
        let seen = observed(&pod, TOLD_AFTER, 0);
        assert_eq!(seen.hindrance.unwrap().reason, "container istio-init: CrashLoopBackOff: 40s");
        assert_eq!(seen.restarts, 1);
    }

    #[test]
    fn the_exit_status_is_that_of_the_nodes_container_while_it_does_not_run() {
        let of = |name: &str, state: &str| {
            let last = "{terminated: {exitCode: 4}}";
            exit_status(&pod(&format!(
                "{{status: {{containerStatuses: [{{name: {name}, state: {state}, lastState: {last}}}]}}}}"
            )))
        };
        assert_eq!(of("node", "{terminated: {exitCode: 5}}"), Some(5));
        assert_eq!(of("node", "{waiting: {reason: CrashLoopBackOff}}"), Some(4));
        assert_eq!(of("node", "{running: {}}"), None);
        assert_eq!(of("istio-proxy", "{terminated: {exitCode: 5}}"), None);
    }

    #[test]
    fn an_image_that_is_not_there_is_told_once_it_is_no_matter_of_seconds() {
        let pod = pod("{status: {containerStatuses: [
               {name: node, image: x, imageID: '', ready: false, restartCount: 0,
                state: {waiting: {reason: ImagePullBackOff, message: not found}}}]}}");
        assert_eq!(observed(&pod, Duration::from_secs(9), 0).hindrance, None);
        let told = observed(&pod, Duration::from_secs(10), 0).hindrance.unwrap();
        assert_eq!((told.reason.as_str(), told.machine_is_away), ("ImagePullBackOff: not found", false));
    }
}
