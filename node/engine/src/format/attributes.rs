//! Record attributes: expiry, type and visible version. The engine stores them and never evaluates an expiry.
//!
//! ```text
//! tag bit 2      an expiry follows the version: 8 bytes big-endian, not zero
//! tag bits 3-4   the record type
//! tag bit 5      a visible version follows: 8 bytes big-endian, not zero
//! ```

const HAS_EXPIRY: u8 = 1 << 2;
const TYPE_SHIFT: u8 = 3;
const TYPE_MASK: u8 = 0b11 << TYPE_SHIFT;
const HAS_VISIBLE_VERSION: u8 = 1 << 5;
/// The bits of a record's tag that describe its attributes.
pub(super) const ATTRIBUTE_BITS: u8 = HAS_EXPIRY | TYPE_MASK | HAS_VISIBLE_VERSION;

/// How the layers above the engine interpret a record's value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum RecordType {
    /// A client's value.
    #[default]
    Plain = 0,
    /// The head of a collection.
    Collection = 1,
    /// An element of a collection.
    Element = 2,
    /// A stub whose value is in the archive.
    Archived = 3,
}

impl RecordType {
    /// The type with this discriminant.
    #[must_use]
    pub const fn from_number(number: i32) -> Option<Self> {
        match number {
            0 => Some(Self::Plain),
            1 => Some(Self::Collection),
            2 => Some(Self::Element),
            3 => Some(Self::Archived),
            _ => None,
        }
    }
}

/// The metadata of a value. The default takes no space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Attributes {
    /// Unix time in milliseconds; 0 means never.
    pub expires_at_ms: u64,
    /// The type of the value.
    pub record_type: RecordType,
    /// The version that reads and conditions see; 0 means the stored version. Tier moves always compare stored versions.
    pub visible_version: u64,
}

impl Attributes {
    /// A plain value that never expires.
    pub const NONE: Self = Self { expires_at_ms: 0, record_type: RecordType::Plain, visible_version: 0 };

    /// Whether these equal [`NONE`](Self::NONE).
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.tag() == 0
    }

    /// The version that readers see of a record with this stored version.
    pub(crate) const fn version_or(&self, stored: u64) -> u64 {
        if self.visible_version == 0 { stored } else { self.visible_version }
    }

    /// Their bits in a record's tag.
    pub(crate) const fn tag(&self) -> u8 {
        let expiry = if self.expires_at_ms == 0 { 0 } else { HAS_EXPIRY };
        let visible = if self.visible_version == 0 { 0 } else { HAS_VISIBLE_VERSION };
        expiry | ((self.record_type as u8) << TYPE_SHIFT) | visible
    }

    /// The encoded fields that the tag announces.
    pub(crate) fn fields(self) -> impl Iterator<Item = [u8; 8]> {
        [self.expires_at_ms, self.visible_version].into_iter().filter(|field| *field != 0).map(u64::to_be_bytes)
    }

    /// Splits the fields that `tag` announces off `bytes`. `None` if one is truncated or zero.
    pub(crate) fn decode(tag: u8, mut bytes: &[u8]) -> Option<(Self, &[u8])> {
        if tag & ATTRIBUTE_BITS == 0 {
            return Some((Self::NONE, bytes));
        }
        let mut field = |bit: u8| {
            if tag & bit == 0 {
                return Some(0);
            }
            let (field, rest) = bytes.split_first_chunk()?;
            bytes = rest;
            Some(u64::from_be_bytes(*field)).filter(|field| *field != 0)
        };
        let (expires_at_ms, visible_version) = (field(HAS_EXPIRY)?, field(HAS_VISIBLE_VERSION)?);
        let record_type = RecordType::from_number(i32::from((tag & TYPE_MASK) >> TYPE_SHIFT))?;
        Some((Self { expires_at_ms, record_type, visible_version }, bytes))
    }
}
