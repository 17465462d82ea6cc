//! StoragePool: a group of like nodes of one cluster.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::storage_tier::LEAST_SIZE;
use super::{FieldError, field, pod_template, sized};
use crate::Extensible;
use crate::names::{ClusterName, PoolName, TierName, name_rule};
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size, cluster_name, count, immutable, tier_name};

/// The log of a smaller shard would weigh more than what it holds.
const LEAST_SHARD_SIZE: &str = "1Mi";

/// A node with less could not hold the write buffers and caches of its tiers.
const LEAST_MEMORY: &str = "64Mi";

/// Desired state of the pool.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "StoragePool",
    plural = "storagepools",
    shortname = "tcp",
    category = "thermocline",
    namespaced,
    status = "StoragePoolStatus",
    scale(spec_replicas_path = ".spec.replicas", status_replicas_path = ".status.replicas"),
    derive = "PartialEq",
    selectable = ".spec.cluster",
    doc = "A group of identically configured nodes of one cluster. All Active pools of a cluster share its shards. Deleting one drains its nodes into the others and removes them. The nodes of the last Active pool and of an Authority pool only stop, and their volumes are kept. The pool's label topology.kubernetes.io/zone sets the zone of its nodes, and the same label on a StorageNode overrides it.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = name_rule(PoolName::MAX)
)]
#[serde(rename_all = "camelCase")]
pub struct StoragePoolSpec {
    /// Name of the StorageCluster that the pool belongs to. Immutable.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Number of nodes in the pool. After a scale-up, the new nodes receive shard replicas. In a scale-down, the last
    /// nodes are drained before they are removed. An Authority pool has exactly 4.
    #[serde(default = "default_replicas")]
    #[schemars(range(max = 32))]
    pub replicas: i32,
    /// Replication settings of the shards, which can be changed in a running cluster. The highest replication factor of
    /// any pool applies to the whole cluster.
    #[serde(default)]
    pub replication: Replication,
    /// Tiers of each node, in any order: their ranks order them. Tiers can be added and removed. On Kubernetes,
    /// removing a tier replaces the nodes that hold records in it. A local cluster rejects the removal of such a tier.
    /// Required, except in an Edge pool, which has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 4))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tiers: Vec<PoolTier>,
    /// Compute resources of each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Topology spread of the pods. A pod always returns to the zone or host that its volumes are bound to. Kubernetes only.
    #[serde(default)]
    pub spread: Spread,
    /// PodTemplateSpec that is merged into the pods of the nodes, for labels, annotations, `nodeSelector`,
    /// `tolerations`, `affinity`, `priorityClassName` or sidecar containers. Lists are merged by name, and the node's
    /// container is named `node`. A change causes a rolling restart. Kubernetes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "pod_template::schema")]
    pub pod_template: Option<serde_json::Value>,
}

const fn default_replicas() -> i32 {
    3
}

/// How often the data of a pool's shards is kept, each copy on another node.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.data in [1, 2, 3, 5]")
    .message("data must be 1, 2, 3 or 5: 4 replicas tolerate no more failures than 3"))]
#[x_kube(validation = Rule::new("!has(self.witness) || self.witness == (self.data == 2)")
    .message("2 data replicas need a witness to tolerate a failure, and 1, 3 and 5 have none: omit witness"))]
pub struct Replication {
    /// Number of data replicas of each shard: 1, 2, 3 or 5.
    #[serde(default = "default_data")]
    pub data: i32,
    /// Whether each shard also has a witness, a voter that stores only the tail of the Raft log. The field can be
    /// omitted, because it must be true for `data: 2` and false otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<bool>,
    /// Target size of a shard, at least `1Mi`. Defaults to 1/512 of the largest node, but at most 1/16 of the smallest
    /// and at least `4Gi`. A shard over twice this size is split in every policy
    /// mode, because a split moves no data.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SHARD_SIZE))]
    pub shard_size: Option<String>,
}

const fn default_data() -> i32 {
    2
}

impl Default for Replication {
    fn default() -> Self {
        Self { data: default_data(), witness: Some(true), shard_size: None }
    }
}

/// Reference to a StorageTier, with overrides for this pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PoolTier {
    /// Name of a StorageTier of the same cluster.
    #[schemars(schema_with = "tier_name")]
    pub name: String,
    /// Capacity of the tier on each node of this pool, at least `8Mi`. Defaults to the StorageTier's `size`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SIZE))]
    pub size: Option<String>,
    /// StorageClass of the tier's PVCs in this pool. Defaults to the StorageTier's `storageClassName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

/// How evenly the pods of a cluster are spread.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Spread {
    /// Spread over zones, by the `topology.kubernetes.io/zone` label of the Kubernetes nodes. With `Required`, a pod
    /// waits for a zone that has no more of the cluster's pods than the others. With `Preferred`, it may be scheduled
    /// elsewhere.
    #[serde(default = "preferred")]
    pub zones: Evenly,
    /// Spread over Kubernetes nodes, because pods on the same Kubernetes node fail together. With `Required`, a pod
    /// waits for a Kubernetes node that has no more of the cluster's pods than the others. With `Preferred`, it may be
    /// scheduled elsewhere.
    #[serde(default = "required")]
    pub machines: Evenly,
}

const fn preferred() -> Evenly {
    Evenly::Preferred
}

const fn required() -> Evenly {
    Evenly::Required
}

impl Default for Spread {
    fn default() -> Self {
        Self { zones: preferred(), machines: required() }
    }
}

