//! StoragePool: a group of like nodes of one cluster.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::storage_tier::LEAST_SIZE;
use super::{FieldError, field, pod_template, sized};
use crate::names::{ClusterName, PoolName, TierName, name_rule};
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size, cluster_name, count, immutable, tier_name};

/// The log of a smaller shard would weigh more than what it holds.
const LEAST_SHARD_SIZE: &str = "1Mi";

/// A node with less could not hold the write buffers and caches of its tiers.
const LEAST_MEMORY: &str = "64Mi";

/// What a person declares of a pool.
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
    doc = "A group of like nodes of one cluster. The nodes of all its pools hold the cluster's shards together, each shard on several of them. Those of a pool that is deleted give what they hold to the others, and go; those of the last pool stop, and their disks stay. Its label topology.kubernetes.io/zone says in which zone they are; a StorageNode may have its own.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = name_rule(PoolName::MAX)
)]
#[x_kube(validation = Rule::new("self.replicas >= self.replication.data + (self.replication.data == 2 ? 1 : 0)")
    .message("there are too few nodes for the replication: no two replicas of a shard are on one node. With data 2 (the default) or 3 there must be 3 replicas or more, with data 5 at least 5, with data 1 one is enough"))]
#[serde(rename_all = "camelCase")]
pub struct StoragePoolSpec {
    /// The cluster it belongs to. Cannot be changed.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Nodes of the pool. It can be changed: new nodes are given replicas, and the last ones are emptied before they go.
    #[serde(default = "default_replicas")]
    #[schemars(range(max = 32))]
    pub replicas: i32,
    /// How often data is kept; by default twice, with a witness. It can be changed. Of several pools the one that asks for the
    /// most copies decides.
    #[serde(default)]
    pub replication: Replication,
    /// The tiers of every node, 1 to 4, by name; their ranks give the order. A tier can be added or taken away; on
    /// Kubernetes nodes that hold records in it are replaced for that, and the local fleet refuses it.
    #[schemars(length(min = 1, max = 4))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tiers: Vec<PoolTier>,
    /// What every node may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// On Kubernetes: where new pods may go. One that has volumes goes where they are.
    #[serde(default)]
    pub spread: Spread,
    /// On Kubernetes: what the pods have beside what their nodes need, as a PodTemplateSpec: labels, annotations, `nodeSelector`, `tolerations`,
    /// `affinity`, `priorityClassName`, containers beside the node's. Lists are merged by name; the node's container is `node`. A change
    /// restarts one node after the other.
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
    .message("data must be 1, 2, 3 or 5: with 4 no more failures are survived than with 3"))]
#[x_kube(validation = Rule::new("!has(self.witness) || self.witness == (self.data == 2)")
    .message("2 data replicas have a witness, so that one of them can be lost, and 1, 3 and 5 have none; leave witness out"))]
pub struct Replication {
    /// Replicas that hold the data: 1, 2, 3 or 5.
    #[serde(default = "default_data")]
    pub data: i32,
    /// Whether one more votes and holds the end of the log alone. It follows from `data` and can be left out: 2 have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<bool>,
    /// What a shard should hold, at least `1Mi`; by default 4Gi. One over twice of it is split, whatever a policy's mode:
    /// nothing leaves its node by that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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

/// A tier of every node of the pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PoolTier {
    /// The name of a StorageTier of the same cluster.
    #[schemars(schema_with = "tier_name")]
    pub name: String,
    /// What the tier may hold on a node of this pool; by default the tier's own size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SIZE))]
    pub size: Option<String>,
    /// The StorageClass of its volumes in this pool; by default the tier's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

/// How evenly the pods of a cluster are spread.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Spread {
    /// Over zones, by the label `topology.kubernetes.io/zone` of the machines.
    #[serde(default = "preferred")]
    pub zones: Evenly,
    /// Over machines. Two nodes on one are lost together.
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
    /// Upper limits.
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
    /// Memory, at least `64Mi`; caches and write buffers are scaled to it. By default the limit of its control group, or the machine's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_MEMORY))]
    pub memory: Option<String>,
}

/// What is so of a pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StoragePoolStatus {
    /// The generation of the spec that this status was judged at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Nodes that exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub replicas: Option<i64>,
    /// Nodes that serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub ready_replicas: Option<i64>,
    /// Ready, Available, Progressing and Degraded.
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
            return Err(refuse("2 data replicas have a witness; 1, 3 and 5 have none".to_owned()));
        }
        let size = |text: &String| sized("spec.replication.shardSize", text, LEAST_SHARD_SIZE, None);
        let valid = Self { data, witness: data == 2, shard_size: shard_size.as_ref().map(size).transpose()? };
        if nodes < valid.voters() {
            return Err(refuse(format!("it needs {} nodes, and spec.replicas is {nodes}", valid.voters())));
        }
        Ok(valid)
    }
}

impl TryFrom<&StoragePool> for ValidatedPool {
    type Error = FieldError;

    fn try_from(pool: &StoragePool) -> Result<Self, FieldError> {
        let spec = &pool.spec;
        let replicas =
            usize::try_from(spec.replicas).ok().filter(|count| (1..=32).contains(count)).ok_or_else(|| FieldError {
                field: "spec.replicas".to_owned(),
                message: format!("{} is not a number of nodes: it must be 1 to 32", spec.replicas),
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
            replication: ValidatedReplication::try_from((&spec.replication, replicas))?,
            memory_limit: spec.resources.as_ref().map_or(Ok(None), Resources::memory_limit)?,
            spread: spec.spread,
            pod_template: spec.pod_template.as_ref().map(pod_template::parse).transpose()?.map(Box::new),
        })
    }
}
