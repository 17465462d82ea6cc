//! The head of a sparse or large string, and the keys of its chunk records. See `docs/internals/redis-format.md`. Pure.

use bytes::{Buf, BufMut, Bytes};

use super::MAX_STRING_BYTES;
use super::chunk::{self, CHUNK_BYTES, ZEROS, paste};
use crate::layout::{ELEMENT_OVERHEAD_BYTES, element_key};
use crate::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use crate::wire::{put_bytes, put_len, take_len};
use crate::{Entry, Kind};

/// The version and the type of the head.
const PREFIX: [u8; 2] = [1, 6];
const SPARSE: u8 = 0;
const LARGE: u8 = 1;
const CHUNK_TAG: u8 = b'b';
const SUBKEY_BYTES: usize = 5;
/// A shorter bitmap is cheap to rewrite as a plain record.
const MIN_SPARSE_BYTES: usize = 16 << 10;
/// A sparse string is this many times as long as its chunks, or longer.
const MIN_SPARSENESS: usize = 8;

/// Whether the value of a [`Kind::Collection`] record is the head of a string.
pub fn is_head(value: &[u8]) -> bool {
    value.starts_with(&PREFIX)
}

/// The head of a string that is not a plain record.
#[derive(Clone, Debug)]
pub struct Head {
    pub(super) len: usize,
    pub(super) chunks: Chunks,
}

#[derive(Clone, Debug)]
pub(super) enum Chunks {
    /// Those of a sparse string, encoded, by ascending index. None is empty.
    Inline(Vec<(usize, Bytes)>),
    /// Those of a large string.
    Records(Generation),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Generation {
    pub number: u64,
    pub records: usize,
    /// The size of the records' values.
    pub bytes: usize,
}

impl Head {
    /// `None` if the bytes are not the head of a string.
    pub fn decode(value: &Bytes) -> Option<Self> {
        let mut input = value.strip_prefix(&PREFIX)?;
        let (storage, len) = (input.try_get_u8().ok()?, take_len(&mut input)?);
        let chunks = match storage {
            SPARSE if len <= MAX_VALUE_BYTES => {
                let mut chunks = Vec::<(usize, Bytes)>::new();
                while !input.is_empty() {
                    let follows = |index| chunks.last().is_none_or(|(last, _)| *last < index);
                    let (index, chunk) = chunk::take_numbered(&mut input).filter(|(index, _)| follows(*index))?;
                    chunks.push((index, value.slice_ref(chunk)));
                }
                Chunks::Inline(chunks)
            }
            LARGE if (MAX_VALUE_BYTES + 1..=MAX_STRING_BYTES).contains(&len) => Chunks::Records(Generation {
                number: input.try_get_u64().ok()?,
                records: take_len(&mut input)?,
                bytes: take_len(&mut input)?,
            }),
            _ => return None,
        };
        Some(Self { len, chunks })
    }

    /// The length of the string.
    pub const fn length(&self) -> usize {
        self.len
    }

    /// Whether the string exceeds 8 MiB, and so has chunk records.
    pub const fn is_large(&self) -> bool {
        matches!(self.chunks, Chunks::Records(_))
    }

    /// The whole string. `None` if it is large, or if the head is corrupt.
    pub fn expand(&self) -> Option<Bytes> {
        let Chunks::Inline(chunks) = &self.chunks else { return None };
        let mut value = vec![0; self.len];
        for (index, encoded) in chunks {
            for extent in chunk::extents(encoded) {
                let (at, bytes) = extent.ok()?;
                paste(&mut value, (index * CHUNK_BYTES + at, bytes));
            }
        }
        Some(value.into())
    }

    /// The head of a value that is worth storing as a sparse string.
    pub(super) fn sparse(value: &[u8]) -> Option<Self> {
        let (mut chunks, mut room) = (Vec::new(), sparse_room(value.len())?);
        for (index, piece) in value.chunks(CHUNK_BYTES).enumerate().filter(|(_, piece)| !chunk::is_blank(piece)) {
            let mut chunk = *ZEROS;
            paste(&mut chunk, (0, piece));
            let encoded = chunk::encode(&chunk);
            room = room.checked_sub(encoded.len())?;
            chunks.push((index, encoded));
        }
        Some(Self { len: value.len(), chunks: Chunks::Inline(chunks) })
    }

    /// Whether the string is better stored as a plain record.
    pub(super) fn is_dense(&self) -> bool {
        !self.is_large() && sparse_room(self.len).is_none_or(|room| self.chunk_bytes() > room)
    }

    /// The size of the encoded chunks.
    pub(super) fn chunk_bytes(&self) -> usize {
        match &self.chunks {
            Chunks::Inline(chunks) => chunks.iter().map(|(_, chunk)| chunk.len()).sum(),
            Chunks::Records(generation) => generation.bytes,
        }
    }

    /// The size of the keys of the chunk records.
    pub(super) const fn chunk_key_bytes(&self, key: &[u8]) -> usize {
        let Chunks::Records(generation) = &self.chunks else { return 0 };
        generation.records * (key.len() + ELEMENT_OVERHEAD_BYTES + SUBKEY_BYTES)
    }

    /// The generation of the chunk records, if the string has any.
    pub(crate) const fn generation(&self) -> Option<u64> {
        if let Chunks::Records(generation) = &self.chunks { Some(generation.number) } else { None }
    }

    /// The key prefix of the chunk records, if the string has any.
    pub fn record_prefix(&self, key: &[u8]) -> Option<Bytes> {
        Some(element_key(key, self.generation()?, &[CHUNK_TAG]))
    }

    pub(crate) fn entry(&self, expires_at_ms: u64) -> Entry {
        let mut out = PREFIX.to_vec();
        out.push(if self.is_large() { LARGE } else { SPARSE });
        put_len(&mut out, self.len);
        match &self.chunks {
            Chunks::Inline(chunks) => {
                for (index, chunk) in chunks {
                    put_len(&mut out, *index);
                    put_bytes(&mut out, chunk);
                }
            }
            Chunks::Records(Generation { number, records, bytes }) => {
                out.put_u64(*number);
                put_len(&mut out, *records);
                put_len(&mut out, *bytes);
            }
        }
        Entry::new(Kind::Collection, out.into(), expires_at_ms)
    }
}

/// The most that the chunks of a sparse string of this length may take. `None` if it is too short to be one.
fn sparse_room(len: usize) -> Option<usize> {
    (len > MIN_SPARSE_BYTES).then_some(len / MIN_SPARSENESS)
}

pub(super) const fn subkey(index: usize) -> [u8; SUBKEY_BYTES] {
    let [a, b, c, d] = (index as u32).to_be_bytes();
    [CHUNK_TAG, a, b, c, d]
}

/// The index in the key of a chunk record, or in any suffix of it.
pub(super) fn index_of(key: &[u8]) -> Option<usize> {
    key.last_chunk().map(|index| u32::from_be_bytes(*index) as usize)
}

/// Whether a string under this stored key can have chunk records, in a shard that `owns` some keys.
pub(super) fn can_be_large(key: &[u8], owns: impl FnOnce(&[u8]) -> bool) -> bool {
    key.len() + ELEMENT_OVERHEAD_BYTES + SUBKEY_BYTES <= MAX_KEY_BYTES && owns(&element_key(key, u64::MAX, &[u8::MAX]))
}
