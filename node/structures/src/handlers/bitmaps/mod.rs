//! Bitmap commands. A bitmap is a string, and bit 0 is the most significant bit of its first byte.

mod bitfield;
mod bitop;
#[cfg(test)]
mod tests;
mod windows;

use std::ops::Range;

use self::windows::Windows;
use crate::Reply;
use crate::args::Args;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::number::{index_range, parse_integer};
use crate::string::StringValue;
use crate::string::chunk::Extent;
use crate::transaction::Transaction;

const ONE_RECORD: &str = "Rewrites a bitmap of up to 8 MiB whole, apart from the zeros of a sparse one.";
const INVALID_OFFSET: Error = Error::new("ERR bit offset is not an integer or out of range");

pub(super) const COMMANDS: &[Command] = &[
    read("bitcount", -2, bitcount),
    adds("bitfield", -2, |tx, args| bitfield::run(tx, args, true)).differs(ONE_RECORD),
    read("bitfield_ro", -2, |tx, args| bitfield::run(tx, args, false)),
    adds("bitop", -4, bitop::run).keys_at(2, -1),
    read("bitpos", -3, bitpos),
    read("getbit", 3, getbit),
    adds("setbit", 4, setbit).differs(ONE_RECORD),
];

/// Parses an offset in units of `width` bits, and returns it in bits.
fn parse_offset(text: &[u8], width: u32) -> Result<usize> {
    let offset = parse_integer(text).and_then(|offset| u32::try_from(offset).ok()?.checked_mul(width));
    offset.map(|offset| offset as usize).ok_or(INVALID_OFFSET)
}

fn get_bit(bitmap: &[u8], offset: usize) -> bool {
    bitmap.get(offset / 8).is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

fn set_bit(bitmap: &mut [u8], offset: usize, bit: bool) {
    let mask = 0x80 >> (offset % 8);
    if let Some(byte) = bitmap.get_mut(offset / 8) {
        *byte = if bit { *byte | mask } else { *byte & !mask };
    }
}

/// The bytes that hold a range of bits.
const fn bytes_of(bits: &Range<usize>) -> Range<usize> {
    bits.start / 8..bits.end.div_ceil(8)
}

fn getbit(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, offset) = (args.bytes()?, parse_offset(args.bytes()?, 1)?);
    let byte = StringValue::open_bitmap(tx, key)?.copy(tx, offset / 8..offset / 8 + 1)?;
    Ok(Reply::count(get_bit(&byte, offset % 8)))
}

fn setbit(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const INVALID_BIT: Error = Error::new("ERR bit is not an integer or out of range");
    let (key, offset) = (args.bytes()?, parse_offset(args.bytes()?, 1)?);
    let bit = args.choice(&[("0", false), ("1", true)]).map_err(|_| INVALID_BIT)?;
    Windows::update(tx, key, offset + 1, std::iter::once(offset..offset + 1), |windows| {
        let byte = windows.starting_at(offset);
        let previous = get_bit(byte, offset % 8);
        set_bit(byte, offset % 8, bit);
        Reply::count(previous)
    })
}

/// The arguments `[start [end [BYTE | BIT]]]`.
struct Span {
    start: i64,
    end: Option<i64>,
    unit_bits: usize,
}

impl Span {
    fn parse(mut args: Args<'_>) -> Result<Self> {
        ensure(args.rest.len() <= 3, Error::SYNTAX)?;
        let start = if args.more() { args.integer()? } else { 0 };
        let end = args.more().then(|| args.integer()).transpose()?;
        let unit_bits = if args.more() { args.choice(&[("byte", 8), ("bit", 1)])? } else { 8 };
        Ok(Self { start, end, unit_bits })
    }

    fn bits(&self, bitmap: &StringValue) -> Range<usize> {
        let len = bitmap.len() * 8 / self.unit_bits;
        // As in GETRANGE, an end before the first unit means the first unit.
        let units = index_range(self.start, self.end.unwrap_or(-1).max(-(len as i64)), len);
        units.start * self.unit_bits..units.end * self.unit_bits
    }
}

/// For each byte of an extent that overlaps `bits`: the offset of its first bit, and a mask of the bits in range that equal `bit`.
fn matches((offset, bytes): Extent<'_>, bits: Range<usize>, bit: bool) -> impl Iterator<Item = (usize, u8)> {
    bytes.iter().zip(offset..).map(move |(byte, at)| {
        let first = at * 8;
        let in_range =
            (u8::MAX >> bits.start.saturating_sub(first)) & (u8::MAX << (first + 8).saturating_sub(bits.end));
        (first, in_range & if bit { *byte } else { !byte })
    })
}

/// The ones of an extent within `bits`. Only its first and last byte can have bits outside.
fn count_ones((offset, bytes): Extent<'_>, bits: &Range<usize>) -> u32 {
    let masked = |extent| matches(extent, bits.clone(), true).map(|(_, mask)| mask.count_ones()).sum::<u32>();
    let (first, rest) = bytes.split_at(bytes.len().min(1));
    let words = rest.split_last().map_or(&[][..], |(_, inner)| inner.as_chunks::<8>().0);
    let last = rest.get(words.len() * 8..).unwrap_or_default();
    let inner: u32 = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones()).sum();
    masked((offset, first)) + inner + masked((offset + bytes.len() - last.len(), last))
}

fn bitcount(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, span) = (args.bytes()?, Span::parse(args)?);
    let mut bitmap = StringValue::open(tx, key)?;
    if span.end.is_some_and(|end| end < span.start && span.start < 0) {
        return Ok(Reply::Integer(0));
    }
    let (bits, mut count) = (span.bits(&bitmap), 0);
    bitmap.scan(tx, bytes_of(&bits), |extent| {
        count += i64::from(count_ones(extent, &bits));
        true
    })?;
    Ok(Reply::Integer(count))
}

fn bitpos(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, bit) = (args.bytes()?, args.integer()?);
    ensure(bit == 0 || bit == 1, Error::new("ERR The bit argument must be 1 or 0."))?;
    let span = Span::parse(args)?;
    let Some(entry) = tx.get(key)? else { return Ok(Reply::Integer(-bit)) };
    let mut bitmap = StringValue::decode(tx, key, entry)?;
    let bits = span.bits(&bitmap);
    // `next` is the first bit after the extents so far. It is zero unless an extent starts there.
    let (mut found, mut next) = (None, bits.start);
    bitmap.scan(tx, bytes_of(&bits), |extent @ (offset, bytes)| {
        found = if bit == 0 && offset * 8 > next {
            Some(next)
        } else {
            let matching = matches(extent, bits.clone(), bit == 1).find(|(_, mask)| *mask != 0);
            matching.map(|(first, mask)| first + mask.leading_zeros() as usize)
        };
        next = (offset + bytes.len()) * 8;
        found.is_none()
    })?;
    // An open range includes the implicit zeros after the string.
    let ends_with_zero = bit == 0 && !bits.is_empty() && (next < bits.end || span.end.is_none());
    Ok(found.or_else(|| ends_with_zero.then_some(next)).map_or(Reply::Integer(-1), Reply::count))
}
