//! Merges one key range of all runs.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    fs::File,
    io,
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use thermocline_client::KeyRange;

use super::run::{Run, record_at};

/// Scratch space is freed in steps of this size.
const HOLE_BYTES: u64 = 512 << 10;

pub(crate) struct SortedBatch {
    /// Strictly ascending. Empty at the end of the range.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// Also counts the records that these replace.
    pub records: u64,
    /// The number of replaced records, and the first one's key.
    pub replaced: Option<(u64, Vec<u8>)>,
}

pub(crate) struct Merge {
    file: Arc<File>,
    range: KeyRange,
    cursors: Vec<Cursor>,
    unopened: Range<usize>,
    /// The next key of each cursor, and the cursor's index.
    heap: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl Merge {
    pub(super) fn new(file: Arc<File>, runs: &[Arc<Run>], range: KeyRange) -> Self {
        let cursors = runs.iter().map(|run| Cursor::new(Arc::clone(run), &range)).collect();
        Self { file, range, cursors, unopened: 0..runs.len(), heap: BinaryHeap::new() }
    }

    /// Reads until the batch reaches one of the limits. This blocks.
    pub(crate) fn next_batch(&mut self, max_bytes: usize, max_pairs: usize) -> io::Result<SortedBatch> {
        for index in self.unopened.by_ref() {
            let cursor = &mut self.cursors[index];
            if cursor.seek(&self.file, &self.range)? {
                self.heap.push(Reverse((cursor.record().0.to_vec(), index)));
            }
        }
        let (mut bytes, mut records) = (Vec::<u8>::with_capacity(max_bytes + max_bytes / 16), 0);
        // The start of each key, and the start and the end of its value.
        let mut offsets: Vec<(usize, usize, usize)> = Vec::new();
        let mut replaced: Option<(u64, Vec<u8>)> = None;
        while let Some(mut top) = self.heap.peek_mut() {
            let Reverse((next_key, index)) = &mut *top;
            let cursor = &mut self.cursors[*index];
            let (key, value, end) = cursor.record();
            if let Some((start, ..)) = offsets.pop_if(|last| bytes[last.0..last.1] == *key) {
                bytes.truncate(start);
                replaced.get_or_insert_with(|| (0, key.to_vec())).0 += 1;
            } else if bytes.len() >= max_bytes || offsets.len() >= max_pairs {
                break;
            }
            let start = bytes.len();
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
            offsets.push((start, start + key.len(), bytes.len()));
            records += 1;
            cursor.offset = end;
            if cursor.seek(&self.file, &self.range)? {
                next_key.clear();
                next_key.extend_from_slice(cursor.record().0);
            } else {
                PeekMut::pop(top);
            }
        }
        let bytes = Bytes::from(bytes);
        let pairs = offsets.into_iter().map(|(key, value, end)| (bytes.slice(key..value), bytes.slice(value..end)));
        Ok(SortedBatch { pairs: pairs.collect(), records, replaced })
    }
}

struct Cursor {
    run: Arc<Run>,
    unread: Range<usize>,
    block: Vec<u8>,
    offset: usize,
    /// Where the next hole starts. The first and the last block stay, because other ranges share them.
    freed: u64,
}

impl Cursor {
    fn new(run: Arc<Run>, range: &KeyRange) -> Self {
        let blocks_before = |key: &[u8]| run.blocks.partition_point(|block| *block.first_key < *key);
        let first = blocks_before(range.start()).saturating_sub(1);
        let end = if range.end().is_empty() { run.blocks.len() } else { blocks_before(range.end()) };
        let freed = run.blocks.get(first).map_or(0, |block| block.extent.end);
        Self { run, unread: first..end, block: Vec::new(), offset: 0, freed }
    }

    fn record(&self) -> (&[u8], &[u8], usize) {
        record_at(&self.block, self.offset)
    }

    /// Skips the records outside `range`. Returns `false` if none is left.
    fn seek(&mut self, file: &File, range: &KeyRange) -> io::Result<bool> {
        loop {
            while self.offset < self.block.len() {
                let (key, _, end) = self.record();
                if range.contains(key) {
                    return Ok(true);
                }
                self.offset = end;
            }
            let Some(index) = self.unread.next() else { return Ok(false) };
            let block = &self.run.blocks[index];
            if block.extent.start > self.freed + if self.unread.is_empty() { 0 } else { HOLE_BYTES } {
                punch_hole(file, self.freed..block.extent.start);
                self.freed = block.extent.start;
            }
            (self.block, self.offset) = (block.read(file)?, 0);
        }
    }
}

#[cfg(target_os = "linux")]
fn punch_hole(file: &File, extent: Range<u64>) {
    use rustix::fs::{FallocateFlags, fallocate};
    // A file system without holes frees the space when the file is closed.
    let _ = fallocate(
        file,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        extent.start,
        extent.end - extent.start,
    );
}

#[cfg(not(target_os = "linux"))]
fn punch_hole(_file: &File, _extent: Range<u64>) {}
