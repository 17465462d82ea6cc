//! The fields of a StoragePool that the exhaustive [`StoragePoolSpec`](super::StoragePoolSpec) cannot gain: its layer, and the
//! settings of that layer.
//!
//! [`Extended`](crate::Extended) reads and writes them.

use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, JSONSchemaProps};
use kube::{KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Autoscaling, FieldError, StoragePool, field, sized};
use crate::extended;
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size, pool_name, time_span};
use crate::time_span::TimeSpan;

const LEAST_CACHE: &str = "1Mi";
/// The suffixes of the cluster's own Services, which that of an Edge pool must not replace.
const RESERVED_NAMES: [&str; 3] = ["nodes", "layers", "external"];
const LONGEST_SERVICE_NAME: usize = 63;

/// Further fields of a StoragePool's `spec`.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(has(self.layer) ? self.layer : 'Active') == (has(oldSelf.layer) ? oldSelf.layer : 'Active')")
    .message("layer cannot be changed: create a pool with another name"))]
#[x_kube(validation = Rule::new("has(self.tiers) == (self.layer != 'Edge')")
    .message("tiers is required in an Active or Authority pool, and not allowed in an Edge pool"))]
#[x_kube(validation = Rule::new("self.layer != 'Active' || self.replicas >= self.replication.data + (self.replication.data == 2 ? 1 : 0)")
    .message("too few nodes for the replication factor: replicas must be at least 3 for replication.data 2 (the default) or 3, at least 5 for data 5, and at least 1 for data 1, because each voter of a shard needs its own node"))]
#[x_kube(validation = Rule::new("self.layer != 'Authority' || self.replicas == 4")
    .message("replicas must be 4 in an Authority pool: three data validators and one witness"))]
#[x_kube(validation = Rule::new("self.layer != 'Edge' || (has(self.region) && self.replicas >= 1)")
    .message("an Edge pool needs a region and at least 1 replica"))]
#[x_kube(validation = Rule::new("self.layer == 'Edge' || !(has(self.region) || has(self.cacheSize))")
    .message("region and cacheSize apply only to an Edge pool"))]
#[x_kube(validation = Rule::new("self.layer == 'Active' || !(has(self.archive) || has(self.replication.shardSize) || self.replication.data != 2)")
    .message("archive and replication apply only to an Active pool"))]
#[non_exhaustive]
pub struct PoolExtensions {
    /// Layer of the pool. `Active` nodes host the Raft shards. `Edge` nodes cache hot keys in memory. An `Authority` pool is a
    /// Byzantine fault-tolerant cell that keeps every version of the archived records. Immutable.
    #[serde(default, skip_serializing_if = "Layer::is_active")]
    #[schemars(extend("default" = "Active"))]
    pub layer: Layer,
    /// Region whose clients an Edge pool serves, in the format of a label value. The edges of a region share their hot keys.
    /// Required in an Edge pool. It does not affect scheduling: use `podTemplate` for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9A-Za-z]([-_.0-9A-Za-z]{0,61}[0-9A-Za-z])?$"))]
    pub region: Option<String>,
    /// Cache capacity of each node of an Edge pool, at least `1Mi`. Defaults to a share of the memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_CACHE))]
    pub cache_size: Option<String>,
    /// How long an Authority pool keeps a version after it was overwritten or deleted, at least `1m`. Defaults to forever.
    /// Changing it restarts the validators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1m')").message("must be at least 1m"))]
    pub history_retention: Option<String>,
    /// Staleness bound of reads on the Redis port of an Edge pool, at least `100ms`. Default: `1s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('100ms')").message("must be at least 100ms"))]
    pub redis_max_staleness: Option<String>,
    /// Ships every committed change to an Authority pool. It applies to all Active pools of the cluster, because they share its
    /// shards. Adding it causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archive>,
    /// Lets an Active pool grow when its slowest tier is nearly full: first that tier, then the number of nodes. The spec does
    /// not change. The condition ScalingLimited gives the current size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<Autoscaling>,
    /// What a drain of a host does to its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_host_drain: Option<OnHostDrain>,
    /// Further fields of `spread`.
    #[serde(default, skip_serializing_if = "SpreadExtensions::is_empty")]
    pub spread: SpreadExtensions,
}

/// What a drain of a Kubernetes node does to a node whose volumes are bound to that host. With `Wait`, the default, the pod is
/// evicted and waits for the host. With `Evacuate`, the drain waits until the node's replicas have moved, unless the host has
/// the annotation `thermocline.dev/maintenance: reboot`. Kubernetes only.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnHostDrain {
    /// The pod is evicted, and waits for its host.
    Wait,
    /// The node is drained and replaced.
    Evacuate,
}

/// Further fields of a StoragePool's `spec.spread`.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SpreadExtensions {
    /// While fewer Kubernetes nodes than this are eligible, a pod stays Pending instead of sharing one, so that an autoscaler
    /// adds a host. It sets `minDomains`, and applies only with `machines: Required`. If it is set, restarted pods with network
    /// volumes wait for an even spread too. Otherwise they only prefer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub min_machines: Option<i32>,
}

