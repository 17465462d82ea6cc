//! StorageCluster: what its pools have in common.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FieldError, PoolDefaults, ValidatedDefaults};
use crate::names::{ClusterName, name_rule};
use crate::schema::count;

/// Desired state of the cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "StorageCluster",
    plural = "storageclusters",
    shortname = "tc",
    category = "thermocline",
    namespaced,
    status = "StorageClusterStatus",
    derive = "PartialEq",
    doc = "A replicated, tiered key-value cluster. Its StoragePools, StorageTiers and MigrationPolicies reference it by name.",
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes"),
    printcolumn(name = "Version", type_ = "string", json_path = ".spec.version"),
    printcolumn(name = "Available", type_ = "string", json_path = ".status.conditions[?(@.type==\"Available\")].status"),
    printcolumn(name = "Degraded", type_ = "string", json_path = ".status.conditions[?(@.type==\"Degraded\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = name_rule(ClusterName::MAX),
    validation = Rule::new("!has(self.spec) || self.spec.deletionPolicy != 'Delete' || (has(self.spec.deletionConfirmation) && self.spec.deletionConfirmation == self.metadata.name)")
        .message("deletionPolicy Delete deletes all data with the cluster: deletionConfirmation must be the cluster's name")
)]
#[serde(rename_all = "camelCase")]
pub struct StorageClusterSpec {
    /// Thermocline version that the nodes run, such as `0.3.0`.
    #[schemars(regex(pattern = r"^[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}(-[0-9A-Za-z.-]{1,32})?$"))]
    pub version: String,
    /// Container image of the nodes. Defaults to the operator's node image for `version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Suspends reconciliation: no node is started, stopped or reconfigured. Running nodes keep serving.
    #[serde(default)]
    pub pause: bool,
    /// Default durability of writes. It has no effect in a cluster, which acknowledges every write only after a
    /// majority of the shard's voters have synced it to their Raft logs. Durability levels apply only to standalone
    /// nodes and the embedded engine.
    #[serde(default)]
    pub durability: Durability,
    /// Ports on which each node listens, on its own address. The ports must differ.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self.kv != self.admin && self.kv != self.http && self.admin != self.http && self.peer != self.kv && self.peer != self.admin && self.peer != self.http")
        .message("listeners must have different ports: kv, admin, http and peer"))]
    pub listeners: Listeners,
    /// Default settings for all pools of the cluster. A pool's own settings take precedence. A change causes a rolling
    /// restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defaults: Option<PoolDefaults>,
    /// Policy for the PVCs when the StorageCluster is deleted. `Retain` keeps them for a new cluster of the same name.
    /// `Delete` deletes them. A change takes effect once the operator has updated the owner references of the PVCs.
    /// Kubernetes only.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Name of this cluster, as confirmation of `deletionPolicy: Delete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub deletion_confirmation: Option<String>,
}

impl StorageCluster {
    /// Whether the volumes go with it: it says so, and confirms it by its name.
    #[must_use]
    pub fn takes_volumes_along(&self) -> bool {
        let StorageClusterSpec { deletion_policy, deletion_confirmation, .. } = &self.spec;
        *deletion_policy == DeletionPolicy::Delete
            && deletion_confirmation.is_some()
            && *deletion_confirmation == self.metadata.name
    }
}

/// What becomes of the volumes of a cluster that is deleted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// They stay, and a cluster of the same name takes them up again.
    #[default]
    Retain,
    /// They are deleted with it.
    Delete,
}

/// Default durability of writes. It has no effect in a replicated cluster, which syncs every write.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// A group fsync: it survives a loss of power.
    Sync,
    /// The write-ahead log in the page cache: it survives the end of the process, not a loss of power.
    #[default]
    Wal,
    /// Memory: written within 5 ms.
    Buffered,
}

