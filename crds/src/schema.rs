//! Pieces of schema that several kinds share: sizes, lengths of time, names, and rules over changes.
//!
//! Contract: every piece is structural, and bounds what Kubernetes needs bounded to estimate the cost of a rule.

use kube::core::Rule;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

use crate::names::{self, ClusterName, NodeName, PoolName, TierName};
use crate::{quantity, time_span};

/// Schema of a size in bytes: a quantity or an integer. The field needs a lower bound, which [`at_least`] sets.
pub(crate) fn byte_size(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-int-or-string": true, "pattern": quantity::PATTERN})
}

/// Schema of a size whose only lower bound is that it is positive. The pattern ensures that for strings.
pub(crate) fn positive_byte_size(generator: &mut SchemaGenerator) -> Schema {
    with_rule(byte_size(generator), &Rule::new("type(self) != int || self > 0").message("must be greater than 0"))
}

/// Schema of a positive size in a list. The API server refuses a CEL rule there, because its estimated cost exceeds the budget.
pub(crate) fn listed_byte_size(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = byte_size(generator);
    schema.insert("minimum".to_owned(), json!(1));
    schema
}

/// Schema of bytes a second, at least `1Ki`. With its rule, for types whose fields cannot carry one.
pub(crate) fn byte_rate(generator: &mut SchemaGenerator) -> Schema {
    with_rule(byte_size(generator), &at_least("1Ki"))
}

fn with_rule(mut schema: Schema, rule: &Rule) -> Schema {
    schema.insert("x-kubernetes-validations".to_owned(), json!([rule]));
    schema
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

/// Schema of the name of a Secret.
pub(crate) fn secret_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": "^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$"})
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

/// A size is at least `least`. A string that is not a quantity is left to the pattern.
pub(crate) fn at_least(least: &str) -> Rule {
    Rule::new(format!("{} || {}.compareTo(quantity('{least}')) >= 0", is_malformed("self"), as_quantity("self")))
        .message(format!("must be at least {least}").as_str())
}

/// A size is at most `most`.
pub(crate) fn at_most(most: &str) -> Rule {
    Rule::new(format!("{} || {}.compareTo(quantity('{most}')) <= 0", is_malformed("self"), as_quantity("self")))
        .message(format!("must be at most {most}").as_str())
}

/// The optional size field `smaller` is less than the size field `larger`.
pub(crate) fn less_than(smaller: &str, larger: &str) -> Rule {
    let (left, right) = (format!("self.{smaller}"), format!("self.{larger}"));
    let comparison = format!("{}.compareTo({}) < 0", as_quantity(&left), as_quantity(&right));
    Rule::new(format!("!has({left}) || {} || {} || {comparison}", is_malformed(&left), is_malformed(&right)))
        .message(format!("{smaller} must be less than {larger}").as_str())
}

fn is_malformed(size: &str) -> String {
    format!("(type({size}) != int && !isQuantity({size}))")
}

/// Avoids `quantity(string(size))`: the API server cannot bound the length of that string when it estimates the cost.
fn as_quantity(size: &str) -> String {
    format!("(type({size}) == int ? quantity('0').add(int({size})) : quantity({size}))")
}

/// The field keeps the value it was created with.
pub(crate) fn immutable(field: &str) -> Rule {
    Rule::new("self == oldSelf")
        .message(format!("{field} cannot be changed: delete and re-create the object, or create a new one").as_str())
}
