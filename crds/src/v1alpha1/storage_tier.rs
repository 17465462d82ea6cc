//! StorageTier: one kind of medium of a cluster, its place in the order, and how the engine uses it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::engine_profile::{EngineProfile, ValidatedProfile};
use super::{FieldError, TierForecast, ValidatedPoolTier, field, optional, sized};
use crate::names::{ClusterName, TierName, name_rule};
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size, cluster_name, count, immutable, less_than, positive_byte_size, time_span};
use crate::time_span::TimeSpan;

/// A smaller tier could not hold its write buffers and one compaction.
pub(super) const LEAST_SIZE: &str = "8Mi";

/// Desired state of the tier.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "StorageTier",
    plural = "storagetiers",
    shortname = "tct",
    category = "thermocline",
    namespaced,
    status = "StorageTierStatus",
    derive = "PartialEq",
    selectable = ".spec.cluster",
    doc = "A class of storage on the nodes of a cluster: its medium, rank, capacity per node and RocksDB settings.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Rank", type_ = "integer", json_path = ".spec.rank"),
    printcolumn(name = "Medium", type_ = "string", json_path = ".spec.medium"),
    printcolumn(name = "Size", type_ = "string", json_path = ".spec.size"),
    printcolumn(name = "Keys", type_ = "integer", json_path = ".status.pools[0].keys"),
    printcolumn(name = "Reads %", type_ = "number", json_path = ".status.pools[0].readSharePercent"),
    printcolumn(name = "Throttle", type_ = "string", json_path = ".spec.throttle", priority = "1"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "All reads %", type_ = "number", json_path = ".status.pools[0].clientReadSharePercent"),
    printcolumn(name = "From memory %", type_ = "number", json_path = ".status.pools[0].memoryReadSharePercent"),
    validation = name_rule(TierName::MAX)
)]
#[x_kube(validation = less_than("reserve", "size"))]
#[serde(rename_all = "camelCase")]
pub struct StorageTierSpec {
    /// Name of the StorageCluster that the tier belongs to. Immutable.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Position of the tier in the order of speed. The lowest rank is the fastest tier. Leave gaps (0, 10, 20) so that
    /// a tier can be inserted later. Immutable.
    #[schemars(range(min = 0, max = 1000))]
    #[x_kube(validation = immutable("rank"))]
    pub rank: i32,
    /// Storage medium of the tier. It determines the defaults of `profile` and `costPerGiBMonth`.
    pub medium: Medium,
    /// Capacity of the tier on each node, such as `1Gi`, and at least `8Mi`. It is a hard limit, further capped by the
    /// size of the file system. A pool can override it. Writes are throttled near the limit, and puts are rejected only
    /// when every tier is full.
    #[serde(deserialize_with = "crate::quantity::text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SIZE))]
    pub size: String,
    /// StorageClass of the tier's PVCs. Defaults to the Kubernetes cluster's default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Free space to keep on the tier's device. With less free space, the tier accepts no more data, and the fastest
    /// tier rejects writes. Defaults to 5 % of `size`, up to 1 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "positive_byte_size")]
    pub reserve: Option<String>,
    /// Fill levels that limit promotion and trigger eviction. `lowPercent` must be less than `highPercent`.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self.lowPercent < self.highPercent")
        .message("watermarks.lowPercent must be less than watermarks.highPercent"))]
    pub watermarks: Watermarks,
    /// I/O rate limit that emulates a slower medium, in bytes per second, such as `60Mi`, and at least `4Ki`. It
    /// applies to the tier's reads and writes.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least("4Ki"))]
    pub throttle: Option<String>,
    /// Performance objective of the tier. A missed objective is reported in the message of the Ready condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objective: Option<Objective>,
    /// Cost of one GiB per month, in any currency, for cost comparisons. Defaults to 0.30 for NVMe, 0.10 for SSD and
    /// 0.02 for HDD.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "costPerGiBMonth")]
    #[schemars(range(min = 0.0, max = 1_000_000.0))]
    pub cost_per_gib_month: Option<f64>,
    /// RocksDB settings that override the defaults of the medium.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<EngineProfile>,
}

/// What a tier is made of.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// Flash on PCIe.
    #[serde(rename = "NVMe")]
    Nvme,
    /// Flash on SATA, SAS or the network.
    #[serde(rename = "SSD")]
    Ssd,
    /// A rotating disk.
    #[serde(rename = "HDD")]
    Hdd,
}

impl Medium {
    /// As manifests and a node's configuration write it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Nvme => "NVMe",
            Self::Ssd => "SSD",
            Self::Hdd => "HDD",
        }
    }

    /// What a GiB costs a month where the tier does not say.
    #[must_use]
    pub const fn default_cost_per_gib_month(self) -> f64 {
        match self {
            Self::Nvme => 0.30,
            Self::Ssd => 0.10,
            Self::Hdd => 0.02,
        }
    }
}

/// Percentages of a tier's capacity between which data moves down.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Watermarks {
    /// High watermark, in percent of the tier's capacity. Above it, the coldest records are evicted to the next slower
    /// tier at once.
    #[serde(default = "default_high")]
    #[schemars(range(max = 99))]
    pub high_percent: i32,
    /// Low watermark, in percent of the tier's capacity. Eviction stops at this level. Each tier except the slowest
    /// holds the hottest data that fits under it.
    #[serde(default = "default_low")]
    #[schemars(range(min = 1))]
    pub low_percent: i32,
}

const fn default_high() -> i32 {
    85
}

const fn default_low() -> i32 {
    75
}

impl Default for Watermarks {
    fn default() -> Self {
        Self { high_percent: default_high(), low_percent: default_low() }
    }
}

