//! Records with their placement, read page by page from a snapshot. [`Engine::load`](crate::Engine::load) takes them back.

use bytes::Bytes;

use crate::error::Result;
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::read::held::RangeSnapshot;

/// A record with its tier and its heat.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TieredRecord {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The rank of its tier.
    pub rank: u32,
    /// Its recent reads in that tier's frequency sketch.
    pub reads: u8,
    /// Its attributes.
    pub attributes: Attributes,
    /// The version that readers of the snapshot see. A load ignores it.
    pub version: u64,
}

impl TieredRecord {
    /// A record for the tier of a rank.
    #[must_use]
    pub const fn new(key: Bytes, value: Bytes, rank: u32, reads: u8) -> Self {
        Self { key, value, rank, reads, attributes: Attributes::NONE, version: 0 }
    }

    /// Sets the attributes.
    #[must_use]
    pub const fn with_attributes(mut self, attributes: Attributes) -> Self {
        self.attributes = attributes;
        self
    }
}

/// Consecutive records of a snapshot.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct TieredPage {
    /// In key order. Empty if the page has only tombstones.
    pub records: Vec<TieredRecord>,
    /// The highest version in the page.
    pub highest_version: u64,
    /// The start of the next page; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

impl RangeSnapshot {
    /// Reads from a key on, until the records take `bytes` of memory. This changes no heat, and leaves no iterator open.
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn page(&self, from: &[u8], bytes: usize) -> Result<TieredPage> {
        let (reader, mut page, mut passed) = (self.reader(), TieredPage::default(), 0);
        let mut cursor = self.cursor(self.range().from_key(from));
        while let Some(merged) = cursor.next_record()? {
            let key = keys::decode(&merged.data_key).unwrap_or(&merged.data_key);
            passed += size_of::<TieredRecord>() + key.len() + merged.payload.len();
            page.highest_version = page.highest_version.max(merged.version).max(merged.attributes.visible_version);
            if merged.kind != RecordKind::Tombstone {
                let (rank, reads) = (
                    reader.storage.tiers[merged.tier].identity.rank,
                    reader.placer.heat.placement.count(merged.tier, key),
                );
                let (key, value, attributes) = (Bytes::copy_from_slice(key), merged.payload.into(), merged.attributes);
                let version = attributes.version_or(merged.version);
                page.records.push(TieredRecord { key, value, rank, reads, attributes, version });
            }
            if passed >= bytes {
                page.next = Some([key, &[0]].concat());
                break;
            }
        }
        Ok(page)
    }
}
