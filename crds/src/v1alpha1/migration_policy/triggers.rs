//! When something moves between nodes, and for which reasons nothing does.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::schema::time_span;
use crate::time_span::{PATTERN, TimeSpan};
use crate::v1alpha1::{FieldError, field};

/// Migration reason that a policy can disable.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Processors or devices of a node are busy: others lead its shards, or have them.
    NodeOverload,
    /// A tier of a node is full: shards go where there is room.
    DiskFull,
    /// A shard has many hot keys: it gets replicas that only read. Those that there are stay.
    HotDataReplication,
    /// Cold keys fill a tier and find no room in slower ones of their node: they go to a node that has it.
    ColdDataArchive,
    /// Most clients of a shard are far from its leader: it is led from near them.
    NetworkOptimization,
    /// Nodes differ too much, a shard has more replicas than its pool declares, or neighbours are so small and idle that they
    /// become one.
    Rebalance,
}

/// When something moves between nodes.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct Triggers {
    /// Reasons for which the planner starts no migrations: NodeOverload, DiskFull, HotDataReplication, ColdDataArchive,
    /// NetworkOptimization or Rebalance. Repairs of lost replicas, drains and splits cannot be disabled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "reasons")]
    pub disabled: Vec<Trigger>,
    /// DiskFull threshold: the usage of a tier on a node, in percent of its capacity. No move may take its target over
    /// this threshold.
    #[schemars(range(min = 1, max = 100))]
    pub disk_usage_percent: i32,
    /// NodeOverload threshold: the CPU utilization of a node, in percent. No move may take its target over this
    /// threshold.
    #[schemars(range(min = 1, max = 100))]
    pub cpu_percent: i32,
    /// NodeOverload threshold: the I/O saturation of a node's most saturated device, in percent. No move may take its
    /// target over this threshold.
    #[schemars(range(min = 1, max = 100))]
    pub io_percent: i32,
    /// HotDataReplication threshold: the number of hot keys at which a shard gets read replicas. The shard must also
    /// carry more than its share of its node's load.
    #[schemars(range(min = 1))]
    pub hot_keys: i64,
    /// ColdDataArchive threshold: the number of cold keys at which a shard is moved out of a tier that is over its low
    /// watermark. All keys of a shard that has been nearly idle for `minResidency` are cold.
    #[schemars(range(min = 1))]
    pub cold_keys: i64,
    /// Time after which an unreachable node is considered lost and its replicas are re-created on other nodes. At least
    /// `10s`, because nodes send a heartbeat every 5 seconds.
    #[schemars(schema_with = "node_lost_after")]
    pub node_lost_after: String,
    /// NetworkOptimization threshold: the round-trip time between a shard's leader and the zone of most of its clients.
    #[schemars(schema_with = "time_span")]
    pub cross_zone_latency: String,
    /// Rebalance threshold: the deviation of a node's disk usage or load from its pool's mean, in percent of that mean.
    #[schemars(range(min = 1))]
    pub imbalance_percent: i32,
}

impl Default for Triggers {
    fn default() -> Self {
        Self {
            disabled: Vec::new(),
            disk_usage_percent: 85,
            cpu_percent: 80,
            io_percent: 90,
            hot_keys: 100,
            cold_keys: 10_000,
            node_lost_after: "30s".to_owned(),
            cross_zone_latency: "100ms".to_owned(),
            imbalance_percent: 20,
        }
    }
}

/// Each reason at most once.
fn reasons(generator: &mut SchemaGenerator) -> Schema {
    let items = generator.subschema_for::<Trigger>();
    json_schema!({"type": "array", "items": items, "x-kubernetes-list-type": "set"})
}

/// A node says something every 5 seconds: one that was not heard for a shorter time may be there.
fn node_lost_after(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "pattern": PATTERN,
        "x-kubernetes-validations": [{
            "rule": "duration(self) >= duration('10s')",
            "message": "nodeLostAfter must be at least 10s: nodes send a heartbeat every 5 seconds",
        }],
    })
}

/// [`Triggers`] that can be followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedTriggers {
    /// Reasons that nothing is done for.
    pub disabled: Vec<Trigger>,
    /// Percentage of a tier.
    pub disk_usage_percent: u32,
    /// Percentage of the processors.
    pub cpu_percent: u32,
    /// Percentage of time that a device is busy.
    pub io_percent: u32,
    /// Hot keys of a shard.
    pub hot_keys: u64,
    /// Cold keys of a shard.
    pub cold_keys: u64,
    /// Silence after which a node is lost.
    pub node_lost_after: TimeSpan,
    /// Round trip from a leader to its clients.
    pub cross_zone_latency: TimeSpan,
    /// Deviation from the mean, in percent of it.
    pub imbalance_percent: u32,
}

impl TryFrom<&Triggers> for ValidatedTriggers {
    type Error = FieldError;

    fn try_from(triggers: &Triggers) -> Result<Self, FieldError> {
        Ok(Self {
            disabled: triggers.disabled.clone(),
            disk_usage_percent: triggers.disk_usage_percent.unsigned_abs(),
            cpu_percent: triggers.cpu_percent.unsigned_abs(),
            io_percent: triggers.io_percent.unsigned_abs(),
            hot_keys: triggers.hot_keys.unsigned_abs(),
            cold_keys: triggers.cold_keys.unsigned_abs(),
            node_lost_after: field("spec.triggers.nodeLostAfter", &triggers.node_lost_after)?,
            cross_zone_latency: field("spec.triggers.crossZoneLatency", &triggers.cross_zone_latency)?,
            imbalance_percent: triggers.imbalance_percent.unsigned_abs(),
        })
    }
}
