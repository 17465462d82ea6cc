//! A *chunk* is 4 KiB of a string. Its encoding leaves out runs of zero bytes, so an empty one is all zeros. Pure.

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::wire::{put_bytes, put_len, take_len};

pub(crate) const CHUNK_BYTES: usize = 4 << 10;
pub(crate) const ZEROS: &Chunk = &[0; CHUNK_BYTES];
const WORD_BYTES: usize = 8;

pub(crate) type Chunk = [u8; CHUNK_BYTES];

/// Bytes at an offset.
pub(crate) type Extent<'a> = (usize, &'a [u8]);

pub(super) fn encode(chunk: &Chunk) -> Bytes {
    let is_zero = |word: &[u8; WORD_BYTES]| u64::from_ne_bytes(*word) == 0;
    let (mut out, mut at, mut end) = (Vec::new(), 0, 0);
    for words in chunk.as_chunks::<WORD_BYTES>().0.chunk_by(|a, b| is_zero(a) == is_zero(b)) {
        let run = words.as_flattened();
        if let Some(first) = run.iter().take(WORD_BYTES).position(|byte| *byte != 0)
            && let Some(last) = run.iter().rposition(|byte| *byte != 0)
        {
            put_len(&mut out, at + first - end);
            put_bytes(&mut out, run.get(first..=last).unwrap_or_default());
            end = at + last + 1;
        }
        at += run.len();
    }
    out.into_boxed_slice().into()
}

pub(super) fn decode(encoded: &[u8]) -> Result<Chunk> {
    let mut chunk = *ZEROS;
    for extent in extents(encoded) {
        paste(&mut chunk, extent?);
    }
    Ok(chunk)
}

/// The stored bytes of an encoded chunk, in order. The caller must stop at an error.
pub(super) fn extents(mut encoded: &[u8]) -> impl Iterator<Item = Result<Extent<'_>>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        if encoded.is_empty() {
            return None;
        }
        let extent = take_numbered(&mut encoded).map(|(gap, bytes)| (end + gap, bytes));
        end = extent.map_or(usize::MAX, |(at, bytes)| at + bytes.len());
        Some(extent.filter(|_| end <= CHUNK_BYTES).ok_or(Error::CORRUPT))
    })
}

/// Consumes a varint and a string.
pub(super) fn take_numbered<'a>(input: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let (number, len) = (take_len(input)?, take_len(input)?);
    Some((number, input.split_off(..len)?))
}

/// Cuts an extent of a string at the boundaries of chunks. Each piece has the index of its chunk, and its offset there.
pub(crate) fn pieces((mut offset, mut bytes): Extent<'_>) -> impl Iterator<Item = (usize, Extent<'_>)> {
    std::iter::from_fn(move || {
        let (index, at) = (offset / CHUNK_BYTES, offset % CHUNK_BYTES);
        let len = bytes.len().min(CHUNK_BYTES - at);
        offset += len;
        bytes.split_off(..len).filter(|piece| !piece.is_empty()).map(|piece| (index, (at, piece)))
    })
}

/// Copies an extent into a buffer that covers it.
pub(crate) fn paste(buffer: &mut [u8], (at, bytes): Extent<'_>) {
    if let Some(target) = buffer.get_mut(at..at + bytes.len()) {
        target.copy_from_slice(bytes);
    }
}

/// Whether a piece has only zeros.
pub(super) fn is_blank(piece: &[u8]) -> bool {
    ZEROS.starts_with(piece)
}
