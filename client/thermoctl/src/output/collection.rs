//! A Redis collection in a listing: its type and length.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use thermocline_structures::{Kind, portable::Head, type_name};

/// An import refuses a line with these fields, because it has no elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CollectionView {
    thermocline_type: &'static str,
    length: u64,
}

impl CollectionView {
    /// `None` unless the value is encoded as a head. A string can look like one too.
    #[must_use]
    pub fn of(value: &Bytes) -> Option<Self> {
        let length = Head::parse(value.clone())?.element_count();
        Some(Self { thermocline_type: type_name(Kind::Collection, value), length })
    }
}

impl fmt::Display for CollectionView {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.thermocline_type {
            // Its head also counts groups, consumers and pending entries.
            "stream" => write!(formatter, "stream of {} stored items", self.length),
            of => write!(formatter, "{of} of length {}", self.length),
        }
    }
}
