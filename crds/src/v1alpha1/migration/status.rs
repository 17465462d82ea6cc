//! What is so of a move.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema::count;

/// How far a move is.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPhase {
    /// Not begun: the condition Progressing says what it waits for.
    #[default]
    Pending,
    /// The planner proposes it, and a person has to approve it.
    Proposed,
    /// It may begin, and waits for its turn.
    Approved,
    /// Under way.
    Running,
    /// Waiting by request.
    Paused,
    /// Everything was copied, and is compared.
    Verifying,
    /// Everything is in place, and nothing is left where it was.
    Completed,
    /// Ended by request.
    Cancelled,
    /// Never begun: nobody approved it in time, or what it was for is no longer so.
    Expired,
    /// Ended without reaching its goal.
    Failed,
}

impl MigrationPhase {
    /// Every phase, in the order in which a move goes through them.
    pub const ALL: [Self; 10] = [
        Self::Pending,
        Self::Proposed,
        Self::Approved,
        Self::Running,
        Self::Paused,
        Self::Verifying,
        Self::Completed,
        Self::Cancelled,
        Self::Expired,
        Self::Failed,
    ];

    /// Whether nothing follows.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Cancelled | Self::Expired | Self::Failed)
    }
}

/// Predicted change of one metric.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Effect {
    /// Name of the metric, such as DiskPercent.
    pub figure: String,
    /// Node that the metric describes. Absent for a metric of the shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Value when the migration was planned.
    pub before: f64,
    /// Predicted value after the migration.
    pub after: f64,
}

/// What a move will take and do.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Forecast {
    /// Predicted number of bytes to move.
    #[schemars(schema_with = "count")]
    pub bytes: i64,
    /// Predicted duration, in milliseconds.
    #[schemars(schema_with = "count")]
    pub milliseconds: i64,
    /// Predicted changes of node and shard metrics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub effects: Vec<Effect>,
}

/// Predicted and measured value of one metric.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct EffectOutcome {
    /// Name of the metric, such as DiskPercent.
    pub figure: String,
    /// Node that the metric describes. Absent for a metric of the shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Predicted value after the migration.
    pub predicted: f64,
    /// Measured value after the migration. Absent if it can no longer be measured. CpuPercent and IoPercent are
    /// averages, and are added a minute after the migration ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actual: Option<f64>,
}

/// What a move took and did, to be held against its forecast.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MigrationResult {
    /// Number of bytes moved.
    #[schemars(schema_with = "count")]
    pub bytes: i64,
    /// Duration of the migration, in milliseconds.
    #[schemars(schema_with = "count")]
    pub milliseconds: i64,
    /// Predicted and measured values of the metrics in the forecast.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub effects: Vec<EffectOutcome>,
}

/// What a shard was like when its move was planned; the move begins only while it still is.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Planned {
    /// Epoch of the shard, a counter that grows when its key range changes.
    #[schemars(schema_with = "count")]
    pub epoch: i64,
    /// Raft log index of the shard's last membership change.
    #[schemars(schema_with = "count")]
    pub members_changed_at: i64,
    /// ID of the replica that the migration removes, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub replica: Option<i64>,
}

/// Most recently observed state of the migration.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MigrationStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Current phase of the migration.
    #[serde(default)]
    pub phase: MigrationPhase,
    /// Progress in percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub progress: Option<i32>,
    /// Number of bytes moved so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "count")]
    pub bytes_moved: Option<i64>,
    /// Human-readable description of how the migration ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// State of the shard when the migration was planned. The migration starts only if this state is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<Planned>,
    /// The planner's forecast of the migration's size, duration and effects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Box<Forecast>>,
    /// Measured size, duration and effects, for comparison with `forecast`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<MigrationResult>>,
    /// Time at which the migration started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Time at which the migration ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Conditions of the migration: Progressing, Complete and Ready. Ready is true when the migration is in the state
    /// that `desired` requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
