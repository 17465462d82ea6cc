//! A run: sorted records in raw or LZ4 blocks. A record is the lengths of its key and value, four bytes each, followed by both.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt};

use bytes::{Buf, BufMut, Bytes};
use xxhash_rust::xxh3::xxh3_64;

use super::MAX_MERGES;

/// A merge holds one block of each run.
const BLOCK_BYTES: usize = 32 << 10;
/// While compression saves little, only one in so many blocks tries it.
const PROBE_BLOCKS: usize = 32;
const HEADER_BYTES: usize = 8;

/// The key, the value and the end of the record at `offset`.
pub(super) fn record_at(records: &[u8], offset: usize) -> (&[u8], &[u8], usize) {
    let mut rest = &records[offset..];
    let (key, value) = (rest.get_u32_le() as usize, rest.get_u32_le() as usize);
    (&rest[..key], &rest[key..key + value], offset + HEADER_BYTES + key + value)
}

/// Records in the order of their arrival.
#[derive(Default)]
pub(super) struct Buffer {
    records: Vec<u8>,
    /// Each record's abbreviated key, which decides most comparisons without a cache miss, and its offset.
    index: Vec<(u64, usize)>,
}

impl Buffer {
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) {
        self.index.push((0, self.records.len()));
        self.records.put_u32_le(key.len() as u32);
        self.records.put_u32_le(value.len() as u32);
        self.records.extend_from_slice(key);
        self.records.extend_from_slice(value);
    }

    pub(super) fn bytes(&self) -> usize {
        self.records.len() + size_of_val(self.index.as_slice())
    }

    /// Moves the records to `file`, from `start` on.
    pub(super) fn spill(&mut self, file: &File, start: u64) -> Run {
        self.sort();
        let last_key = self.index.last().map(|(_, offset)| Bytes::copy_from_slice(record_at(&self.records, *offset).0));
        let mut run = Run { end: start, records: self.index.len() as u64, last_key, ..Run::default() };
        let mut block = Vec::new();
        for (position, &(_, offset)) in self.index.iter().enumerate() {
            block.extend_from_slice(&self.records[offset..record_at(&self.records, offset).2]);
            if block.len() >= BLOCK_BYTES || position + 1 == self.index.len() {
                run.append(file, &block);
                block.clear();
            }
        }
        run.blocks.shrink_to_fit();
        run.memory_bytes += MAX_MERGES * run.blocks.iter().map(|block| block.plain_bytes).max().unwrap_or(0);
        self.records.clear();
        self.index.clear();
        run
    }

    /// Equal keys keep their order.
    fn sort(&mut self) {
        let records = self.records.as_slice();
        if records.is_empty() {
            return;
        }
        let key = |offset: usize| record_at(records, offset).0;
        let mut shared = key(0);
        for (_, offset) in &self.index {
            shared = &shared[..shared.iter().zip(key(*offset)).take_while(|(left, right)| left == right).count()];
        }
        for (abbreviated, offset) in &mut self.index {
            let (mut word, rest) = ([0_u8; 8], &key(*offset)[shared.len()..]);
            let length = rest.len().min(word.len());
            word[..length].copy_from_slice(&rest[..length]);
            *abbreviated = u64::from_be_bytes(word);
        }
        self.index.sort_unstable_by(|left, right| {
            left.0.cmp(&right.0).then_with(|| (key(left.1), left.1).cmp(&(key(right.1), right.1)))
        });
    }
}

#[derive(Default)]
pub(super) struct Run {
    pub blocks: Vec<Block>,
    pub records: u64,
    pub last_key: Option<Bytes>,
    /// Where the next run starts in the file.
    pub end: u64,
    /// Of its index, and of the blocks that merges hold.
    pub memory_bytes: usize,
    /// Whether a write to the file failed.
    pub has_failed: bool,
}

impl Run {
    fn append(&mut self, file: &File, plain: &[u8]) {
        let first_key = Box::<[u8]>::from(record_at(plain, 0).0);
        let compresses =
            self.blocks.len().is_multiple_of(PROBE_BLOCKS) || self.blocks.last().is_some_and(Block::is_compressed);
        let compressed = compresses.then(|| lz4_flex::block::compress(plain));
        let packed = compressed.as_deref().filter(|packed| packed.len() < plain.len() / 8 * 7).unwrap_or(plain);
        let (extent, checksum) = (self.end..self.end + packed.len() as u64, xxh3_64(packed));
        self.has_failed = self.has_failed || file.write_all_at(packed, extent.start).is_err();
        self.end = extent.end;
        self.memory_bytes += size_of::<Block>() + first_key.len();
        let unwritten = self.has_failed.then(|| Box::<[u8]>::from(packed));
        self.blocks.push(Block { first_key, plain_bytes: plain.len(), extent, checksum, unwritten });
    }
}

pub(super) struct Block {
    pub first_key: Box<[u8]>,
    pub plain_bytes: usize,
    pub extent: Range<u64>,
    checksum: u64,
    /// The content stays here if the file did not take it, because a pipe cannot be read again.
    unwritten: Option<Box<[u8]>>,
}

impl Block {
    const fn is_compressed(&self) -> bool {
        self.extent.end - self.extent.start < self.plain_bytes as u64
    }

    pub(super) fn read(&self, file: &File) -> io::Result<Vec<u8>> {
        let mut packed = vec![0_u8; (self.extent.end - self.extent.start) as usize];
        match &self.unwritten {
            Some(content) => packed.copy_from_slice(content),
            None => file.read_exact_at(&mut packed, self.extent.start)?,
        }
        if xxh3_64(&packed) != self.checksum {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a block has a wrong checksum"));
        }
        if !self.is_compressed() {
            return Ok(packed);
        }
        lz4_flex::block::decompress(&packed, self.plain_bytes).map_err(io::Error::other)
    }
}
