//! Bitmap commands. A bitmap is a string, and bit 0 is the most significant bit of its first byte.

mod bitfield;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;

use super::strings::{load, load_or, plain};
use crate::args::Args;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::limits::{COPY_DISCOUNT, MAX_VALUE_BYTES};
use crate::number::{index_range, parse_integer};
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply};

const ONE_RECORD: &str = "Rewrites the whole string, which holds at most 2^26 bits.";
const INVALID_OFFSET: Error = Error::new("ERR bit offset is not an integer or out of range");

pub(super) const COMMANDS: &[Command] = &[
    read("bitcount", -2, bitcount),
    adds("bitfield", -2, |tx, args| bitfield::run(tx, args, true)).differs(ONE_RECORD),
    read("bitfield_ro", -2, |tx, args| bitfield::run(tx, args, false)),
    adds("bitop", -4, bitop).keys_at(2, -1),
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

fn load_bitmap(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Bytes> {
    Ok(load_or(tx, key, "")?.value)
}

/// Loads a bitmap to access a few bits. A Bloom filter does so many times in one script or `MULTI` block.
fn load_cached(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Entry> {
    let entry = tx.get_cached(key)?.unwrap_or_else(|| plain(&Bytes::new()));
    ensure(entry.kind == Kind::Plain, Error::WRONG_TYPE).map(|()| entry)
}

/// Pads the bitmap to at least `bits`, runs `edit` on it, and writes it if it changed.
fn update<T>(tx: &mut Transaction<'_>, key: &Bytes, bits: usize, edit: impl FnOnce(&mut [u8]) -> T) -> Result<T> {
    let entry = load_cached(tx, key)?;
    let len = bits.div_ceil(8).max(entry.value.len());
    ensure(len <= MAX_VALUE_BYTES, Error::VALUE_TOO_LARGE)?;
    tx.charge(0, len / COPY_DISCOUNT)?;
    let mut bitmap = Vec::with_capacity(len);
    bitmap.extend_from_slice(&entry.value);
    bitmap.resize(len, 0);
    let result = edit(&mut bitmap);
    if bitmap != entry.value {
        tx.put(key, Entry { value: bitmap.into(), ..entry })?;
    }
    Ok(result)
}

fn getbit(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, offset) = (args.bytes()?, parse_offset(args.bytes()?, 1)?);
    Ok(Reply::count(get_bit(&load_cached(tx, key)?.value, offset)))
}

fn setbit(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const INVALID_BIT: Error = Error::new("ERR bit is not an integer or out of range");
    let (key, offset) = (args.bytes()?, parse_offset(args.bytes()?, 1)?);
    let bit = args.choice(&[("0", false), ("1", true)]).map_err(|_| INVALID_BIT)?;
    update(tx, key, offset + 1, |bitmap| {
        let previous = get_bit(bitmap, offset);
        set_bit(bitmap, offset, bit);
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

    fn bits(&self, bitmap: &[u8]) -> Range<usize> {
        let len = bitmap.len() * 8 / self.unit_bits;
        // As in GETRANGE, an end before the first unit means the first unit.
        let units = index_range(self.start, self.end.unwrap_or(-1).max(-(len as i64)), len);
        units.start * self.unit_bits..units.end * self.unit_bits
    }
}

/// For each byte that overlaps `bits`: the offset of its first bit, and a mask of the bits in range that equal `bit`.
fn matches(bitmap: &[u8], bits: Range<usize>, bit: bool) -> impl Iterator<Item = (usize, u8)> {
    bitmap.iter().enumerate().take(bits.end.div_ceil(8)).skip(bits.start / 8).map(move |(at, byte)| {
        let first = at * 8;
        let in_range =
            (u8::MAX >> bits.start.saturating_sub(first)) & (u8::MAX << (first + 8).saturating_sub(bits.end));
        (first, in_range & if bit { *byte } else { !byte })
    })
}

fn bitcount(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, span) = (args.bytes()?, Span::parse(args)?);
    let bitmap = load_bitmap(tx, key)?;
    if span.end.is_some_and(|end| end < span.start && span.start < 0) {
        return Ok(Reply::Integer(0));
    }
    Ok(Reply::count(matches(&bitmap, span.bits(&bitmap), true).map(|(_, mask)| mask.count_ones()).sum::<u32>()))
}

fn bitpos(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, bit) = (args.bytes()?, args.integer()?);
    ensure(bit == 0 || bit == 1, Error::new("ERR The bit argument must be 1 or 0."))?;
    let span = Span::parse(args)?;
    let Some(entry) = load(tx, key)? else { return Ok(Reply::Integer(-bit)) };
    let bits = span.bits(&entry.value);
    Ok(match matches(&entry.value, bits.clone(), bit == 1).find(|(_, mask)| *mask != 0) {
        Some((first, mask)) => Reply::count(first + mask.leading_zeros() as usize),
        // An open range includes the implicit zeros after the string.
        None if bit == 0 && span.end.is_none() && !bits.is_empty() => Reply::count(bits.end),
        None => Reply::Integer(-1),
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
}

fn bitop(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    use Operator::{And, Not, Or, Xor};
    let operator = args.choice(&[("and", And), ("or", Or), ("xor", Xor), ("not", Not)])?;
    let destination = args.bytes()?;
    ensure(
        operator != Not || args.rest.len() == 1,
        Error::new("ERR BITOP NOT must be called with a single source key."),
    )?;
    let mut result = Vec::new();
    for (at, key) in args.rest.iter().enumerate() {
        let operand = tx.transient(|tx| load_bitmap(tx, key))?;
        result.resize(result.len().max(operand.len()), if operator == And && at == 0 { u8::MAX } else { 0 });
        tx.charge(0, result.len() - operand.len())?;
        for (left, right) in result.iter_mut().zip(operand.iter().chain(std::iter::repeat(&0))) {
            *left = match operator {
                And => *left & right,
                Or => *left | right,
                Xor => *left ^ right,
                Not => !right,
            };
        }
    }
    let len = result.len();
    if len > 0 {
        tx.put(destination, plain(&result.into()))?;
    } else if tx.metadata(destination)?.is_some() {
        tx.delete(destination)?;
    }
    Ok(Reply::count(len))
}
