//! Converts between the record types of the API and of the engine.

use thermocline_engine::RecordType;
use thermocline_proto::v1;

/// The engine's name of a record type.
#[must_use]
pub const fn stored_type(record_type: v1::RecordType) -> RecordType {
    match record_type {
        v1::RecordType::Plain => RecordType::Plain,
        v1::RecordType::Collection => RecordType::Collection,
        v1::RecordType::Element => RecordType::Element,
        v1::RecordType::Archived => RecordType::Archived,
    }
}

/// Whether a record is the head of a sparse or large Redis string, which clients must not take for a collection.
#[doc(hidden)]
#[must_use]
pub fn is_string_head(record_type: v1::RecordType, value: &[u8]) -> bool {
    record_type == v1::RecordType::Collection && thermocline_structures::string::is_head(value)
}

/// The API's name of a record type.
#[must_use]
pub const fn api_type(record_type: RecordType) -> v1::RecordType {
    match record_type {
        RecordType::Collection => v1::RecordType::Collection,
        RecordType::Element => v1::RecordType::Element,
        RecordType::Archived => v1::RecordType::Archived,
        RecordType::Plain => v1::RecordType::Plain,
    }
}
