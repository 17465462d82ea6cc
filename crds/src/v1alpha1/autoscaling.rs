//! The bounds within which a StoragePool grows by itself.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::storage_tier::LEAST_SIZE;
use super::{FieldError, sized};
use crate::quantity::ByteSize;
use crate::schema::{at_least, byte_size};

/// The bounds of a pool's growth.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.maxTierSize) || has(self.maxReplicas)")
    .message("set maxTierSize, maxReplicas or both"))]
#[non_exhaustive]
pub struct Autoscaling {
    /// Size up to which the slowest tier grows on each node, at least `8Mi`. Without it, the tier does not grow.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::quantity::optional_text")]
    #[schemars(schema_with = "byte_size")]
    #[x_kube(validation = at_least(LEAST_SIZE))]
    pub max_tier_size: Option<String>,
    /// Number of nodes up to which the pool grows once the tier cannot. Without it, no node is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 32))]
    pub max_replicas: Option<i32>,
}

impl Autoscaling {
    /// The parsed `maxTierSize`.
    pub fn tier_limit(&self) -> Result<Option<ByteSize>, FieldError> {
        self.max_tier_size
            .as_ref()
            .map(|text| sized("spec.autoscaling.maxTierSize", text, LEAST_SIZE, None))
            .transpose()
    }
}
