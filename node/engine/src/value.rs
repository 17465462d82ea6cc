//! Records and their values, as a reader gets them.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

use crate::format::attributes::Attributes;
use crate::format::record::RecordKind;

/// The bytes of a value. It reads like a slice; a clone shares the bytes, and so does [`Bytes`] made from it.
///
/// ```
/// use thermocline_engine::Value;
///
/// let value = Value::from(bytes::Bytes::from_static(b"hello"));
/// assert_eq!(value, *b"hello");
/// assert_eq!(value.len(), 5);
/// ```
#[derive(Clone)]
pub struct Value {
    bytes: Bytes,
    attributes: Attributes,
    pub(super) is_cold: bool,
}

impl Value {
    /// A value with attributes. Comparisons of values ignore the attributes.
    #[must_use]
    pub const fn with_attributes(bytes: Bytes, attributes: Attributes) -> Self {
        Self { bytes, attributes, is_cold: false }
    }

    /// The attributes of its record. The empty values of a keys-only scan have them too.
    #[must_use]
    pub const fn attributes(&self) -> Attributes {
        self.attributes
    }

    /// Whether a point read got it from a slower tier or from a prefetch. Internal to Thermocline.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_cold(&self) -> bool {
        self.is_cold
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::with_attributes(bytes, Attributes::NONE)
    }
}

impl From<Value> for Bytes {
    /// Copies nothing.
    fn from(value: Value) -> Self {
        value.bytes
    }
}

impl<T: AsRef<[u8]> + ?Sized> PartialEq<T> for Value {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl Eq for Value {}

impl fmt::Debug for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "b\"{}\"", self.escape_ascii())
    }
}

/// A record as a reader gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The value.
    pub value: Value,
    /// Its version: higher than that of every earlier write of the key.
    pub version: u64,
}

impl Record {
    pub(crate) const fn of_stored(value: Bytes, version: u64, attributes: Attributes) -> Self {
        Self { version: attributes.version_or(version), value: Value::with_attributes(value, attributes) }
    }
}

/// A record found in a tier, tombstones included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) tier: usize,
    pub(crate) kind: RecordKind,
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) value: Bytes,
}

impl Found {
    /// `None` for a tombstone.
    pub(crate) fn into_live(self) -> Option<Record> {
        (self.kind != RecordKind::Tombstone).then(|| self.into_record())
    }

    pub(crate) fn into_record(self) -> Record {
        Record::of_stored(self.value, self.version, self.attributes)
    }
}
