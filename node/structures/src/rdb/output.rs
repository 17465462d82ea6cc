//! Writes numbers, strings and listpacks.

use bytes::BufMut;

use super::packed::{END, LISTPACK_HEADER_BYTES};

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => out.push(number as u8),
        0x40..0x4000 => out.put_u16(0x4000 | number as u16),
        0x4000..0x1_0000_0000 => out.put_uint(0x80 << 32 | number, 5),
        _ => {
            out.push(0x81);
            out.put_u64(number);
        }
    }
}

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_number(out, count as u64);
}

pub(super) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_count(out, string.len());
    out.put_slice(string);
}

#[derive(Default)]
pub(super) struct Listpack {
    entries: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub(super) fn integer(&mut self, value: i64) {
        match value {
            0..0x80 => self.push(&[value as u8], &[]),
            _ => self.push(&[0xf4], &value.to_le_bytes()),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        match (string.len() as u32).to_le_bytes() {
            [len @ 0..0x40, 0, 0, 0] => self.push(&[0x80 | len], string),
            [low, high @ 0..0x10, 0, 0] => self.push(&[0xe0 | high, low], string),
            [a, b, c, d] => self.push(&[0xf0, a, b, c, d], string),
        }
    }

    /// Writes the listpack as a string.
    pub(super) fn finish(self, out: &mut Vec<u8>) {
        let size = LISTPACK_HEADER_BYTES + self.entries.len() + 1;
        put_count(out, size);
        out.put_u32_le(size as u32);
        out.put_u16_le(self.count);
        out.extend(self.entries);
        out.push(END);
    }

    fn push(&mut self, encoding: &[u8], data: &[u8]) {
        self.entries.put_slice(encoding);
        self.entries.put_slice(data);
        let size = encoding.len() + data.len();
        let last = back_length_bytes(size) - 1;
        self.entries.push((size >> (7 * last)) as u8);
        self.entries.extend((0..last).rev().map(|digit| (size >> (7 * digit)) as u8 | 0x80));
        // The largest count means "unknown".
        self.count = self.count.saturating_add(1);
    }
}

/// The size of the length that follows a listpack entry. All bounds but the first are one less than the digits allow, as in Redis 7.
const fn back_length_bytes(entry_bytes: usize) -> usize {
    match entry_bytes {
        0..0x80 => 1,
        0x80..0x3fff => 2,
        0x3fff..0x1f_ffff => 3,
        0x1f_ffff..0xfff_ffff => 4,
        _ => 5,
    }
}
