//! A cached record and its encoding in the row cache's log.

use bytes::{BufMut, Bytes};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::format::attributes::Attributes;
use crate::value::{Record, Value};

/// Generation (8), version (8), value length (4), key length (2) and attribute tag (1). The key, the attributes' fields and the
/// value follow.
const HEADER_BYTES: usize = 23;

/// What a row is looked up by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RowKey<'a> {
    pub(super) generation: u64,
    pub(super) key: &'a [u8],
}

impl RowKey<'_> {
    pub(super) fn hash(&self) -> u64 {
        xxh3_64_with_seed(self.key, self.generation)
    }
}

/// A row that borrows its key and value.
#[derive(Clone, Copy)]
pub(super) struct RowRef<'a> {
    pub(super) at: RowKey<'a>,
    pub(super) version: u64,
    pub(super) attributes: Attributes,
    pub(super) value: &'a [u8],
}

impl<'a> RowRef<'a> {
    pub(super) fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.at.key.len() + 8 * self.attributes.fields().count() + self.value.len()
    }

    pub(super) fn encode(&self, mut out: impl BufMut) {
        out.put_u64_le(self.at.generation);
        out.put_u64_le(self.version);
        // The engine's limits on keys and values keep both lengths in range.
        out.put_u32_le(self.value.len() as u32);
        out.put_u16_le(self.at.key.len() as u16);
        out.put_u8(self.attributes.tag());
        out.put_slice(self.at.key);
        self.attributes.fields().for_each(|field| out.put_slice(&field));
        out.put_slice(self.value);
    }

    /// The row at the start of `bytes`.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (generation, rest) = bytes.split_first_chunk()?;
        let (version, rest) = rest.split_first_chunk()?;
        let (value_len, rest) = rest.split_first_chunk()?;
        let (key_len, rest) = rest.split_first_chunk()?;
        let (tag, rest) = rest.split_first()?;
        let (key, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*key_len)))?;
        let (attributes, rest) = Attributes::decode(*tag, rest)?;
        Some(Self {
            at: RowKey { generation: u64::from_le_bytes(*generation), key },
            version: u64::from_le_bytes(*version),
            attributes,
            value: rest.get(..u32::from_le_bytes(*value_len) as usize)?,
        })
    }
}

/// How a row came into the cache.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Origin {
    /// The tier that served it; 0 once it was offered for promotion.
    pub(crate) tier: u8,
    /// Set from its prefetch until its first read.
    pub(crate) is_prefetched: bool,
}

/// The result of a cache hit. It keeps no other row in memory.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) value: Bytes,
    pub(crate) origin: Origin,
}

impl Row {
    /// The slower tier that served it, until it is offered for promotion.
    pub(crate) fn slower_source(&self) -> Option<usize> {
        Some(usize::from(self.origin.tier)).filter(|tier| *tier > 0)
    }
}

impl Record {
    pub(crate) fn of_row(row: Row) -> Self {
        Self { version: row.version, value: Value::with_attributes(row.value, row.attributes) }
    }
}
