//! Rules by key prefix: `spec.prefixes` and `status.prefixes`, which [`Extended`](crate::Extended) reads and writes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::MigrationPolicy;
use crate::extended;
use crate::quantity::ByteSize;
use crate::schema::{listed_byte_size, tier_name};
use crate::v1alpha1::{FieldError, optional};

/// Further fields of a MigrationPolicy's `spec`.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PolicyExtensions {
    /// Tier bounds and quotas by key prefix. A key follows only the rule with the longest matching prefix. The rules apply
    /// to all Active pools, because those share all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub prefixes: Vec<PrefixRule>,
}

/// The tier bounds and the quota of the keys with one prefix.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.prefix) != has(self.prefixBase64)")
    .message("set exactly one of prefix and prefixBase64"))]
#[non_exhaustive]
pub struct PrefixRule {
    /// Name of the rule in errors and metrics, as a DNS label.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"))]
    pub name: String,
    /// Prefix of gRPC keys, and of keys in every Redis database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub prefix: Option<String>,
    /// Base64 form of `prefix`, for binary keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([A-Za-z0-9+/]{4}){0,85}([A-Za-z0-9+/]{4}|[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)$"))]
    pub prefix_base64: Option<String>,
    /// Fastest StorageTier that keeps the records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "tier_name")]
    pub fastest_tier: Option<String>,
    /// Slowest StorageTier that serves the records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "tier_name")]
    pub slowest_tier: Option<String>,
    /// Soft quota on the rule's `usedBytes`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "listed_byte_size")]
    pub max_size: Option<String>,
}

impl PrefixRule {
    /// The bytes of `prefix` or `prefixBase64`.
    pub fn key_prefix(&self) -> Result<Vec<u8>, FieldError> {
        let Some(encoded) = &self.prefix_base64 else {
            return Ok(self.prefix.clone().unwrap_or_default().into_bytes());
        };
        STANDARD
            .decode(encoded)
            .map_err(|error| FieldError { field: "prefixBase64".to_owned(), message: format!("not Base64: {error}") })
    }

    /// The parsed `maxSize`.
    pub fn quota(&self) -> Result<Option<ByteSize>, FieldError> {
        optional("maxSize", self.max_size.as_ref())
    }
}

impl PolicyExtensions {
    /// Checks what the schema cannot. Tier names are left to a condition, so that one wrong rule does not disable the policy.
    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        for (index, rule) in self.prefixes.iter().enumerate() {
            let locate =
                |error: FieldError| FieldError { field: format!("spec.prefixes[{index}].{}", error.field), ..error };
            rule.key_prefix().map_err(locate)?;
            rule.quota().map_err(locate)?;
        }
        Ok(())
    }
}

/// Further fields of a MigrationPolicy's `status`.
#[derive(JsonSchema, Serialize, Deserialize, Default)]
struct StatusExtensions {
    /// Usage of each rule in `spec.prefixes`. Sizes are estimates of compressed bytes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    prefixes: Vec<PrefixStatus>,
}

/// The usage of one rule.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PrefixStatus {
    /// Name of the rule.
    pub name: String,
    /// Size on the shards' leaders.
    pub used_bytes: u64,
    /// The quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Whether writes that add data are refused.
    pub over_quota: bool,
    /// Worst state of the tier bounds on any node.
    pub placement: PrefixPlacement,
    /// Why a node does not keep the tier bounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Monthly cost of all replicas.
    pub cost_per_month: f64,
    /// Usage by tier, fastest first.
    pub tiers: Vec<PrefixInTier>,
}

/// Worst state of a rule's tier bounds on any node.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PrefixPlacement {
    /// The bounds are in effect.
    #[default]
    Placed,
    /// Records are moving into the bounds.
    Moving,
    /// The records exceed the share of `slowestTier` that rules may take.
    DoesNotFit,
    /// A tier does not exist, or `fastestTier` is slower than `slowestTier`.
    InvalidTier,
}

/// The usage of one rule in one tier.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PrefixInTier {
    /// Name of the StorageTier.
    pub tier: String,
    /// Size on the shards' leaders.
    pub used_bytes: u64,
    /// Size of all replicas.
    pub stored_bytes: u64,
    /// Monthly cost of `storedBytes`.
    pub cost_per_month: f64,
}

impl MigrationPolicy {
    /// The `status.prefixes` of a policy that was read as an [`Extended`](crate::Extended) or an [`Object`](crate::Object).
    #[must_use]
    pub fn prefix_statuses(&self) -> Vec<PrefixStatus> {
        extended::status::<StatusExtensions>(&self.metadata).prefixes
    }

    /// Replaces `status.prefixes`. It is written only if the policy has a status.
    pub fn set_prefix_statuses(&mut self, prefixes: Vec<PrefixStatus>) {
        let fields = serde_json::to_value(StatusExtensions { prefixes }).unwrap_or_default();
        extended::set_status(&mut self.metadata, &fields);
    }
}

/// The CRD of MigrationPolicy, with its further fields.
pub(crate) fn policy_definition() -> CustomResourceDefinition {
    let mut definition = extended::definition::<MigrationPolicy>();
    extended::add_fields::<StatusExtensions>(&mut definition, "status");
    definition
}

#[cfg(test)]
mod tests {
    use crate::Object;

    use super::*;

    #[test]
    fn rules_and_their_usage_survive_a_round_trip() {
        let text = "{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {name: p},
            spec: {cluster: demo, prefixes: [{name: logs, prefix: 'log:', maxSize: 1Gi}]}, status: {pools: [main]}}";
        let Object::MigrationPolicy(mut policy) = Object::from_yaml(text).unwrap() else { panic!("not a policy") };
        let usage = PrefixStatus { name: "logs".to_owned(), cost_per_month: 0.0123, ..PrefixStatus::default() };
        policy.set_prefix_statuses(vec![usage]);
        let object = Object::MigrationPolicy(policy);
        let json = object.to_json().unwrap();
        assert_eq!(json["metadata"], serde_json::json!({"name": "p"}));
        assert_eq!(json["spec"]["prefixes"][0]["maxSize"], "1Gi");
        assert_eq!(json["status"]["prefixes"][0]["name"], "logs");
        assert_eq!(Object::from_yaml(&object.to_yaml().unwrap()).unwrap(), object);
    }
}