/// Whether a pod may go where there are more than elsewhere.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evenly {
    /// Where nothing better is free.
    Preferred,
    /// Never: it waits.
    Required,
}

/// What a node may use.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resource limits of each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<ResourceLimits>,
}

impl Resources {
    pub(super) fn memory_limit(&self) -> Result<Option<ByteSize>, FieldError> {
        let memory = self.limits.as_ref().and_then(|limits| limits.memory.as_ref());
        memory.map(|text| sized("spec.resources.limits.memory", text, LEAST_MEMORY, None)).transpose()
    }
}

/// Upper limits of a node.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ResourceLimits {
    /// Memory limit of each node. Under `256Mi` the pool is `Degraded`, and under `64Mi` it is refused. Caches and write
    /// buffers are scaled to fit it. Defaults to the node's cgroup limit, or to the host's memory.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_MEMORY))]
    pub memory: Option<String>,
}

/// Most recently observed state of the pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StoragePoolStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Number of existing nodes in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub replicas: Option<i64>,
    /// Number of serving nodes in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub ready_replicas: Option<i64>,
    /// Conditions of the pool: Ready, Available, Progressing, Degraded, FiltersFit and ScalingLimited.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A [`StoragePool`] that can be followed.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedPool {
    /// Its name.
    pub name: PoolName,
    /// The cluster it belongs to.
    pub cluster: ClusterName,
    /// How many nodes.
    pub replicas: usize,
    /// Its tiers as written.
    pub tiers: Vec<ValidatedPoolTier>,
    /// Memory of a node.
    pub memory_limit: Option<ByteSize>,
    /// How often data is kept.
    pub replication: ValidatedReplication,
    /// Where its pods may go.
    pub spread: Spread,
    /// What is laid over its pods.
    pub pod_template: Option<Box<PodTemplateSpec>>,
}

/// A tier of a pool, with what differs there from the tier's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedPoolTier {
    /// Its name.
    pub name: TierName,
    /// What it may hold on a node.
    pub size: Option<ByteSize>,
    /// The StorageClass of its volumes.
    pub storage_class: Option<String>,
}

/// How often data is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidatedReplication {
    /// Replicas with the data.
    pub data: usize,
    /// Whether there is a witness.
    pub witness: bool,
    /// What a shard should hold, where that is declared.
    pub shard_size: Option<ByteSize>,
}

impl ValidatedReplication {
    /// The nodes that a shard is on.
    #[must_use]
    pub fn voters(self) -> usize {
        self.data + usize::from(self.witness)
    }
}

impl TryFrom<(&Replication, usize)> for ValidatedReplication {
    type Error = FieldError;

    fn try_from((replication, nodes): (&Replication, usize)) -> Result<Self, FieldError> {
        let Replication { data, witness, ref shard_size } = *replication;
        let refuse = |message: String| FieldError { field: "spec.replication".to_owned(), message };
        let known = usize::try_from(data).ok().filter(|data| [1, 2, 3, 5].contains(data));
        let data = known.ok_or_else(|| refuse(format!("data is {data}: it must be 1, 2, 3 or 5")))?;
        if witness.is_some_and(|witness| witness != (data == 2)) {
            return Err(refuse("2 data replicas need a witness, and 1, 3 and 5 have none".to_owned()));
        }
        let size = |text: &String| sized("spec.replication.shardSize", text, LEAST_SHARD_SIZE, None);
        let valid = Self { data, witness: data == 2, shard_size: shard_size.as_ref().map(size).transpose()? };
        if nodes < valid.voters() {
            return Err(refuse(format!(
                "the replication factor needs {} nodes, but spec.replicas is {nodes}",
                valid.voters()
            )));
        }
        Ok(valid)
    }
}

impl TryFrom<&StoragePool> for ValidatedPool {
    type Error = FieldError;

    fn try_from(pool: &StoragePool) -> Result<Self, FieldError> {
        pool.background_jobs()?;
        let (spec, extensions) = (&pool.spec, pool.extensions());
        extensions.validate(pool)?;
        let replicas =
            usize::try_from(spec.replicas).ok().filter(|count| (1..=32).contains(count)).ok_or_else(|| FieldError {
                field: "spec.replicas".to_owned(),
                message: format!("{} is not a valid number of nodes: it must be 1 to 32", spec.replicas),
            })?;
        let mut tiers = Vec::new();
        for (index, tier) in spec.tiers.iter().enumerate() {
            let path = format!("spec.tiers[{index}]");
            let size = |text: &String| sized(&format!("{path}.size"), text, LEAST_SIZE, None);
            tiers.push(ValidatedPoolTier {
                name: field(&format!("{path}.name"), &tier.name)?,
                size: tier.size.as_ref().map(size).transpose()?,
                storage_class: tier.storage_class_name.clone(),
            });
        }
        Ok(Self {
            name: field("metadata.name", pool.metadata.name.as_deref().unwrap_or_default())?,
            cluster: field("spec.cluster", &spec.cluster)?,
            replicas,
            tiers,
            replication: match extensions.layer.is_active() {
                true => ValidatedReplication::try_from((&spec.replication, replicas))?,
                false => ValidatedReplication { data: 1, witness: false, shard_size: None },
            },
            memory_limit: spec.resources.as_ref().map_or(Ok(None), Resources::memory_limit)?,
            spread: spec.spread,
            pod_template: spec.pod_template.as_ref().map(pod_template::parse).transpose()?.map(Box::new),
        })
    }
}
