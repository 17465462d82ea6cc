//! StorageNode: one node with its folders or volumes, made for a pool rather than by a person.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FieldError, field};
use crate::names::{ClusterName, NodeName, PoolName, name_rule};
use crate::schema::{cluster_name, count, immutable, pool_name};

/// Desired state of the node.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "StorageNode",
    plural = "storagenodes",
    shortname = "tcn",
    category = "thermocline",
    namespaced,
    status = "StorageNodeStatus",
    derive = "PartialEq",
    selectable = ".spec.cluster",
    selectable = ".spec.pool",
    doc = "One node of a pool. The controller creates and deletes StorageNodes. Users can set spec.offline to drain and replace a node.",
    printcolumn(name = "Pool", type_ = "string", json_path = ".spec.pool"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Address", type_ = "string", json_path = ".status.kvAddress"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".status.replicas"),
    printcolumn(name = "Restarts", type_ = "integer", json_path = ".status.restarts"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Health", type_ = "integer", json_path = ".status.health.score"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.health.reason"),
    validation = name_rule(NodeName::MAX)
)]
#[serde(rename_all = "camelCase")]
pub struct StorageNodeSpec {
    /// Name of the StorageCluster that the node belongs to. Immutable.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Name of the StoragePool that the node belongs to. Immutable.
    #[schemars(schema_with = "pool_name")]
    #[x_kube(validation = immutable("pool"))]
    pub pool: String,
    /// Drains and removes the node. A node with a new name replaces it, unless the pool was scaled down. Setting the
    /// field back to false before the node is removed cancels the drain. A validator keeps its name instead: its volumes
    /// are deleted, and it rejoins its cell under a new key.
    #[serde(default)]
    pub offline: bool,
}

/// What a node is doing.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// Not started yet.
    #[default]
    Pending,
    /// Started, does not serve yet.
    Starting,
    /// Serves.
    Ready,
    /// Runs but refuses or does not answer.
    NotReady,
    /// Does not run.
    Stopped,
    /// Serves, and gives away what it holds: `offline` asks for it, or its pool has become smaller.
    Draining,
}

/// Health of the node, as it reports it and as the controller scores it.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeHealthStatus {
    /// One of Serving, ReadOnly, NotServing, Draining and Unreachable.
    pub state: String,
    /// From 0 to 100. A node under 50 gets leaderships and replicas only in an emergency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<i32>,
    /// The largest penalty of the score, or Healthy. With SlowDisk or Restarting, the node loses its leaderships.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A sentence for each penalty of the score.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// Why the node does not serve fully.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Causes for which the node gives leadership to healthier replicas, the worst first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfit: Vec<NodeUnfitness>,
}

/// A cause for which the node should not lead.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeUnfitness {
    /// One of disk_failed, disk_full, clock, damaged and tier_full.
    pub cause: String,
    /// The device, clock or replica, and what is wrong with it.
    pub message: String,
}

/// Usage of one tier on the node.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NodeTierStatus {
    /// Name of the StorageTier.
    pub name: String,
    /// Capacity of the tier on this node, in bytes.
    #[schemars(schema_with = "count")]
    pub capacity_bytes: i64,
    /// Space used by the tier on this node, in bytes.
    #[schemars(schema_with = "count")]
    pub used_bytes: i64,
    /// Estimated number of keys in the tier on this node.
    #[schemars(schema_with = "count")]
    pub keys: i64,
}

/// Most recently observed state of the node.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StorageNodeStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Lifecycle state of the node.
    #[serde(default)]
    pub state: NodeState,
    /// Health of the node. Absent while the node does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<NodeHealthStatus>,
    /// Endpoint (`address:port`) of the node's key-value service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kv_address: Option<String>,
    /// Endpoint (`address:port`) of the node's admin service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
    /// Endpoint (`address:port`) of the node's metrics and health checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_address: Option<String>,
    /// Number of restarts after the node's process exited unexpectedly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub restarts: Option<i64>,
    /// Number of shard replicas on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub replicas: Option<i64>,
    /// Thermocline version that the node runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Generation of the migration policy that the node reports as applied. It increases with each change to the policy
    /// that governs the node's pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub policy_generation: Option<i64>,
    /// Generation of the tier settings that the node reports as applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub tiers_generation: Option<i64>,
    /// Usage of the node's tiers, fastest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tiers: Vec<NodeTierStatus>,
    /// Conditions of the node: Ready, Progressing and Degraded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A [`StorageNodeSpec`] that can be followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedNode {
    /// The cluster it belongs to.
    pub cluster: ClusterName,
    /// The pool it belongs to.
    pub pool: PoolName,
    /// Whether it is to give away everything and go.
    pub offline: bool,
}

impl TryFrom<&StorageNodeSpec> for ValidatedNode {
    type Error = FieldError;

    fn try_from(spec: &StorageNodeSpec) -> Result<Self, FieldError> {
        Ok(Self {
            cluster: field("spec.cluster", &spec.cluster)?,
            pool: field("spec.pool", &spec.pool)?,
            offline: spec.offline,
        })
    }
}
