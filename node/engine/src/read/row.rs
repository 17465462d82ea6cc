//! A cached record: generation, key, version and value in one allocation, shared by cache and readers.
//!
//! One allocation because a hit costs what it misses in the processor's caches: the line that holds the count of owners
//! holds the key that is compared and the mark of use too, where the key is short.

use std::fmt;
use std::mem::size_of;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use triomphe::ThinArc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::format::attributes::Attributes;

/// What a row takes beside header, key and value: owners and length (16), the allocator's own (16), its slot of a table
/// that is between 7/16 and 7/8 full (9 to 21).
const OVERHEAD: u64 = 52;

struct Header {
    generation: u64,
    version: u64,
    key_length: u16,
    value_start: u16,
    attribute_tag: u8,
    used: AtomicBool,
    /// Set from its prefetch until its first read.
    prefetched: AtomicBool,
    /// The tier that served it; 0 once it was offered for promotion.
    source: AtomicU8,
}

/// A cached record; a clone shares it. Its slice is the key, the fields of the attributes, and the value.
#[derive(Clone)]
pub(crate) struct Row(ThinArc<Header, u8>);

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

impl Row {
    pub(super) fn new(at: RowKey<'_>, version: u64, attributes: Attributes, value: &[u8]) -> Self {
        let mut slice = Vec::with_capacity(at.key.len() + size_of::<Attributes>() + value.len());
        slice.extend_from_slice(at.key);
        attributes.fields().for_each(|field| slice.extend_from_slice(&field));
        // Keys are at most 4 KiB.
        let header = Header {
            generation: at.generation,
            version,
            key_length: at.key.len() as u16,
            value_start: slice.len() as u16,
            attribute_tag: attributes.tag(),
            used: AtomicBool::new(false),
            prefetched: AtomicBool::new(false),
            source: AtomicU8::new(0),
        };
        slice.extend_from_slice(value);
        Self(ThinArc::from_header_and_slice(header, &slice))
    }

    fn header(&self) -> &Header {
        &self.0.header.header
    }

    pub(crate) fn version(&self) -> u64 {
        self.header().version
    }

    pub(crate) fn value(&self) -> &[u8] {
        &self.0.slice[self.header().value_start as usize..]
    }

    pub(super) fn attributes(&self) -> Attributes {
        let fields = &self.0.slice[self.header().key_length as usize..];
        Attributes::decode(self.header().attribute_tag, fields).map_or(Attributes::NONE, |(attributes, _)| attributes)
    }

    pub(super) fn at(&self) -> RowKey<'_> {
        let Header { generation, key_length, .. } = *self.header();
        RowKey { generation, key: &self.0.slice[..key_length as usize] }
    }

    /// Notes that it was asked for. Stored only where it is news: a store would take the line from other readers.
    pub(super) fn mark_used(&self) {
        if !self.header().used.load(Ordering::Relaxed) {
            self.header().used.store(true, Ordering::Relaxed);
        }
    }

    /// Whether it was asked for since this was last called.
    pub(super) fn take_used(&self) -> bool {
        self.header().used.swap(false, Ordering::Relaxed)
    }

    /// The slower tier that served it, until it is offered for promotion.
    pub(super) fn slower_source(&self) -> Option<usize> {
        Some(usize::from(self.header().source.load(Ordering::Relaxed))).filter(|tier| *tier > 0)
    }

    pub(super) fn set_source(&self, tier: usize) {
        self.header().source.store(tier as u8, Ordering::Relaxed);
    }

    pub(super) fn set_prefetched(&self, is_prefetched: bool) {
        self.header().prefetched.store(is_prefetched, Ordering::Relaxed);
    }

    /// Whether this is the first read after a prefetch. Other reads do not write to the row.
    pub(super) fn take_prefetched(&self) -> bool {
        let prefetched = &self.header().prefetched;
        prefetched.load(Ordering::Relaxed) && prefetched.swap(false, Ordering::Relaxed)
    }

    /// What it costs a cache, in bytes.
    pub(super) fn cost(&self) -> u64 {
        (size_of::<Header>() + self.0.slice.len()) as u64 + OVERHEAD
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RowKey { generation, key } = self.at();
        write!(formatter, "row of b\"{}\", generation {generation}, version {}", key.escape_ascii(), self.version())
    }
}
