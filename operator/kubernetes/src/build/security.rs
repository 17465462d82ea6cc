//! Gives a node's pod the certificate of its role, and the access policy.

use k8s_openapi::api::core::v1::{EnvVar, PodSpec, SecretVolumeSource, Volume, VolumeMount};

pub(super) const DIRECTORY: &str = "/etc/thermocline-security";
/// Longer than the name of a tier can be.
const VOLUME: &str = "thermocline-security-bundle";

/// Mounts the bundle in the node's container, where `thermoctl` finds it too.
pub(super) fn mount_bundle(spec: &mut PodSpec, name: String) {
    let secret = Some(SecretVolumeSource { secret_name: Some(name), ..Default::default() });
    spec.volumes.get_or_insert_default().push(Volume { name: VOLUME.to_owned(), secret, ..Volume::default() });
    let Some(node) = spec.containers.first_mut() else { return };
    let mount = VolumeMount {
        name: VOLUME.to_owned(),
        mount_path: DIRECTORY.to_owned(),
        read_only: Some(true),
        ..Default::default()
    };
    node.volume_mounts.get_or_insert_default().push(mount);
    let name = "THERMOCLINE_SECURITY_DIR".to_owned();
    node.env.get_or_insert_default().push(EnvVar { name, value: Some(DIRECTORY.to_owned()), value_from: None });
}
