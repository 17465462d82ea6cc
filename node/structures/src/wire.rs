//! Length-prefixed byte strings, shared by programs and collection heads. Lengths are LEB128 varints.

use bytes::{Buf, Bytes};

pub(crate) fn put_len(out: &mut Vec<u8>, mut len: usize) {
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

pub(crate) fn take_len(input: &mut impl Buf) -> Option<usize> {
    let mut len = 0u64;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.try_get_u8().ok()?;
        len |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return usize::try_from(len).ok();
        }
    }
    None
}

pub(crate) fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    let len = take_len(input)?;
    (len <= input.len()).then(|| input.split_to(len))
}

/// The big-endian number at the start of `bytes`.
pub(crate) fn leading_u64(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_be_bytes)
}
