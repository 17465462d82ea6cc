//! MigrationPolicy: when data moves between media and between nodes, and who says so.

mod budget;
mod triggers;
mod window;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use budget::{Budget, ValidatedBudget};
pub use triggers::{Trigger, Triggers, ValidatedTriggers};
pub use window::{Day, ValidatedWindow, Window};

use super::{FieldError, field};
use crate::names::{ClusterName, PolicyName, PoolName, TierName, name_rule, pattern};
use crate::schema::{cluster_name, immutable, pool_names, time_span};
use crate::time_span::TimeSpan;

/// What a person declares of a policy.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "thermocline.dev",
    version = "v1alpha1",
    kind = "MigrationPolicy",
    plural = "migrationpolicies",
    shortname = "tcmp",
    category = "thermocline",
    namespaced,
    status = "MigrationPolicyStatus",
    derive = "PartialEq",
    selectable = ".spec.cluster",
    doc = "When data moves between media and between nodes. Of several policies over one pool the one that names it wins, then the oldest; the others say Conflict. Where pools have different policies, each tiers by its own, and the one with the most cautious mode governs all moves between nodes. Without a policy a cluster tiers by the defaults and only proposes moves between nodes.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(name = "Tiering", type_ = "string", json_path = ".spec.tiering"),
    printcolumn(name = "Interval", type_ = "string", json_path = ".spec.evaluationInterval"),
    printcolumn(name = "InForce", type_ = "string", json_path = ".status.conditions[?(@.type==\"InForce\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = name_rule(PolicyName::MAX)
)]
#[serde(rename_all = "camelCase")]
pub struct MigrationPolicySpec {
    /// The cluster whose data it moves. Cannot be changed.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// The pools it is for; all of the cluster if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pool_names")]
    pub pools: Vec<String>,
    /// Who says that a move between nodes begins; without a policy Propose. Copies that are
    /// missing (moves of priority Critical) are made anew at once, whatever it says.
    #[serde(default)]
    pub mode: Mode,
    /// Whether records move between tiers. `Paused` stops promotion, eviction, demotion by age and the planner's tier changes,
    /// so the fastest tier fills with writes.
    #[serde(default)]
    pub tiering: Tiering,
    /// Lower bounds on the read rate of a tier's records, by tier name. The slowest tier takes the rest and must not be named.
    /// If absent, capacity alone decides promotion: each tier holds the hottest data that fits, and a record that a slower tier
    /// serves a few times is copied up at once. Demotion by age then uses 1000 reads a day and one within the hour for the fastest
    /// tier, and 100 reads a day and one within the day for the next.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "temperatures")]
    pub temperatures: BTreeMap<String, Temperature>,
    /// Interval of demotion by age, at least `1s`. Promotion and eviction do not wait for it.
    #[serde(default = "default_evaluation_interval")]
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s')").message("evaluationInterval must be at least 1s"))]
    pub evaluation_interval: String,
    /// A key moves up at so many times the rate at which it moves down, so that one on the edge stays where it is. Between nodes,
    /// what began over a trigger goes on down to the trigger divided by it, and no move is made whose way back would be worth it.
    #[serde(default = "default_hysteresis")]
    #[schemars(range(min = 1.0, max = 100.0))]
    pub hysteresis: f64,
    /// Minimum time in a tier before data is demoted by age, and between two moves of a shard. Promotion and eviction do not
    /// wait for it.
    #[serde(default = "default_min_residency")]
    #[schemars(schema_with = "time_span")]
    pub min_residency: String,
    /// When something moves between nodes: each reason by itself.
    #[serde(default)]
    pub triggers: Triggers,
    /// A node that load was moved from or to is left alone for so long: what it does now has to be measured first.
    #[serde(default = "default_cooldown")]
    #[schemars(schema_with = "time_span")]
    pub cooldown: String,
    /// What moves may use.
    #[serde(default)]
    pub budget: Budget,
    /// When moves between nodes that can wait may begin; at any time if empty. Lost copies, full and overloaded nodes, those that are
    /// to go, splits and what a person asks for do not wait, nor do the nodes' own tier moves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<Window>,
}

fn default_evaluation_interval() -> String {
    "1h".to_owned()
}

const fn default_hysteresis() -> f64 {
    2.0
}

fn default_min_residency() -> String {
    "10m".to_owned()
}

fn default_cooldown() -> String {
    "1m".to_owned()
}

/// Schema of a map from tiers' names: a map cannot bound its keys by pattern, so a rule does.
fn temperatures(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    let value = generator.subschema_for::<Temperature>();
    schemars::json_schema!({
        "type": "object",
        "additionalProperties": value,
        "maxProperties": 3,
        "x-kubernetes-validations": [{
            "rule": format!("self.all(tier, tier.matches('{}'))", pattern(TierName::MAX)),
            "message": "temperatures must be given by the names of StorageTiers",
        }],
    })
}

