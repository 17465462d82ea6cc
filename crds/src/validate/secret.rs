//! Reads a Kubernetes Secret from a manifest, for a local cluster. No error quotes a value.

use std::collections::BTreeMap;
use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::{FieldPath, Violation};

/// The name and the content of a Secret.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Secret {
    /// Its name, which is safe as a file name.
    pub name: String,
    /// `data` and `stringData` together. The keys are safe as file names.
    pub data: BTreeMap<String, Vec<u8>>,
}

impl Secret {
    /// Whether a text is allowed as the name or a key of a Secret.
    #[must_use]
    pub fn is_name(text: &str) -> bool {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        is_plain && (1..=253).contains(&text.len()) && text != "." && !text.starts_with("..")
    }

    pub(super) fn read(value: &Value) -> Result<Self, Violation> {
        const NAME: &str = "must have 1 to 253 letters, digits, '-', '_' and '.'";
        let refuse = |field: &str, key: &str, why: &str| {
            Violation::new(FieldPath::default().field(field).field(key), why.to_owned())
        };
        let name = value["metadata"]["name"].as_str().filter(|name| Self::is_name(name));
        let mut secret =
            Self { name: name.ok_or_else(|| refuse("metadata", "name", NAME))?.to_owned(), data: BTreeMap::new() };
        for field in ["data", "stringData"] {
            for (key, content) in value[field].as_object().into_iter().flatten() {
                if !Self::is_name(key) {
                    return Err(refuse(field, key, NAME));
                }
                let text = content.as_str().ok_or_else(|| refuse(field, key, "must be a string: put it in quotes"))?;
                let bytes = match field {
                    "data" => BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")).ok(),
                    _ => Some(text.into()),
                };
                let bytes = bytes.ok_or_else(|| refuse(field, key, "must be base64: stringData takes plain text"))?;
                secret.data.insert(key.clone(), bytes);
            }
        }
        Ok(secret)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Secret").field("name", &self.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use crate::validate::mixed_manifest;

    fn manifest(name: &str, content: &str) -> String {
        format!("{{apiVersion: v1, kind: Secret, metadata: {{name: '{name}'}}, {content}}}")
    }

    #[test]
    fn string_data_wins_over_data() {
        let read = mixed_manifest(&manifest("app", "data: {a: eA==, b: eA==}, stringData: {b: text}")).unwrap();
        assert_eq!(Vec::from_iter(read.secrets[0].data.values()), [b"x".as_slice(), b"text"]);
    }

    #[test]
    fn a_bad_secret_is_refused_without_its_value() {
        for (name, content, field) in [
            ("../app", "stringData: {a: '31337'}", "metadata.name"),
            ("app", "stringData: {'../a': '31337'}", "stringData"),
            ("app", "stringData: {a: 31337}", "stringData.a"),
            ("app", "data: {a: '31337'}", "data.a"),
        ] {
            let error = mixed_manifest(&manifest(name, content)).unwrap_err()[0].to_string();
            assert!(error.contains(field) && !error.contains("31337"), "{error}");
        }
    }
}
