//! Writes numbers, strings, elements and listpacks.

use bytes::BufMut;

use super::packed::{END, LISTPACK_HEADER_BYTES};
use super::{Version, tag};
use crate::portable::{Element, Type};

/// Redis has 48 bits for the expiry of a field.
const MAX_REDIS_EXPIRY_MS: u64 = (1 << 48) - 1;

/// An encoding that lists a collection's elements one by one. A server packs a small collection when it loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(u8);

impl Encoding {
    pub(super) const VALKEY_FIELD_TTLS: Self = Self(tag::VALKEY_HASH_TTLS);
    pub(super) const REDIS_FIELD_TTLS: Self = Self(tag::REDIS_HASH_TTLS);

    /// `None` for a stream. That of a hash has no room for the TTLs of fields.
    pub const fn of(of: Type) -> Option<Self> {
        match of {
            Type::Hash => Some(Self(tag::HASH)),
            Type::Set => Some(Self(tag::SET)),
            Type::SortedSet => Some(Self(tag::SORTED_SET)),
            Type::List => Some(Self(tag::LIST)),
            Type::Stream => None,
        }
    }

    pub(super) const fn tag(self) -> u8 {
        self.0
    }

    pub(super) const fn version(self) -> Version {
        match self {
            Self::VALKEY_FIELD_TTLS => Version::Valkey9,
            Self::REDIS_FIELD_TTLS => Version::Redis7_4,
            _ => Version::Redis5,
        }
    }

    /// Writes what precedes the elements.
    pub(super) fn put_start(self, out: &mut Vec<u8>, length: u64) {
        if self == Self::REDIS_FIELD_TTLS {
            // A lower bound of the expiries. With this one they are absolute, and 0 means none.
            put_time(out, Some(1));
        }
        put_number(out, length);
    }

    pub(super) fn put_element(self, out: &mut Vec<u8>, element: &Element) {
        if self == Self::REDIS_FIELD_TTLS {
            put_number(out, element.expires_at_ms.min(MAX_REDIS_EXPIRY_MS));
        }
        put_string(out, &element.name);
        match self.0 {
            tag::HASH | tag::REDIS_HASH_TTLS => put_string(out, &element.value),
            tag::VALKEY_HASH_TTLS => {
                put_string(out, &element.value);
                put_time(out, Some(element.expires_at_ms).filter(|at_ms| *at_ms != 0));
            }
            tag::SORTED_SET => out.put_f64_le(element.score),
            _ => {}
        }
    }
}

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

/// Writes a Unix time, or -1 for none.
pub(super) fn put_time(out: &mut Vec<u8>, time_ms: Option<u64>) {
    out.put_i64_le(time_ms.map_or(-1, |time_ms| time_ms.try_into().unwrap_or(i64::MAX)));
}

#[derive(Default)]
pub(super) struct Listpack {
    entries: Vec<u8>,
    count: u16,
    /// An entry's size is the largest that its digits allow. Servers before Valkey 9 expect one digit more, and would crash.
    pub needs_valkey_9: bool,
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
        // The size follows in digits of 7 bits, for reading backwards.
        let last = size.ilog2() / 7;
        self.needs_valkey_9 |= last > 0 && size + 1 == 0x80 << (7 * last);
        self.entries.push((size >> (7 * last)) as u8);
        self.entries.extend((0..last).rev().map(|digit| (size >> (7 * digit)) as u8 | 0x80));
        // The largest count means "unknown".
        self.count = self.count.saturating_add(1);
    }
}
