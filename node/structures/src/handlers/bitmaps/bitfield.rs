//! `BITFIELD`: integers of any width at any offset of a bitmap.

use std::ops::Range;

use super::{Windows, get_bit, parse_offset, set_bit};
use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, ensure};
use crate::number::parse_integer;
use crate::string::StringValue;
use crate::transaction::Transaction;

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64),
    Increment(i64),
}

/// A big-endian integer within a bitmap.
struct Field {
    bits: Range<usize>,
    signed: bool,
}

impl Field {
    fn parse(args: &mut Args<'_>) -> Result<Self> {
        const INVALID_TYPE: Error = Error::new(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        );
        let (signed, width) = match args.bytes()?.split_first().map(|(sign, width)| (sign, parse_integer(width))) {
            Some((b'i', Some(width @ 1..=64))) => (true, width as u32),
            Some((b'u', Some(width @ 1..=63))) => (false, width as u32),
            _ => return Err(INVALID_TYPE),
        };
        let offset = match args.bytes()?.as_ref() {
            [b'#', index @ ..] => parse_offset(index, width)?,
            offset => parse_offset(offset, 1)?,
        };
        Ok(Self { bits: offset..offset + width as usize, signed })
    }

    fn values(&self) -> Range<i128> {
        let count = 1 << self.bits.len();
        if self.signed { -count / 2..count / 2 } else { 0..count }
    }

    fn wrap(&self, value: i128) -> i128 {
        let Range { start, end } = self.values();
        start + (value - start).rem_euclid(end - start)
    }

    /// Its bits in a slice that starts with its first byte. The two methods below take such a slice.
    fn local_bits(&self) -> Range<usize> {
        self.bits.start % 8..self.bits.start % 8 + self.bits.len()
    }

    fn read(&self, bitmap: &[u8]) -> i128 {
        self.wrap(self.local_bits().fold(0, |value, offset| value << 1 | i128::from(get_bit(bitmap, offset))))
    }

    /// Returns the value as stored; `None` if it overflows under [`Overflow::Fail`].
    fn write(&self, bitmap: &mut [u8], value: i128, overflow: Overflow) -> Option<i128> {
        let values = self.values();
        let value = match overflow {
            Overflow::Wrap => self.wrap(value),
            Overflow::Saturate => value.clamp(values.start, values.end - 1),
            Overflow::Fail => values.contains(&value).then_some(value)?,
        };
        for (shift, offset) in self.local_bits().rev().enumerate() {
            set_bit(bitmap, offset, (value >> shift) & 1 == 1);
        }
        Some(value)
    }
}

struct Operation {
    field: Field,
    action: Action,
    overflow: Overflow,
}

impl Operation {
    fn apply(&self, windows: &mut Windows) -> Reply {
        let bitmap = windows.starting_at(self.field.bits.start);
        let previous = self.field.read(bitmap);
        let mut write = |value| self.field.write(bitmap, value, self.overflow);
        let result = match self.action {
            Action::Get => Some(previous),
            Action::Set(value) if self.field.signed => write(value.into()).and(Some(previous)),
            // Redis reads the argument as unsigned, so a negative one saturates upwards.
            Action::Set(value) => write(value.cast_unsigned().into()).and(Some(previous)),
            Action::Increment(delta) => write(previous + i128::from(delta)),
        };
        result.map_or(Reply::Null, Reply::count)
    }
}

fn parse(mut args: Args<'_>) -> Result<Vec<Operation>> {
    const OVERFLOWS: &[(&str, Overflow)] =
        &[("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    while args.more() {
        let (field, action) = if args.option("get", 2) {
            (Field::parse(&mut args)?, Action::Get)
        } else if args.option("set", 3) {
            (Field::parse(&mut args)?, Action::Set(args.integer()?))
        } else if args.option("incrby", 3) {
            (Field::parse(&mut args)?, Action::Increment(args.integer()?))
        } else {
            ensure(args.option("overflow", 1), Error::SYNTAX)?;
            overflow = args.choice(OVERFLOWS).map_err(|_| Error::new("ERR Invalid OVERFLOW type specified"))?;
            continue;
        };
        operations.push(Operation { field, action, overflow });
    }
    Ok(operations)
}

pub(super) fn run(tx: &mut Transaction<'_>, mut args: Args<'_>, may_write: bool) -> Result<Reply> {
    let (key, operations) = (args.bytes()?, parse(args)?);
    tx.charge(operations.len(), 0)?;
    let writes = operations.iter().filter(|operation| !matches!(operation.action, Action::Get));
    let fields = operations.iter().map(|operation| operation.field.bits.clone());
    let apply = |windows: &mut Windows| Reply::Array(operations.iter().map(|one| one.apply(windows)).collect());
    let Some(end) = writes.map(|operation| operation.field.bits.end).max() else {
        let mut bitmap = StringValue::open_bitmap(tx, key)?;
        return Ok(apply(&mut Windows::read(tx, &mut bitmap, fields)?));
    };
    ensure(may_write, Error::new("ERR BITFIELD_RO only supports the GET subcommand"))?;
    Windows::update(tx, key, end, fields, apply)
}
