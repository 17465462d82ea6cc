//! RocksDB's block-based table format, versions 6 and 7 with XXH3 checksums, as far as it locates and verifies blocks. Pure.
//!
//! ```text
//! file      data blocks, meta blocks (filter, index, dictionary, range deletions, properties), metaindex block, footer
//! block     content, compression type (1), checksum (4)
//! content   entries, restart offsets (4 each), their number (4)
//! ```
//!
//! A partitioned index or filter is an index block that lists its partitions.

use xxhash_rust::xxh3::xxh3_64;

pub(super) const FOOTER_BYTES: usize = 53;
const TRAILER_BYTES: usize = 5;
const XXH3: u8 = 4;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
/// The sequence number and type that follow a user key.
const SEQUENCE_BYTES: usize = 8;

/// Where a block is, including its trailer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) length: usize,
}

impl Extent {
    /// From a block handle, whose size does not include the trailer.
    fn decode(input: &mut &[u8]) -> Option<Self> {
        let offset = varint(input)?;
        Some(Self { offset, length: u32::try_from(varint(input)?).ok()? as usize + TRAILER_BYTES })
    }

    pub(super) const fn end(self) -> u64 {
        self.offset + self.length as u64
    }
}

/// The checksums of one file. Each depends on the file's random base and the block's offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Checksums {
    base: u32,
}

impl Checksums {
    fn of(self, offset: u64, bytes: &[u8]) -> u32 {
        let Some((last, rest)) = bytes.split_last() else { return 0 };
        let sum = xxh3_64(rest) as u32 ^ u32::from(*last).wrapping_mul(0x6b90_83d9);
        sum.wrapping_add(self.base ^ (offset as u32).wrapping_add((offset >> 32) as u32))
    }

    pub(super) fn is_intact(self, offset: u64, block: &[u8]) -> bool {
        block.split_last_chunk().is_some_and(|(bytes, stored)| self.of(offset, bytes) == u32::from_le_bytes(*stored))
    }

    /// An intact, uncompressed block that has no entries. As a filter, it matches every key.
    pub(super) fn empty_block(self, kind: BlockKind, extent: Extent) -> Vec<u8> {
        let length = extent.length - TRAILER_BYTES;
        let mut block = if kind == BlockKind::Data { empty_data(length) } else { Vec::new() };
        block.resize(length + 1, 0);
        block.extend(self.of(extent.offset, &block).to_le_bytes());
        block
    }
}

/// The content of a data block without entries. It needs one restart offset: RocksDB crashes on a point read of a block with none.
fn empty_data(length: usize) -> Vec<u8> {
    const WORD: usize = size_of::<u32>();
    const HAS_HASH_INDEX: u32 = 1 << 31;
    const HAS_VALUE_SECTION: u32 = 1 << 28;
    const COLLISION: u8 = 254;
    let mut content = vec![0; WORD];
    if let Ok(indexed) = u16::try_from(length.saturating_sub(WORD)) {
        // A hash index fills the block.
        let buckets = indexed.saturating_sub(6);
        content.resize(WORD + usize::from(buckets), COLLISION);
        content.extend(buckets.to_le_bytes());
        content.extend((HAS_HASH_INDEX | 1).to_le_bytes());
    } else {
        // Too long for that, so a value section fills it. Compactions pass such a block, but a seek into it reports corruption.
        content.resize(length - WORD, 0);
        content.extend((HAS_VALUE_SECTION | 1).to_le_bytes());
    }
    content
}

/// The end of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) checksums: Checksums,
    pub(super) metaindex: Extent,
}

impl Footer {
    /// `None` if the bytes at this offset are no intact footer.
    pub(super) fn decode(offset: u64, bytes: &[u8]) -> Option<Self> {
        let mut bytes: [u8; FOOTER_BYTES] = bytes.try_into().ok()?;
        let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let (stored, checksums, length) = (word(5), Checksums { base: word(9) }, word(13) as usize + TRAILER_BYTES);
        let is_known = bytes[0] == XXH3 && matches!(word(41), 6 | 7) && bytes.ends_with(&MAGIC.to_le_bytes());
        bytes[5..9].fill(0);
        let metaindex = Extent { offset: offset.checked_sub(length as u64)?, length };
        (is_known && checksums.of(offset, &bytes) == stored).then_some(Self { checksums, metaindex })
    }
}

/// What a block is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockKind {
    Data,
    Index,
    Dictionary,
    RangeDeletions,
    Filter,
    /// The list of a filter's partitions.
    FilterIndex,
    FilterPartition,
    Properties,
    Metaindex,
    Footer,
}

impl BlockKind {
    pub(super) const fn is_filter(self) -> bool {
        matches!(self, Self::Filter | Self::FilterIndex | Self::FilterPartition)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Data => "data block",
            Self::Index => "index block",
            Self::Dictionary => "compression dictionary",
            Self::RangeDeletions => "range deletion block",
            Self::Filter | Self::FilterIndex | Self::FilterPartition => "filter block",
            Self::Properties => "properties block",
            Self::Metaindex => "metaindex block",
            Self::Footer => "footer",
        }
    }
}

