//! What is left out of objects before they are kept: nobody here reads it, and it is most of their memory.

use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use kube::ResourceExt;
use kube::api::ObjectMeta;

use crate::names::{CLUSTER_LABEL, MAINTENANCE};

/// Where `kubectl apply` keeps a copy of the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Begins the annotations that a kept pod has in the place of its volumes. No key of an API server's can: it has a blank.
const VOLUME: &str = "volume ";

/// Who wrote which field, what was applied, and the labels that are for other tools.
pub(super) fn metadata(metadata: &mut ObjectMeta) {
    metadata.managed_fields = None;
    if let Some(annotations) = &mut metadata.annotations {
        annotations.remove(LAST_APPLIED);
    }
    if let Some(labels) = metadata.labels.as_mut().filter(|labels| labels.contains_key(CLUSTER_LABEL)) {
        labels.retain(|name, _| !name.starts_with("app.kubernetes.io/"));
    }
}

/// All of its spec but its machine and [its claims](claimed): what it runs is known by its fingerprint.
pub(super) fn pod(pod: &mut Pod) {
    let PodSpec { node_name, volumes, .. } = pod.spec.take().unwrap_or_default();
    // Each has room for every kind of volume that there is: 3 KiB.
    for volume in volumes.into_iter().flatten() {
        if let Some(claim) = volume.persistent_volume_claim {
            pod.annotations_mut().insert(format!("{VOLUME}{}", volume.name), claim.claim_name);
        }
    }
    pod.spec = Some(PodSpec { node_name, ..PodSpec::default() });
}

/// Its status, and the annotations of others.
pub(super) fn machine(machine: &mut Node) {
    machine.status = None;
    machine.metadata.annotations = machine.annotations_mut().remove_entry(MAINTENANCE).map(|ours| [ours].into());
}

/// The volumes of a kept pod that are claims: the name of each, and that of its claim.
pub(crate) fn claimed(pod: &Pod) -> impl Iterator<Item = (&str, &str)> {
    pod.annotations().iter().filter_map(|(key, claim)| Some((key.strip_prefix(VOLUME)?, claim.as_str())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_is_kept_still_says_which_claims_it_has() {
        let volumes = "[{name: hot, persistentVolumeClaim: {claimName: main-0-hot}}, {name: scratch, emptyDir: {}}]";
        let mut kept: Pod = serde_yaml::from_str(&format!("{{spec: {{volumes: {volumes}}}}}")).unwrap();
        pod(&mut kept);
        assert_eq!(Vec::from_iter(claimed(&kept)), [("hot", "main-0-hot")]);
    }
}
