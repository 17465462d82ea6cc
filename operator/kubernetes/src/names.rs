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
/// On Kubernetes nodes, an annotation: `reboot` says that the host returns from a drain with its disks.
pub const MAINTENANCE: &str = "thermocline.dev/maintenance";

/// The labels of what belongs to a cluster, and to a node of it.
pub fn labels(cluster: &str, node: Option<&str>) -> BTreeMap<String, String> {
    let common = [
        (NAME_LABEL, "thermocline"),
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

/// The label that tells the pods of Active nodes from those of edges and validators. The selectors of existing clusters have it,
/// so their Services and disruption budget leave the latter out.
pub const NAME_LABEL: &str = "app.kubernetes.io/name";

/// The labels of the pods of a cluster's edges and validators, or of those of one pool.
pub fn layer_labels(cluster: &str, pool: Option<&str>) -> BTreeMap<String, String> {
    let mut labels = labels(cluster, None);
    labels.insert(NAME_LABEL.to_owned(), "thermocline-layers".to_owned());
    labels.extend(pool.map(|pool| (POOL_LABEL.to_owned(), pool.to_owned())));
    labels
}

/// The headless Service that gives each edge and validator a DNS name.
pub fn layers_service(cluster: &str) -> String {
    format!("{cluster}-layers")
}

/// The Service of an Edge pool, and the PodDisruptionBudget of an Edge or Authority pool.
pub fn of_pool(cluster: &str, pool: &str) -> String {
    format!("{cluster}-{pool}")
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
