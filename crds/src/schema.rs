//! Pieces of schema that several kinds share: sizes, lengths of time, names, and rules over changes.
//!
//! Contract: every piece is structural, and bounds what Kubernetes needs bounded to estimate the cost of a rule.

use kube::core::Rule;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

use crate::names::{self, ClusterName, NodeName, PoolName, TierName};
use crate::{quantity, time_span};

/// Schema of a size in bytes.
pub(crate) fn byte_size(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": quantity::PATTERN})
}

/// Schema of bytes a second, at least `1Ki`. With its rule, for types whose fields cannot carry one.
pub(crate) fn byte_rate(_: &mut SchemaGenerator) -> Schema {
    let rule = json!({"rule": "!isQuantity(self) || quantity(self).compareTo(quantity('1Ki')) >= 0", "message": "must be at least 1Ki"});
    json_schema!({"type": "string", "pattern": quantity::PATTERN, "x-kubernetes-validations": [rule]})
}

/// Schema of a length of time.
pub(crate) fn time_span(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": time_span::PATTERN})
}

/// Schema of the name of a cluster.
pub(crate) fn cluster_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": names::pattern(ClusterName::MAX)})
}

/// Schema of the name of a pool.
pub(crate) fn pool_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": names::pattern(PoolName::MAX)})
}

/// Schema of the name of a tier.
pub(crate) fn tier_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": names::pattern(TierName::MAX)})
}

/// Schema of the name of a node.
pub(crate) fn node_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": names::pattern(NodeName::MAX)})
}

/// Schema of a list of pools' names, each at most once.
pub(crate) fn pool_names(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "items": {"type": "string", "pattern": names::pattern(PoolName::MAX)},
        "maxItems": 32,
        "x-kubernetes-list-type": "set",
    })
}

/// A number from 0; Kubernetes knows no unsigned formats.
pub(crate) fn count(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer", "format": "int64", "minimum": 0})
}

/// A size is at least this one. What is no size at all is the pattern's to refuse.
pub(crate) fn at_least(least: &str) -> Rule {
    Rule::new(format!("!isQuantity(self) || quantity(self).compareTo(quantity('{least}')) >= 0"))
        .message(format!("must be at least {least}").as_str())
}

/// A size is at most this one.
pub(crate) fn at_most(most: &str) -> Rule {
    Rule::new(format!("!isQuantity(self) || quantity(self).compareTo(quantity('{most}')) <= 0"))
        .message(format!("must be at most {most}").as_str())
}

/// The field keeps the value it was created with.
pub(crate) fn immutable(field: &str) -> Rule {
    Rule::new("self == oldSelf")
        .message(format!("{field} cannot be changed: delete and re-create the object, or create a new one").as_str())
}
