//! Reads and changes the chunks of a sparse or large string.

use std::ops::Range;

use bytes::Bytes;

use super::chunk::{self, CHUNK_BYTES, Extent, paste};
use super::head::{Chunks, Head, index_of, subkey};
use crate::error::{Error, Result, ensure};
use crate::layout::element_key;
use crate::transaction::Transaction;
use crate::{Entry, Kind};

/// Up to this many chunks are read by key, which unlike a scan needs no seek in every tier.
const MAX_POINT_READS: usize = 2;
const FIRST_PAGE_RECORDS: usize = 16;
const MAX_PAGE_RECORDS: usize = 256;
const INLINE_CHUNKS_PER_STEP: usize = 16;

pub(super) struct Chunked {
    /// The stored key of the head.
    pub key: Bytes,
    pub head: Head,
    /// The chunk record that was used last. A command usually writes the one that it has read.
    recent: Option<(usize, Bytes)>,
}

impl Chunked {
    pub(super) fn new(tx: &mut Transaction<'_>, name: &Bytes, head: Head) -> Result<Self> {
        if let Chunks::Inline(chunks) = &head.chunks {
            tx.charge(chunks.len() / INLINE_CHUNKS_PER_STEP, 0)?;
        }
        Ok(Self { key: tx.stored(name), head, recent: None })
    }

    /// Calls `visit` with the stored bytes of a range, in order, until it returns `false`.
    pub(super) fn visit(
        &mut self,
        tx: &mut Transaction<'_>,
        range: Range<usize>,
        mut visit: impl FnMut(&mut Transaction<'_>, Extent<'_>) -> Result<bool>,
    ) -> Result<()> {
        self.walk(tx, range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES), |tx, index, encoded| {
            for extent in chunk::extents(encoded) {
                let (at, bytes) = extent?;
                let offset = index * CHUNK_BYTES + at;
                let wanted = range.start.saturating_sub(offset)..range.end.saturating_sub(offset).min(bytes.len());
                if let Some(bytes) = bytes.get(wanted.clone()).filter(|bytes| !bytes.is_empty())
                    && !visit(tx, (offset + wanted.start, bytes))?
                {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Overwrites bytes. The patches must ascend. The caller then writes the head.
    pub(super) fn patch(&mut self, tx: &mut Transaction<'_>, patches: &[Extent<'_>]) -> Result<()> {
        let mut pieces = patches.iter().copied().flat_map(chunk::pieces).peekable();
        while let Some(&(index, _)) = pieces.peek() {
            let previous = self.get(tx, index)?;
            let mut chunk = chunk::decode(&previous)?;
            while let Some((_, piece)) = pieces.next_if(|(next, _)| *next == index) {
                paste(&mut chunk, piece);
            }
            tx.charge(1, 0)?;
            let encoded = chunk::encode(&chunk);
            if encoded != previous {
                self.replace(tx, index, previous.len(), encoded)?;
            }
        }
        Ok(())
    }

    /// An encoded chunk. It is empty if all its bytes are zero.
    fn get(&mut self, tx: &mut Transaction<'_>, index: usize) -> Result<Bytes> {
        match (&self.head.chunks, &self.recent) {
            (Chunks::Inline(chunks), _) => {
                let found = chunks.binary_search_by_key(&index, |(index, _)| *index).ok().and_then(|at| chunks.get(at));
                Ok(found.map(|(_, chunk)| chunk.clone()).unwrap_or_default())
            }
            (Chunks::Records(_), Some((recent, chunk))) if *recent == index => Ok(chunk.clone()),
            (Chunks::Records(generation), _) => {
                let key = element_key(&self.key, generation.number, &subkey(index));
                let chunk = tx.transient(|tx| tx.get_record(&key))?.map(|entry| entry.value).unwrap_or_default();
                self.recent = Some((index, chunk.clone()));
                Ok(chunk)
            }
        }
    }

    fn replace(&mut self, tx: &mut Transaction<'_>, index: usize, previous_bytes: usize, chunk: Bytes) -> Result<()> {
        let generation = match &mut self.head.chunks {
            Chunks::Inline(chunks) => {
                let at = chunks.partition_point(|(other, _)| *other < index);
                let replaced = at..chunks.partition_point(|(other, _)| *other <= index);
                chunks.splice(replaced, (!chunk.is_empty()).then_some((index, chunk)));
                return Ok(());
            }
            Chunks::Records(generation) => generation,
        };
        let key = element_key(&self.key, generation.number, &subkey(index));
        ensure(tx.owns(&key), Error::limit("ERR a shard boundary divides this string; merge the two shards"))?;
        let records = generation.records + usize::from(!chunk.is_empty());
        generation.records = records.saturating_sub(usize::from(previous_bytes > 0));
        generation.bytes = (generation.bytes + chunk.len()).saturating_sub(previous_bytes);
        self.recent = Some((index, chunk.clone()));
        if chunk.is_empty() { tx.delete_record(&key) } else { tx.put_record(&key, Entry::new(Kind::Element, chunk, 0)) }
    }

    /// Calls `visit` with the encoded chunks in a range of indexes, until it returns `false`. It may leave out empty ones.
    fn walk(
        &mut self,
        tx: &mut Transaction<'_>,
        indexes: Range<usize>,
        mut visit: impl FnMut(&mut Transaction<'_>, usize, &[u8]) -> Result<bool>,
    ) -> Result<()> {
        let Some(generation) = self.head.generation().filter(|_| indexes.len() > MAX_POINT_READS) else {
            for index in indexes {
                let chunk = self.get(tx, index)?;
                if !visit(tx, index, &chunk)? {
                    break;
                }
            }
            return Ok(());
        };
        let [mut start, end] = [indexes.start, indexes.end].map(|at| element_key(&self.key, generation, &subkey(at)));
        let mut limit = FIRST_PAGE_RECORDS;
        loop {
            let page = tx.page(&start, &end, false, limit)?;
            for (key, chunk) in page.records {
                if !visit(tx, index_of(&key).ok_or(Error::CORRUPT)?, &chunk)? {
                    return Ok(());
                }
            }
            let Some(last) = page.last else { return Ok(()) };
            (start, limit) = ([&last[..], &[0]].concat().into(), MAX_PAGE_RECORDS.min(2 * limit));
        }
    }
}
