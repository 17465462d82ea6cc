//! Compares the versions that nodes report with `spec.version`.
//!
//! A later version keeps every contract of an earlier one, so it satisfies the spec. A local cluster runs the installed
//! binary and `spec.image` overrides the tag, so an unchanged manifest can meet newer nodes.

use semver::Version;
use thermocline_proto::v1::NodeStatus;

/// Names a node that does not satisfy the declared version, and the remedy.
pub(super) fn shortfall(declared: &str, nodes: &[&NodeStatus]) -> Option<String> {
    let status = nodes.iter().find(|status| status.version != declared && !is_newer(&status.version, declared))?;
    let (node, version) = (&status.node, &status.version);
    Some(format!(
        "spec.version is {declared}, but {node} runs {version}: use an image that has the declared version (for a local cluster, install it and restart the cluster), or set spec.version to {version}"
    ))
}

/// Names a node that runs a later version than the declared one.
pub(super) fn newer(declared: &str, nodes: &[&NodeStatus]) -> Option<String> {
    let status = nodes.iter().find(|status| is_newer(&status.version, declared))?;
    Some(format!("{} runs {}, which is newer than spec.version {declared}", status.node, status.version))
}

fn is_newer(reported: &str, declared: &str) -> bool {
    matches!((Version::parse(reported), Version::parse(declared)), (Ok(reported), Ok(declared)) if reported > declared)
}