impl SpreadExtensions {
    const fn is_empty(&self) -> bool {
        self.min_machines.is_none()
    }
}

/// The layer of a pool.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Layer {
    /// L2: Raft shards on tiered storage.
    #[default]
    Active,
    /// L1: a BFT cell.
    Authority,
    /// L3: in-memory caches.
    Edge,
}

impl Layer {
    /// Whether its nodes host shards.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        matches!(self, Self::Active)
    }
}

/// The link from the Active layer to an Authority pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Archive {
    /// Name of a StoragePool of the same cluster with `layer: Authority`.
    #[schemars(schema_with = "pool_name")]
    pub pool: String,
    /// Age at which a value without recent reads is dropped from the Active layer, at least `1s`. Nothing is dropped while the
    /// MigrationPolicy has `mode: Paused` or disables ColdDataArchive.
    #[serde(default = "default_cold_after")]
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s')").message("must be at least 1s"))]
    pub cold_after: String,
    /// Copies all archived values back to the Active layer, which must have room for them. Removing `archive` or changing its
    /// `pool` takes effect only after such a recall.
    #[serde(default)]
    pub recall: bool,
    /// Name of the current archive, if its cell is lost. `pool` then takes over without a recall. Restore the cell's backup into
    /// `pool` first: archived values that it lacks become unreadable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "pool_name")]
    pub replaces: Option<String>,
}

fn default_cold_after() -> String {
    "24h".to_owned()
}

impl Archive {
    /// The parsed `coldAfter`.
    pub fn cold_age(&self) -> Result<Duration, FieldError> {
        field("spec.archive.coldAfter", &self.cold_after).map(|span: TimeSpan| span.as_duration())
    }
}

impl PoolExtensions {
    /// The parsed `cacheSize`.
    pub fn cache_capacity(&self) -> Result<Option<ByteSize>, FieldError> {
        self.cache_size.as_ref().map(|text| sized("spec.cacheSize", text, LEAST_CACHE, None)).transpose()
    }

    /// The parsed `historyRetention`.
    pub fn history_age(&self) -> Result<Option<Duration>, FieldError> {
        let Some(text) = &self.history_retention else { return Ok(None) };
        field("spec.historyRetention", text).map(|span: TimeSpan| Some(span.as_duration()))
    }

    /// Checks the rules that the schema does not have.
    pub(super) fn validate(&self, pool: &StoragePool) -> Result<(), FieldError> {
        self.cache_capacity()?;
        if self.history_age()?.is_some() && self.layer != Layer::Authority {
            let message = "historyRetention applies only to an Authority pool".to_owned();
            return Err(FieldError { field: "spec.historyRetention".to_owned(), message });
        }
        self.autoscaling.as_ref().map(Autoscaling::tier_limit).transpose()?;
        if self.autoscaling.is_some() && !self.layer.is_active() {
            let message = "autoscaling applies only to an Active pool".to_owned();
            return Err(FieldError { field: "spec.autoscaling".to_owned(), message });
        }
        self.archive.as_ref().map(Archive::cold_age).transpose()?;
        if self.on_host_drain.is_some() && !self.layer.is_active() {
            let message = "onHostDrain applies only to an Active pool".to_owned();
            return Err(FieldError { field: "spec.onHostDrain".to_owned(), message });
        }
        if self.redis_max_staleness.is_some() && self.layer != Layer::Edge {
            let message = "redisMaxStaleness applies only to an Edge pool".to_owned();
            return Err(FieldError { field: "spec.redisMaxStaleness".to_owned(), message });
        }
        let name = pool.name_any();
        let service = format!("{}-{name}", pool.spec.cluster);
        if self.layer == Layer::Edge
            && (RESERVED_NAMES.contains(&name.as_str()) || service.len() > LONGEST_SERVICE_NAME)
        {
            let message = format!(
                "the pool's Service cannot be named {service}: that name is reserved or has more than {LONGEST_SERVICE_NAME} characters"
            );
            return Err(FieldError { field: "metadata.name".to_owned(), message });
        }
        Ok(())
    }
}

/// The CRD of StoragePool: with its further fields, and with the pod selector that a HorizontalPodAutoscaler needs.
pub(crate) fn pool_definition() -> CustomResourceDefinition {
    let mut definition = extended::definition::<StoragePool>();
    for version in &mut definition.spec.versions {
        if let Some(status) = extended::part(version, "status") {
            let selector = JSONSchemaProps {
                type_: Some("string".to_owned()),
                description: Some(
                    "Label selector of the pool's pods, for the scale subresource. Kubernetes only.".to_owned(),
                ),
                ..JSONSchemaProps::default()
            };
            status.properties.get_or_insert_default().insert("selector".to_owned(), selector);
        }
        if let Some(scale) = version.subresources.as_mut().and_then(|subresources| subresources.scale.as_mut()) {
            scale.label_selector_path = Some(".status.selector".to_owned());
        }
    }
    definition
}
