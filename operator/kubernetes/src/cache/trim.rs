//! What is left out of objects before they are kept: nobody here reads it, and it is most of their memory.

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::api::ObjectMeta;

/// Where `kubectl apply` keeps a copy of the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Who wrote which field, and what was applied.
pub(super) fn metadata(metadata: &mut ObjectMeta) {
    metadata.managed_fields = None;
    if let Some(annotations) = &mut metadata.annotations {
        annotations.remove(LAST_APPLIED);
    }
}

/// All of its spec but its machine and its claims: what it runs is known by its fingerprint.
pub(super) fn pod(pod: &mut Pod) {
    let PodSpec { node_name, mut volumes, .. } = pod.spec.take().unwrap_or_default();
    if let Some(volumes) = &mut volumes {
        volumes.retain(|volume| volume.persistent_volume_claim.is_some());
        // Each has room for every kind of volume that there is: kilobytes.
        volumes.shrink_to_fit();
    }
    pod.spec = Some(PodSpec { node_name, volumes, ..PodSpec::default() });
}
