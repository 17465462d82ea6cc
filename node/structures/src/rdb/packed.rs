//! Reads the encodings that pack many elements into one string: listpacks, ziplists, intsets and zipmaps.

use bytes::{Buf, Bytes};

use super::{Error, Result, check};
use crate::parse_integer;

pub(super) const END: u8 = 0xff;
pub(super) const LISTPACK_HEADER_BYTES: usize = 6;
const ZIPLIST_HEADER_BYTES: usize = 10;

/// The remaining elements of a packed string. Integers read as their decimal text.
pub(super) struct Packed {
    rest: Bytes,
    name: &'static str,
    take: fn(&mut Bytes) -> Option<Bytes>,
}

impl Packed {
    pub(super) fn listpack(bytes: Bytes) -> Result<Self> {
        Self { rest: bytes, name: "listpack", take: listpack_entry }.unframed(LISTPACK_HEADER_BYTES)
    }

    pub(super) fn ziplist(bytes: Bytes) -> Result<Self> {
        Self { rest: bytes, name: "ziplist", take: ziplist_entry }.unframed(ZIPLIST_HEADER_BYTES)
    }

    pub(super) fn intset(mut rest: Bytes) -> Result<Self> {
        let name = "intset";
        let (width, count) = rest.try_get_u32_le().ok().zip(rest.try_get_u32_le().ok()).ok_or(Error::Corrupt(name))?;
        check(u64::from(width) * u64::from(count) == rest.len() as u64, name)?;
        let take = match width {
            2 => integer::<2>,
            4 => integer::<4>,
            8 => integer::<8>,
            _ => return Err(Error::Corrupt(name)),
        };
        Ok(Self { rest, name, take })
    }

    pub(super) fn more(&self) -> bool {
        !self.rest.is_empty()
    }

    pub(super) fn string(&mut self) -> Result<Bytes> {
        (self.take)(&mut self.rest).ok_or(Error::Corrupt(self.name))
    }

    pub(super) fn integer<T: TryFrom<i64>>(&mut self) -> Result<T> {
        parse_integer(&self.string()?).and_then(|value| value.try_into().ok()).ok_or(Error::Corrupt(self.name))
    }

    /// Removes the header, which starts with the total size, and the end marker.
    fn unframed(self, header_bytes: usize) -> Result<Self> {
        let (len, size) = (self.rest.len(), self.rest.first_chunk().map(|size| u32::from_le_bytes(*size) as usize));
        check(size == Some(len) && len > header_bytes && self.rest.ends_with(&[END]), self.name)?;
        Ok(Self { rest: self.rest.slice(header_bytes..len - 1), ..self })
    }
}

/// The fields of a zipmap, with their values.
pub(super) fn zipmap(bytes: Bytes) -> Result<impl Iterator<Item = Result<(Bytes, Bytes)>>> {
    // The first byte is a count that only small maps maintain.
    check(bytes.len() >= 2 && bytes.ends_with(&[END]), "zipmap")?;
    let mut rest = bytes.slice(1..bytes.len() - 1);
    Ok(std::iter::from_fn(move || (!rest.is_empty()).then(|| zipmap_entry(&mut rest).ok_or(Error::Corrupt("zipmap")))))
}

fn zipmap_entry(rest: &mut Bytes) -> Option<(Bytes, Bytes)> {
    let length = |rest: &mut Bytes| match rest.try_get_u8().ok()? {
        len @ 0..0xfe => Some(usize::from(len)),
        0xfe => rest.try_get_u32_le().ok().map(|len| len as usize),
        END => None,
    };
    let name = take(length(rest)?, rest)?;
    let (len, padding) = (length(rest)?, rest.try_get_u8().ok()?);
    let value = take(len, rest)?;
    take(padding.into(), rest).map(|_| (name, value))
}

fn listpack_entry(rest: &mut Bytes) -> Option<Bytes> {
    let before = rest.len();
    let entry = match rest.try_get_u8().ok()? {
        value @ 0x00..0x80 => value.to_string().into(),
        first @ 0x80..0xc0 => take((first & 0x3f).into(), rest)?,
        // The shifts extend the sign of 13 bits.
        first @ 0xc0..0xe0 => (i16::from_be_bytes([first, rest.try_get_u8().ok()?]) << 3 >> 3).to_string().into(),
        first @ 0xe0..0xf0 => take(u16::from_be_bytes([first & 0x0f, rest.try_get_u8().ok()?]).into(), rest)?,
        0xf0 => take(rest.try_get_u32_le().ok()? as usize, rest)?,
        0xf1 => integer::<2>(rest)?,
        0xf2 => integer::<3>(rest)?,
        0xf3 => integer::<4>(rest)?,
        0xf4 => integer::<8>(rest)?,
        _ => return None,
    };
    // The entry's size follows in digits of 7 bits. At some sizes, servers before Valkey 9 write a leading zero.
    let digits = (before - rest.len()).ilog2() as usize / 7 + 1;
    take(digits + usize::from(rest.starts_with(&[0])), rest)?;
    Some(entry)
}

fn ziplist_entry(rest: &mut Bytes) -> Option<Bytes> {
    // The size of the previous entry has one byte or five.
    if rest.try_get_u8().ok().filter(|first| *first != END)? == 0xfe {
        take(4, rest)?;
    }
    match rest.try_get_u8().ok()? {
        len @ 0x00..0x40 => take(len.into(), rest),
        first @ 0x40..0x80 => take(u16::from_be_bytes([first & 0x3f, rest.try_get_u8().ok()?]).into(), rest),
        0x80 => take(rest.try_get_u32().ok()? as usize, rest),
        0xc0 => integer::<2>(rest),
        0xd0 => integer::<4>(rest),
        0xe0 => integer::<8>(rest),
        0xf0 => integer::<3>(rest),
        first @ 0xf1..0xfe => Some((first - 0xf1).to_string().into()),
        0xfe => integer::<1>(rest),
        _ => None,
    }
}

fn take(len: usize, rest: &mut Bytes) -> Option<Bytes> {
    (len <= rest.len()).then(|| rest.split_to(len))
}

fn integer<const BYTES: usize>(rest: &mut Bytes) -> Option<Bytes> {
    (BYTES <= rest.len()).then(|| rest.get_int_le(BYTES).to_string().into())
}