/// What a tier is meant to reach.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Objective {
    /// Target p99 latency of the reads that the tier serves, such as `5ms`.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "readP99")]
    #[schemars(schema_with = "time_span")]
    pub read_p99: Option<String>,
}

/// Usage of the tier in one pool.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct TierInPool {
    /// Name of the StoragePool.
    pub pool: String,
    /// Capacity of the tier on all nodes of the pool, in bytes.
    #[schemars(schema_with = "count")]
    pub capacity_bytes: i64,
    /// Space used by the tier on all nodes of the pool, in bytes.
    #[schemars(schema_with = "count")]
    pub used_bytes: i64,
    /// Estimated number of keys in the tier on all nodes of the pool.
    #[schemars(schema_with = "count")]
    pub keys: i64,
    /// Percentage of the pool's tier reads that this tier served in the last minute with reads. Row cache hits are not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share_percent: Option<f64>,
    /// Percentage of the pool's client reads, including those from memory, that this tier served in the last minute with reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_read_share_percent: Option<f64>,
    /// Percentage of the pool's client reads that the row cache served in the last minute with reads. Equal in all tiers of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_read_share_percent: Option<f64>,
    /// Highest p99 read latency of the tier among the pool's nodes, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub read_p99_microseconds: Option<i64>,
    /// Monthly cost of the used space, at `costPerGiBMonth`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_per_month: Option<f64>,
}

/// Most recently observed state of the tier.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StorageTierStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Usage of the tier in each pool that references it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["pool".into()]))]
    pub pools: Vec<TierInPool>,
    /// Estimated read share and cost of the tier at other sizes, and the days until the slowest tier is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<TierForecast>,
    /// Conditions of the tier: Ready and MediaDegraded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A [`StorageTier`] that can be followed.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedTier {
    /// Its name.
    pub name: TierName,
    /// The cluster it belongs to.
    pub cluster: ClusterName,
    /// Its place in the order.
    pub rank: u32,
    /// What it is made of.
    pub medium: Medium,
    /// What it may hold on a node.
    pub size: ByteSize,
    /// The StorageClass of its volumes; none: the default one.
    pub storage_class: Option<String>,
    /// Kept free on the device.
    pub reserve: Option<ByteSize>,
    /// Over this percentage data moves down.
    pub high_percent: u32,
    /// Down to this percentage.
    pub low_percent: u32,
    /// Bytes a second it is held to.
    pub throttle: Option<ByteSize>,
    /// What 99 of a hundred reads are not to exceed.
    pub read_p99: Option<TimeSpan>,
    /// What a GiB costs a month, declared or by its medium.
    pub cost_per_gib_month: f64,
    /// What differs from the medium's engine profile.
    pub profile: ValidatedProfile,
}

impl ValidatedTier {
    /// The tier as it is in a pool.
    #[must_use]
    pub fn in_pool(&self, in_pool: &ValidatedPoolTier) -> Self {
        let ValidatedPoolTier { name: _, size, storage_class } = in_pool;
        let storage_class = storage_class.as_ref().or(self.storage_class.as_ref()).cloned();
        Self { size: size.unwrap_or(self.size), storage_class, ..self.clone() }
    }
}

impl StorageTierSpec {
    /// What a GiB costs a month, declared or by its medium.
    #[must_use]
    pub fn cost_per_gib_month(&self) -> f64 {
        self.cost_per_gib_month.unwrap_or_else(|| self.medium.default_cost_per_gib_month())
    }
}

impl TryFrom<&StorageTier> for ValidatedTier {
    type Error = FieldError;

    fn try_from(tier: &StorageTier) -> Result<Self, FieldError> {
        tier.snappy_levels()?;
        let spec = &tier.spec;
        let number = |path: &str, value: i32, most: u32| {
            u32::try_from(value).ok().filter(|value| *value <= most).ok_or_else(|| FieldError {
                field: path.to_owned(),
                message: format!("{value} is not allowed: it must be 0 to {most}"),
            })
        };
        let read_p99 = spec.objective.as_ref().and_then(|objective| objective.read_p99.as_ref());
        let (high, low) = (
            number("spec.watermarks.highPercent", spec.watermarks.high_percent, 99)?,
            number("spec.watermarks.lowPercent", spec.watermarks.low_percent, 98)?,
        );
        if low >= high {
            return Err(FieldError {
                field: "spec.watermarks".to_owned(),
                message: format!("lowPercent {low} must be less than highPercent {high}"),
            });
        }
        let size = sized("spec.size", &spec.size, LEAST_SIZE, None)?;
        let reserve: Option<ByteSize> = optional("spec.reserve", spec.reserve.as_ref())?;
        if reserve.is_some_and(|reserve| reserve >= size) {
            return Err(FieldError {
                field: "spec.reserve".to_owned(),
                message: format!("must be less than the tier's size, {size}"),
            });
        }
        Ok(Self {
            name: field("metadata.name", tier.metadata.name.as_deref().unwrap_or_default())?,
            cluster: field("spec.cluster", &spec.cluster)?,
            rank: number("spec.rank", spec.rank, 1000)?,
            medium: spec.medium,
            size,
            storage_class: spec.storage_class_name.clone(),
            reserve,
            high_percent: high,
            low_percent: low,
            throttle: spec.throttle.as_ref().map(|text| sized("spec.throttle", text, "4Ki", None)).transpose()?,
            read_p99: optional("spec.objective.readP99", read_p99)?,
            cost_per_gib_month: spec.cost_per_gib_month(),
            profile: spec.profile.as_ref().map(ValidatedProfile::try_from).transpose()?.unwrap_or_default(),
        })
    }
}
