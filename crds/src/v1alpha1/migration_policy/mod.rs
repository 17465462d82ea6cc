//! MigrationPolicy: when data moves between media and between nodes, and who says so.

mod budget;
mod prefixes;
mod triggers;
mod window;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use budget::{Budget, ValidatedBudget};
pub(crate) use prefixes::policy_definition;
pub use prefixes::{PolicyExtensions, PrefixInTier, PrefixPlacement, PrefixRule, PrefixStatus};
pub use triggers::{Trigger, Triggers, ValidatedTriggers};
pub use window::{Day, ValidatedWindow, Window};

use super::{FieldError, field};
use crate::names::{ClusterName, PolicyName, PoolName, TierName, name_rule, pattern};
use crate::schema::{cluster_name, immutable, pool_names, time_span};
use crate::time_span::TimeSpan;

/// Desired state of the policy.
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
    doc = "The rules for tier moves and shard moves. If several policies match a pool, one that lists the pool takes precedence, then the oldest; the others report Conflict. If pools have different policies, each pool's tier moves follow its own policy, and the policy with the most restrictive mode governs all shard moves. Without a policy, a cluster uses the default tiering and only proposes shard moves.",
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
    /// Name of the StorageCluster that the policy applies to. Immutable.
    #[schemars(schema_with = "cluster_name")]
    #[x_kube(validation = immutable("cluster"))]
    pub cluster: String,
    /// Names of the StoragePools that the policy applies to. If empty, it applies to all pools of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "pool_names")]
    pub pools: Vec<String>,
    /// Approval mode of the planner's migrations. `Auto` starts them without approval. `Propose` creates Migrations
    /// that wait for `approved: true` and expire after an hour. `Paused` plans none. Repairs of lost replicas (priority
    /// Critical), drains, splits and Migrations that users create run without approval in every mode. Under `Propose`,
    /// so do leadership transfers, merges, the placement of a growing cluster and the relief of a nearly full node.
    #[serde(default)]
    pub mode: Mode,
    /// Mode of tier moves. `Auto` runs them. `Paused` stops promotion, eviction, demotion by age and the planner's tier
    /// moves, so the fastest tier fills with writes.
    #[serde(default)]
    pub tiering: Tiering,
    /// Lower bounds on the read rate of a tier's records, keyed by StorageTier name. The slowest tier holds all other
    /// records and must not be listed. If omitted, capacity alone decides promotion: each tier holds the hottest data
    /// that fits, and a record is promoted as soon as a slower tier has served it a few times. Demotion by age then
    /// requires 1000 reads a day and one in the last hour for the fastest tier, and 100 reads a day and one in the last
    /// day for the next.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "temperatures")]
    pub temperatures: BTreeMap<String, Temperature>,
    /// Interval of demotion by age, at least `1s`. Promotion and eviction do not wait for it.
    #[serde(default = "default_evaluation_interval")]
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s')").message("evaluationInterval must be at least 1s"))]
    pub evaluation_interval: String,
    /// Factor that prevents data from moving back and forth. A record is promoted at this multiple of the read rate at
    /// which it is demoted. A trigger of shard moves stays active until its metric falls to the threshold divided by
    /// this factor. No shard move is planned if moving back would then pay off.
    #[serde(default = "default_hysteresis")]
    #[schemars(range(min = 1.0, max = 100.0))]
    pub hysteresis: f64,
    /// Minimum time in a tier before data is demoted by age, and between two moves of a shard. Promotion and eviction do not
    /// wait for it.
    #[serde(default = "default_min_residency")]
    #[schemars(schema_with = "time_span")]
    pub min_residency: String,
    /// Thresholds that trigger the planner's migrations, by reason.
    #[serde(default)]
    pub triggers: Triggers,
    /// Time for which a node is excluded from further load balancing after load was moved to or from it, so that its
    /// new load can be measured.
    #[serde(default = "default_cooldown")]
    #[schemars(schema_with = "time_span")]
    pub cooldown: String,
    /// Limits on the bandwidth and the number of moves.
    #[serde(default)]
    pub budget: Budget,
    /// Maintenance windows, in UTC, in which non-urgent shard moves may start. If empty, they may start at any time.
    /// Windows do not delay repairs of lost replicas, moves off full, overloaded or draining nodes, splits, Migrations
    /// that users create, or the nodes' own tier moves.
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
            "message": "the keys of temperatures must be StorageTier names",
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

/// Minimum read rate and recency of the records in one tier.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.readWithin) || duration(self.readWithin) <= duration(self.per)").message("readWithin must not be longer than per"))]
pub struct Temperature {
    /// Number of reads per period `per` that a record must exceed.
    #[schemars(range(min = 0.0, max = 1_000_000_000.0))]
    pub reads: f64,
    /// Period over which `reads` is counted, such as `24h`.
    #[serde(default = "default_per")]
    #[schemars(schema_with = "time_span")]
    pub per: String,
    /// Maximum time since the record's last read, such as `1h`. Must be at least `1ms`, and not longer than `per`.
    #[schemars(schema_with = "time_span")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1ms')").message("must be at least 1ms"))]
    pub read_within: String,
}

fn default_per() -> String {
    "24h".to_owned()
}

/// Most recently observed state of the policy.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MigrationPolicyStatus {
    /// Value of `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Names of the StoragePools that the policy governs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<String>,
    /// Moves that the planner needs but cannot make, with one example for each persistent cause. Accepted moves are
    /// recorded as Migrations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
    /// Conditions of the policy: InForce, Ready, PrefixesPlaced and WithinQuota.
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
