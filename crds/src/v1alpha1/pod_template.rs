//! What a person lays over the pods of a pool: a `PodTemplateSpec`, as Kubernetes has it.
//!
//! Contract: the schema takes any object, or each definition would be larger than what can be applied. A field that Kubernetes does not have
//! is found here.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::Value;

use super::FieldError;

const FIELD: &str = "spec.podTemplate";

/// Any object.
pub(super) fn schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Reads it.
///
/// # Errors
/// The field that is not understood.
pub fn parse(template: &Value) -> Result<PodTemplateSpec, FieldError> {
    let refuse = |message: String| FieldError { field: FIELD.to_owned(), message };
    let parsed: PodTemplateSpec = serde_json::from_value(template.clone())
        .map_err(|error| refuse(format!("{error}: it must be a PodTemplateSpec")))?;
    let kept = serde_json::to_value(&parsed).map_err(|error| refuse(error.to_string()))?;
    match lost(template, &kept) {
        None => Ok(parsed),
        Some(path) => Err(FieldError {
            field: format!("{FIELD}{path}"),
            message: "unknown field in a PodTemplateSpec".to_owned(),
        }),
    }
}

/// The first field that is not there any more, by its way.
fn lost(written: &Value, kept: &Value) -> Option<String> {
    match (written, kept) {
        (Value::Object(written), Value::Object(kept)) => {
            written.iter().find_map(|(name, value)| match kept.get(name) {
                Some(kept) => lost(value, kept).map(|path| format!(".{name}{path}")),
                // What is empty or null is left out.
                None if value.is_null() || *value == serde_json::json!({}) || *value == serde_json::json!([]) => None,
                None => Some(format!(".{name}")),
            })
        }
        (Value::Array(written), Value::Array(kept)) => {
            let pairs = written.iter().zip(kept).enumerate();
            pairs.into_iter().find_map(|(index, (value, kept))| Some(format!("[{index}]{}", lost(value, kept)?)))
        }
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_misspelt_field_is_named_by_its_way() {
        let template = |pod: Value| json!({"metadata": {"labels": {"team": "storage"}}, "spec": pod});
        let good = template(
            json!({"containers": [{"name": "node", "resources": {"requests": {"cpu": "2"}}}], "tolerations": []}),
        );
        assert_eq!(parse(&good).unwrap().spec.unwrap().containers[0].name, "node");
        let error =
            parse(&template(json!({"containers": [{"name": "node", "ressources": {}, "envv": [1]}]}))).unwrap_err();
        assert_eq!(error.field, "spec.podTemplate.spec.containers[0].envv");
        let error = parse(&template(json!({"nodeSelector": 7}))).unwrap_err();
        assert!(error.message.contains("PodTemplateSpec"), "{}", error.message);
    }
}
