//! Names and labels of what belongs to a cluster.

use std::collections::BTreeMap;

/// Who owns the fields that the operator writes.
pub const MANAGER: &str = "thermocline";
/// The cluster that something belongs to. What has no such label is never read.
pub const CLUSTER_LABEL: &str = "thermocline.dev/cluster";
/// The StorageNode that a pod, a volume or a configuration is of.
pub const NODE_LABEL: &str = "thermocline.dev/node";
/// On pods, the StoragePool that they are of.
pub const POOL_LABEL: &str = "thermocline.dev/pool";
/// On volumes, the id of the cluster whose data is on them: it outlives the StorageCluster.
pub const CLUSTER_ID_LABEL: &str = "thermocline.dev/cluster-id";
/// On volumes, the tier that is on them.
pub const TIER_LABEL: &str = "thermocline.dev/tier";
/// On one volume of each node: the log and the database's own files are there.
pub const ROOT_LABEL: &str = "thermocline.dev/root";
/// On pods, [`thermocline_fleet::home::NodeRun::fingerprint`].
pub const FINGERPRINT: &str = "thermocline.dev/fingerprint";

/// The labels of what belongs to a cluster, and to a node of it.
pub fn labels(cluster: &str, node: Option<&str>) -> BTreeMap<String, String> {
    let common = [
        ("app.kubernetes.io/name", "thermocline"),
        ("app.kubernetes.io/instance", cluster),
        ("app.kubernetes.io/managed-by", "thermocline-operator"),
        (CLUSTER_LABEL, cluster),
    ];
    let node = node.map(|node| (NODE_LABEL, node));
    common.into_iter().chain(node).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The service that gives each node a name.
pub fn nodes_service(cluster: &str) -> String {
    format!("{cluster}-nodes")
}

/// The Service for clients outside Kubernetes.
pub fn external_service(cluster: &str) -> String {
    format!("{cluster}-external")
}

/// What the fleet remembers of a cluster.
pub fn memory(cluster: &str) -> String {
    format!("{cluster}-fleet")
}

/// The name of a new PVC. It has the form of a StatefulSet's, `CLAIM-SET-ORDINAL`: with `volumeBindingMode: Immediate`, CSI
/// provisioners choose the zone by the last two parts, so the volumes of one node end up in one zone.
pub fn claim(node: &str, tier: &str) -> String {
    format!("{tier}-{node}")
}

/// The name that earlier operators gave to a PVC. Such PVCs stay in use.
pub fn legacy_claim(node: &str, tier: &str) -> String {
    format!("{node}-{tier}")
}
