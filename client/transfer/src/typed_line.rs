//! Writes the JSON lines of records that are more than a key and a value. `parse::typed_fields` reads them, and
//! `docs/get-started/import.md` describes them.

use serde::Serialize;
use thermocline_client::Record;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};

use crate::text::{RecordView, TextField, record_view};

/// Marks a typed line. Users' own files have fields such as `type` and `expiresAt`, which an import must keep ignoring.
pub const TYPE_FIELD: &str = "thermoclineType";

/// The types, as `TYPE` of Redis names them. A string over 8 MiB has elements, and so a name of its own.
pub const TYPE_NAMES: [(ValueType, &str); 7] = [
    (ValueType::String, "string"),
    (ValueType::Hash, "hash"),
    (ValueType::Set, "set"),
    (ValueType::SortedSet, "zset"),
    (ValueType::List, "list"),
    (ValueType::Stream, "stream"),
    (ValueType::LargeString, "large-string"),
];

/// The name of a type in files and messages.
pub fn type_name(of: ValueType) -> &'static str {
    TYPE_NAMES.into_iter().find(|(listed, _)| *listed == of).map_or("collection", |(_, name)| name)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    #[serde(flatten)]
    record: RecordView,
    thermocline_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    elements: Vec<Element>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Element {
    Member(TextField),
    Field(TextField, TextField),
    Expiring(TextField, TextField, u64),
    Scored(TextField, f64),
    /// JSON has no infinite numbers.
    Infinite(TextField, &'static str),
}

impl Element {
    fn new(of: ValueType, element: &CollectionElement) -> Self {
        let name = TextField::of(&element.name);
        match of {
            ValueType::Hash if element.expires_at_ms != 0 => {
                Self::Expiring(name, TextField::of(&element.value), element.expires_at_ms)
            }
            ValueType::Hash | ValueType::Stream | ValueType::LargeString => {
                Self::Field(name, TextField::of(&element.value))
            }
            ValueType::SortedSet if element.score.is_finite() => Self::Scored(name, element.score),
            ValueType::SortedSet => Self::Infinite(name, if element.score > 0.0 { "inf" } else { "-inf" }),
            _ => Self::Member(name),
        }
    }
}

/// The line of a string, or of one part of a collection, without its ending.
pub(super) fn encode(record: &TypedRecord) -> serde_json::Result<Vec<u8>> {
    let (of, is_string) = (record.r#type(), record.r#type() == ValueType::String);
    let plain = Record { key: record.key.clone(), value: record.value.clone(), version: 0 };
    serde_json::to_vec(&Line {
        record: record_view(&plain, is_string, false),
        thermocline_type: type_name(of),
        expires_at_ms: (record.expires_at_ms != 0).then_some(record.expires_at_ms),
        length: (!is_string).then_some(record.length),
        offset: (record.more || record.offset > 0).then_some(record.offset),
        elements: record.elements.iter().map(|element| Element::new(of, element)).collect(),
    })
}