/// The ports on which a node listens.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Listeners {
    /// Port of the gRPC service `thermocline.v1.Kv`, and of gRPC health checks and reflection.
    #[serde(default = "default_kv")]
    #[schemars(range(min = 1024, max = 65535))]
    pub kv: i32,
    /// Port of the gRPC service `thermocline.v1.Admin`.
    #[serde(default = "default_admin")]
    #[schemars(range(min = 1024, max = 65535))]
    pub admin: i32,
    /// Port of the HTTP endpoints `/metrics`, `/healthz` and `/readyz`.
    #[serde(default = "default_http")]
    #[schemars(range(min = 1024, max = 65535))]
    pub http: i32,
    /// Port of the gRPC replication traffic between nodes.
    #[serde(default = "default_peer")]
    #[schemars(range(min = 1024, max = 65535))]
    pub peer: i32,
}

const fn default_kv() -> i32 {
    7400
}

const fn default_admin() -> i32 {
    7401
}

const fn default_http() -> i32 {
    7402
}

const fn default_peer() -> i32 {
    7403
}

impl Default for Listeners {
    fn default() -> Self {
        Self { kv: default_kv(), admin: default_admin(), http: default_http(), peer: default_peer() }
    }
}

/// Most recently observed state of the cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StorageClusterStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Unique ID of the cluster, stored with its data. A later cluster of the same name has a different ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Node that bootstraps the cluster. Written once, before that node is told to bootstrap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun_on: Option<String>,
    /// Number of serving nodes out of all nodes, such as `3/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<String>,
    /// Client endpoints: the `address:port` of each node's key-value service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// Number of pools in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub pools: Option<i64>,
    /// Largest deviation of a node from its pool's mean, by bytes or by CPU time, in percent of that mean.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub imbalance_percent: Option<i64>,
    /// Number of shard moves in the last day that returned a replica to a node that it had left within that day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub moves_back: Option<i64>,
    /// Migrations that wait for approval. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposals: Option<WaitingProposals>,
    /// Conditions of the cluster: Ready, Available, Progressing, Degraded, Encrypted, Authenticated and RolesSeparated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Summary of the Migrations in phase Proposed.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitingProposals {
    /// Number of Migrations that wait for approval.
    #[schemars(schema_with = "count")]
    pub waiting: i64,
    /// Number of those with priority High or Critical.
    #[schemars(schema_with = "count")]
    pub urgent: i64,
    /// Action that starts the waiting Migrations.
    pub message: String,
}

/// A [`StorageClusterSpec`] that can be followed.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedCluster {
    /// The version that the nodes run.
    pub version: String,
    /// The image of the nodes, where it does not follow from the version.
    pub image: Option<String>,
    /// Whether nothing is to be changed.
    pub pause: bool,
    /// Default durability of writes. It has no effect in a replicated cluster, which syncs every write.
    pub durability: Durability,
    /// Port of the key-value service.
    pub kv_port: u16,
    /// Port of the admin service.
    pub admin_port: u16,
    /// Port of metrics and health.
    pub http_port: u16,
    /// Port of the replicas.
    pub peer_port: u16,
    /// What its pools have unless they say otherwise.
    pub defaults: ValidatedDefaults,
}

impl TryFrom<&StorageClusterSpec> for ValidatedCluster {
    type Error = FieldError;

    fn try_from(spec: &StorageClusterSpec) -> Result<Self, FieldError> {
        let port = |name: &str, port: i32| {
            u16::try_from(port).ok().filter(|port| *port >= 1024).ok_or_else(|| FieldError {
                field: format!("spec.listeners.{name}"),
                message: format!("{port} is not a port: it must be 1024 to 65535"),
            })
        };
        Ok(Self {
            version: spec.version.clone(),
            image: spec.image.clone(),
            pause: spec.pause,
            durability: spec.durability,
            kv_port: port("kv", spec.listeners.kv)?,
            admin_port: port("admin", spec.listeners.admin)?,
            http_port: port("http", spec.listeners.http)?,
            peer_port: port("peer", spec.listeners.peer)?,
            defaults: spec.defaults.as_ref().map(ValidatedDefaults::try_from).transpose()?.unwrap_or_default(),
        })
    }
}
