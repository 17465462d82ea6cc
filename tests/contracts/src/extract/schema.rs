//! The outline of a JSON schema, as CRDs and the Helm chart have one.

use serde_json::Value;

use crate::Outline;

/// Adds the facts of `schema` and of everything under it. `root` resolves `$ref`.
pub fn add(outline: &mut Outline, subject: &str, schema: &Value, root: &Value) {
    let target = schema["$ref"].as_str().and_then(|reference| root.pointer(reference.strip_prefix('#')?));
    let schema = target.unwrap_or(schema);
    if schema.get("type").is_none() {
        outline.add(subject, "exists", "");
    }
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match keyword.as_str() {
            "description" | "title" | "examples" | "$comment" | "$schema" | "definitions" | "$defs" => {}
            "properties" => {
                for (name, property) in value.as_object().into_iter().flatten() {
                    add(outline, &format!("{subject}.{name}"), property, root);
                }
            }
            "items" => add(outline, &format!("{subject}[]"), value, root),
            "additionalProperties" if value == true => {}
            "additionalProperties" if value.is_object() => {
                outline.add(subject, "restricts", "values");
                add(outline, &format!("{subject}.*"), value, root);
            }
            "type" => each(value).for_each(|name| outline.add(subject, "type", word(name))),
            "required" => each(value).for_each(|name| outline.add(subject, "requires", word(name))),
            "enum" => {
                outline.add(subject, "restricts", "enum");
                each(value).for_each(|one| outline.add(subject, "value", one));
            }
            "x-kubernetes-validations" => each(value).for_each(|one| outline.add(subject, "rule", &one["rule"])),
            "default" => default(outline, subject, "default", value),
            "format" | "pattern" | "nullable" | "minimum" | "maximum" | "minLength" | "maxLength" | "minItems"
            | "maxItems" | "minProperties" | "maxProperties" => outline.add(subject, keyword, word(value)),
            _ if keyword.starts_with("x-kubernetes-") => outline.add(subject, keyword, word(value)),
            // Any other keyword is taken for a restriction, so that a new one is looked at.
            _ => outline.add(subject, "restricts", format!("{keyword} {value}")),
        }
    }
}

/// One fact per member, so that a default object may gain members.
fn default(outline: &mut Outline, subject: &str, aspect: &str, value: &Value) {
    let Value::Object(members) = value else { return outline.add(subject, aspect, value) };
    outline.add(subject, aspect, "{}");
    for (name, member) in members {
        default(outline, subject, &format!("{aspect}.{name}"), member);
    }
}

/// The elements of an array, or a single value. Nothing for `null`.
pub fn each(value: &Value) -> std::slice::Iter<'_, Value> {
    match value {
        Value::Array(elements) => elements.iter(),
        Value::Null => [].iter(),
        single => std::slice::from_ref(single).iter(),
    }
}

/// A string without its quotes; any other value as JSON.
pub fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