/// The blocks that an intact metaindex block lists.
pub(super) fn meta_blocks(metaindex: &[u8]) -> Option<Vec<(BlockKind, Extent)>> {
    let block = |(name, mut handle): (Vec<u8>, &[u8])| {
        let kind = match name.as_slice() {
            b"rocksdb.index" => BlockKind::Index,
            b"rocksdb.compression_dict" => BlockKind::Dictionary,
            b"rocksdb.range_del" => BlockKind::RangeDeletions,
            b"rocksdb.properties" => BlockKind::Properties,
            name if name.starts_with(b"partitionedfilter.") => BlockKind::FilterIndex,
            _ => BlockKind::Filter,
        };
        Some((kind, Extent::decode(&mut handle)?))
    };
    pairs(&content(metaindex)?)?.into_iter().map(block).collect()
}

/// The properties that identify a file, and that say how its index is encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Properties {
    pub(super) session: Vec<u8>,
    pub(super) original_number: u64,
    pub(super) index_is_partitioned: bool,
    index_has_user_keys: bool,
    index_has_deltas: bool,
}

impl Properties {
    pub(super) fn decode(block: &[u8]) -> Option<Self> {
        let content = content(block)?;
        let pairs = pairs(&content)?;
        let bytes = |name: &str| pairs.iter().find(|(key, _)| key == name.as_bytes()).map(|(_, value)| *value);
        let number = |name: &str| varint(&mut bytes(name)?);
        Some(Self {
            session: bytes("rocksdb.creating.session.identity")?.to_vec(),
            original_number: number("rocksdb.original.file.number")?,
            index_is_partitioned: number("rocksdb.index.partitions").is_some_and(|partitions| partitions > 0),
            index_has_user_keys: number("rocksdb.index.key.is.user.key")? != 0,
            index_has_deltas: number("rocksdb.index.value.is.delta.encoded")? != 0,
        })
    }
}

/// A data block, by its entry in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DataBlock {
    pub(super) extent: Extent,
    /// No key of the block is above this one.
    pub(super) last: Vec<u8>,
    /// Whether older versions of `last` may be in the next block.
    pub(super) shares_last: bool,
}

/// The data blocks, or the partitions, that an intact index block lists.
pub(super) fn data_blocks(index: &[u8], properties: &Properties) -> Option<Vec<DataBlock>> {
    let content = content(index)?;
    let (mut input, mut key, mut blocks) = (entries(&content)?, Vec::new(), Vec::<DataBlock>::new());
    while !input.is_empty() {
        let (shared, unshared) = (length(&mut input)?, length(&mut input)?);
        if !properties.index_has_deltas {
            length(&mut input)?;
        }
        key.truncate(shared);
        key.extend_from_slice(take(&mut input, unshared)?);
        let extent = if properties.index_has_deltas && shared > 0 {
            let (previous, zigzag) = (blocks.last()?.extent, length(&mut input)?);
            let delta = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            Extent { offset: previous.end(), length: previous.length.checked_add_signed(delta)? }
        } else {
            Extent::decode(&mut input)?
        };
        let shares_last = !properties.index_has_user_keys;
        let user_key = key.len().checked_sub(if shares_last { SEQUENCE_BYTES } else { 0 })?;
        blocks.push(DataBlock { extent, last: key[..user_key].to_vec(), shares_last });
    }
    Some(blocks)
}

fn content(block: &[u8]) -> Option<Vec<u8>> {
    let (content, trailer) = block.split_last_chunk::<TRAILER_BYTES>()?;
    super::compression::decompress(trailer[0], content)
}

/// The entries of a block's content, without the restart offsets.
fn entries(content: &[u8]) -> Option<&[u8]> {
    /// The only flag beside the number of restarts that leaves the layout as it is.
    const UNIFORM_KEYS: u32 = 1 << 29;
    // The filter index of a file without point keys.
    if content.is_empty() {
        return Some(content);
    }
    let (rest, restarts) = content.split_last_chunk()?;
    match (u32::from_le_bytes(*restarts) & !UNIFORM_KEYS) as usize {
        0 => Some(&[]),
        restarts => rest.get(..rest.len().checked_sub(restarts * size_of::<u32>())?),
    }
}

fn pairs(content: &[u8]) -> Option<Vec<(Vec<u8>, &[u8])>> {
    let (mut input, mut key, mut pairs) = (entries(content)?, Vec::new(), Vec::new());
    while !input.is_empty() {
        let (shared, unshared, value) = (length(&mut input)?, length(&mut input)?, length(&mut input)?);
        key.truncate(shared);
        key.extend_from_slice(take(&mut input, unshared)?);
        pairs.push((key.clone(), take(&mut input, value)?));
    }
    Some(pairs)
}

pub(super) fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    input.split_off(..bytes)
}

pub(super) fn varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *input.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn length(input: &mut &[u8]) -> Option<usize> {
    usize::try_from(varint(input)?).ok()
}
