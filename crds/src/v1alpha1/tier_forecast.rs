//! `StorageTier.status.forecast`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema::count;

/// Estimates for sizing a tier, over all reachable nodes that have it.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct TierForecast {
    /// `Estimated`, or why an estimate is missing: `TooFewReads`, `TooLittleHistory` or `NotGrowing`.
    pub reason: String,
    /// Explanation of a missing estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Days until the tier is full on the first node, at its recent growth. Only for the slowest tier, and up to ten years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
    /// The tier at 0.25, 0.5, 1, 2 and 4 times its size, with the other tiers unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sizes: Vec<SizeForecast>,
}

/// Estimates for one size of a tier.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SizeForecast {
    /// Multiple of the tier's current size.
    pub scale: f64,
    /// Capacity on all nodes at this size, in bytes.
    #[schemars(schema_with = "count")]
    pub capacity_bytes: i64,
    /// Monthly cost of that capacity, at `costPerGiBMonth`.
    pub cost_per_month: f64,
    /// Percentage of the tier reads that this tier would serve. Row cache hits are not counted. Absent for the slowest tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share_percent: Option<f64>,
    /// Percentage of all reads, including row cache hits, that would need no slower tier. Absent for the slowest tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hit_percent: Option<f64>,
    /// Days until the slowest tier would be full at this size. 0 if its data would not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
}
