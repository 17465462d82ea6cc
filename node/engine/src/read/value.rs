//! The bytes of a value, as a reader gets them.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

use crate::format::attributes::Attributes;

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
