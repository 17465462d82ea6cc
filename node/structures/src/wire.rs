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

/// Writes the number of items, then each item. An `Option` is a list of at most one.
pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_len(out, items.len());
    items.iter().for_each(|item| put(out, item));
}

pub(crate) fn put_words(out: &mut Vec<u8>, words: &[Bytes]) {
    put_list(out, words, |out, word| put_bytes(out, word));
}

pub(crate) fn take_list<T>(input: &mut Bytes, take: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    (0..take_len(input)?).map(|_| take(input)).collect()
}

pub(crate) fn take_option<T>(input: &mut Bytes, take: impl FnOnce(&mut Bytes) -> Option<T>) -> Option<Option<T>> {
    if take_flag(input)? { take(input).map(Some) } else { Some(None) }
}

pub(crate) fn take_words(input: &mut Bytes) -> Option<Vec<Bytes>> {
    take_list(input, take_bytes)
}

pub(crate) fn take_text(input: &mut Bytes) -> Option<String> {
    String::from_utf8(take_bytes(input)?.into()).ok()
}

pub(crate) fn take_flag(input: &mut Bytes) -> Option<bool> {
    input.try_get_u8().ok().filter(|byte| *byte <= 1).map(|byte| byte == 1)
}

/// The big-endian number at the start of `bytes`.
pub(crate) fn leading_u64(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_be_bytes)
}
