//! Redis's two encodings of a sketch.
//!
//! The header is `HYLL`, the encoding, three unused bytes and a cached count of eight. The dense encoding packs six bits
//! per register, least significant first. The sparse one is a sequence of runs, each with its rank and length minus one:
//! `00llllll` and `01llllll llllllll` for empty registers, and `1rrrrrll` for the others.

use bytes::Bytes;

use super::sketch::{REGISTERS, Sketch};
use crate::error::{Error, Result};

const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
const MAX_SPARSE_BYTES: usize = 3000;
const MAX_SPARSE_RANK: u8 = 32;
const INVALID_CACHE: u64 = 1 << 63;
pub(super) const NOT_A_SKETCH: Error = Error::new("WRONGTYPE Key is not a valid HyperLogLog string value.");

pub(super) fn decode(value: &[u8]) -> Result<Sketch> {
    const CORRUPT: Error = Error::new("INVALIDOBJ Corrupted HLL object detected");
    match (value.strip_prefix(b"HYLL"), value.get(HEADER_BYTES..)) {
        (Some([DENSE, ..]), Some(body)) if body.len() == DENSE_BYTES => Ok(decode_dense(body)),
        (Some([SPARSE, ..]), Some(body)) => decode_sparse(body).ok_or(CORRUPT),
        _ => Err(NOT_A_SKETCH),
    }
}

pub(super) fn encode(sketch: &Sketch) -> Bytes {
    let (encoding, body) = encode_sparse(sketch).map_or_else(|| (DENSE, encode_dense(sketch)), |body| (SPARSE, body));
    [&b"HYLL"[..], &[encoding, 0, 0, 0], &INVALID_CACHE.to_le_bytes(), &body].concat().into()
}

fn decode_dense(body: &[u8]) -> Sketch {
    let unpack = |&[a, b, c]: &[u8; 3]| [a, a >> 6 | b << 2, b >> 4 | c << 4, c >> 2].map(|rank| rank & 0x3f);
    Sketch(body.as_chunks().0.iter().flat_map(unpack).collect())
}

fn encode_dense(sketch: &Sketch) -> Vec<u8> {
    sketch.0.as_chunks().0.iter().flat_map(|&[a, b, c, d]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]).collect()
}

fn decode_sparse(mut body: &[u8]) -> Option<Sketch> {
    let mut registers = Vec::with_capacity(REGISTERS);
    while registers.len() < REGISTERS {
        let (rank, len) = match *body.split_off_first()? {
            short @ ..0x40 => (0, short.into()),
            long @ 0x40..0x80 => (0, u16::from_be_bytes([long & 0x3f, *body.split_off_first()?])),
            ranked => ((ranked >> 2 & 0x1f) + 1, (ranked & 3).into()),
        };
        registers.resize(registers.len() + usize::from(len) + 1, rank);
    }
    (body.is_empty() && registers.len() == REGISTERS).then_some(Sketch(registers))
}

/// `None` if the sketch needs the dense encoding.
fn encode_sparse(sketch: &Sketch) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for run in sketch.0.chunk_by(u8::eq) {
        match *run.first()? {
            0 if run.len() <= 0x40 => body.push(run.len() as u8 - 1),
            0 => body.extend((0x4000 | (run.len() as u16 - 1)).to_be_bytes()),
            rank @ 1..=MAX_SPARSE_RANK => {
                body.extend(run.chunks(4).map(|part| 0x80 | (rank - 1) << 2 | (part.len() as u8 - 1)));
            }
            _ => return None,
        }
        if HEADER_BYTES + body.len() > MAX_SPARSE_BYTES {
            return None;
        }
    }
    Some(body)
}