/// Who says that a move between nodes begins.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The planner.
    Auto,
    /// A person, for each: the planner's proposals are Migrations that wait for `approved: true`, and expire after an hour. What
    /// restores lost copies or empties a node that is to go does not wait, nor do splits and merges, which move nothing.
    #[default]
    Propose,
    /// Nobody: nothing is proposed but what would not wait for approval either. What a person asks for is done.
    Paused,
}

/// Whether the nodes move data between media.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tiering {
    /// They do.
    #[default]
    Auto,
    /// They do not, even over a high watermark: the fastest tier fills with writes.
    Paused,
}

/// What earns a key its place in a tier.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.readWithin) || duration(self.readWithin) <= duration(self.per)").message("readWithin must not be longer than per"))]
pub struct Temperature {
    /// Read more often than this ...
    #[schemars(range(min = 0.0, max = 1_000_000_000.0))]
    pub reads: f64,
    /// ... in this long, such as `24h` ...
    #[serde(default = "default_per")]
    #[schemars(schema_with = "time_span")]
    pub per: String,
    /// ... and read within this long, such as `1h`.
    #[schemars(schema_with = "time_span")]
    pub read_within: String,
}

fn default_per() -> String {
    "24h".to_owned()
}

/// What is so of a policy.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MigrationPolicyStatus {
    /// The generation of the spec that this status was judged at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The pools it governs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<String>,
    /// Moves that are called for and cannot be made, one example for each reason that lasts. What was done stands in the Migrations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
    /// InForce and Ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A [`Temperature`] that can be followed.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedTemperature {
    /// Read more often than this ...
    pub reads: f64,
    /// ... in this long ...
    pub per: TimeSpan,
    /// ... and read within this long.
    pub read_within: TimeSpan,
}

/// A [`MigrationPolicySpec`] that can be followed.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedPolicy {
    /// The cluster whose data it moves.
    pub cluster: ClusterName,
    /// The pools it is for; all if empty.
    pub pools: Vec<PoolName>,
    /// Who says that a move between nodes begins.
    pub mode: Mode,
    /// Whether the nodes move data between media.
    pub tiering: Tiering,
    /// What earns a key its place, by tier.
    pub temperatures: BTreeMap<TierName, ValidatedTemperature>,
    /// How often data is classified.
    pub evaluation_interval: TimeSpan,
    /// How many times the rate of moving down moves up.
    pub hysteresis: f64,
    /// How long data stays where it was moved to.
    pub min_residency: TimeSpan,
    /// When something moves between nodes.
    pub triggers: ValidatedTriggers,
    /// How long a node is left alone after load moved.
    pub cooldown: TimeSpan,
    /// What moves may use.
    pub budget: ValidatedBudget,
    /// When moves between nodes that can wait may begin; at any time if empty.
    pub windows: Vec<ValidatedWindow>,
}

impl TryFrom<&MigrationPolicySpec> for ValidatedPolicy {
    type Error = FieldError;

    fn try_from(spec: &MigrationPolicySpec) -> Result<Self, FieldError> {
        let mut temperatures = BTreeMap::new();
        for (tier, temperature) in &spec.temperatures {
            let path = format!("spec.temperatures.{tier}");
            let parsed = ValidatedTemperature {
                reads: temperature.reads,
                per: field(&format!("{path}.per"), &temperature.per)?,
                read_within: field(&format!("{path}.readWithin"), &temperature.read_within)?,
            };
            temperatures.insert(field(&path, tier)?, parsed);
        }
        let pools = spec.pools.iter().enumerate().map(|(index, pool)| field(&format!("spec.pools[{index}]"), pool));
        Ok(Self {
            cluster: field("spec.cluster", &spec.cluster)?,
            pools: pools.collect::<Result<_, _>>()?,
            mode: spec.mode,
            tiering: spec.tiering,
            temperatures,
            evaluation_interval: field("spec.evaluationInterval", &spec.evaluation_interval)?,
            hysteresis: spec.hysteresis,
            min_residency: field("spec.minResidency", &spec.min_residency)?,
            triggers: ValidatedTriggers::try_from(&spec.triggers)?,
            cooldown: field("spec.cooldown", &spec.cooldown)?,
            budget: ValidatedBudget::try_from(&spec.budget)?,
            windows: spec.windows.iter().enumerate().map(ValidatedWindow::try_from).collect::<Result<_, _>>()?,
        })
    }
}
