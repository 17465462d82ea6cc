//! Finds pods whose volumes cannot be mounted, as on a host that came back with new disks. Only the kubelet's events show that.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::api::ListParams;
use thermocline_fleet::home::Hindrance;
use tokio::time::Instant;

use super::sightings::Condition;
use super::{HomeError, KubernetesHome, failed, observe};
use crate::affinity;

/// A host that boots has this long to mount its disks and start its drivers.
const LOST_AFTER: Duration = Duration::from_secs(180);
/// The API server has no cache for events.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// By the uid of a pod, when its events were read, and its [`failures`] then.
pub(super) type Checks = BTreeMap<String, (Instant, Vec<String>)>;

impl KubernetesHome {
    /// Why a scheduled pod cannot mount a volume. If that lasts and the volume is host-bound, its disk counts as lost.
    pub(super) async fn failed_mount(&self, pod: &Pod) -> Result<Option<Hindrance>, HomeError> {
        let messages = if may_await_volumes(pod) { self.mount_failures(pod).await? } else { Vec::new() };
        let of_host = messages.iter().find(|message| {
            self.claims_of(&pod.name_any()).iter().any(|claim| {
                let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
                volume.is_some_and(|name| message.contains(&format!("{name:?}"))) && self.is_local(claim)
            })
        });
        let machine_is_away = self.sightings.stranded_for(pod, of_host.is_some()) >= LOST_AFTER;
        let message = of_host.or_else(|| messages.first());
        Ok(message.map(|message| Hindrance { reason: format!("FailedMount: {message}"), machine_is_away }))
    }

    /// An affinity that several hosts meet, such as that of a rack, belongs to a network volume.
    fn is_local(&self, claim: &PersistentVolumeClaim) -> bool {
        let Some(selector) = self.host_affinity(claim) else { return false };
        self.cache.machines.all().iter().filter(|host| affinity::holds(&selector, &host.metadata)).count() <= 1
    }

    async fn mount_failures(&self, pod: &Pod) -> Result<Vec<String>, HomeError> {
        let (uid, name) = (pod.uid().unwrap_or_default(), pod.name_any());
        self.mounts.lock().retain(|_, (at, _)| at.elapsed() < CHECK_INTERVAL);
        let recent = self.mounts.lock().get(&uid).cloned();
        if let Some((_, messages)) = recent {
            return Ok(messages);
        }
        let of_pod = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
        let events = self.api::<Event>().list(&of_pod).await.map_err(failed("list the events of pod", &name))?;
        let messages = failures(&events.items);
        self.mounts.lock().insert(uid, (Instant::now(), messages.clone()));
        Ok(messages)
    }
}

/// The kubelet creates a pod's sandbox only after it has mounted every volume.
fn may_await_volumes(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let has_sandbox = conditions.any(|one| one.type_ == "PodReadyToStartContainers" && one.status == "True");
    let runs = observe::containers(pod).any(|one| one.state.as_ref().is_some_and(|state| state.running.is_some()));
    Condition::of(pod) == Condition::There && !has_sandbox && !runs && !observe::is_ready(pod)
}

/// The messages of the mounts that have failed since the kubelet last got past mounting.
fn failures(events: &[Event]) -> Vec<String> {
    let time = |event: &Event| event.last_timestamp.as_ref().map(|time| time.0);
    let later_steps = events
        .iter()
        .filter(|event| matches!(event.reason.as_deref(), Some("FailedCreatePodSandBox" | "Pulling" | "Pulled")));
    let mounted = later_steps.filter_map(time).max();
    let current = events.iter().filter(|event| event.reason.as_deref() == Some("FailedMount") && time(event) > mounted);
    current.filter_map(|event| event.message.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(reason: &str, second: u8) -> Event {
        let time = format!("2026-01-01T00:00:0{second}Z");
        let event = serde_json::json!({"metadata": {}, "involvedObject": {}, "reason": reason, "message": "no path", "lastTimestamp": time});
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn a_failed_mount_counts_until_the_kubelet_gets_further() {
        assert_eq!(failures(&[event("FailedMount", 1), event("Scheduled", 2)]), ["no path"]);
        assert_eq!(failures(&[event("Pulled", 1), event("FailedMount", 2)]), ["no path"]);
        assert!(failures(&[event("FailedMount", 1), event("Pulling", 2)]).is_empty());
    }

    #[test]
    fn a_pod_with_a_sandbox_has_its_volumes() {
        let awaits = ["False", "True"].map(|status| {
            let pod = serde_json::json!({"status": {"conditions": [{"type": "PodReadyToStartContainers", "status": status}]}});
            may_await_volumes(&serde_json::from_value(pod).unwrap())
        });
        assert_eq!(awaits, [true, false]);
    }
}
