//! `cmsgpack`: MessagePack as Redis has it, without the binary and extension types.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};
use rmp::{Marker, encode};

use super::shape::Shape;
use crate::budget::{self, Meter};
use crate::native::{Args, Buffer, MAX_RESULTS, define};

/// Deeper tables are packed as nil, which also ends cycles.
const MAX_PACK_DEPTH: usize = 16;
const MAX_UNPACK_DEPTH: usize = 1000;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let cmsgpack = lua.create_table()?;
    define(lua, &cmsgpack, "pack", pack)?;
    define(lua, &cmsgpack, "unpack", |args| unpack(args, 0, 0))?;
    define(lua, &cmsgpack, "unpack_one", |args| unpack(args, 1, args.integer_or(2, 0)?))?;
    define(lua, &cmsgpack, "unpack_limit", |args| unpack(args, args.integer(2)?, args.integer_or(3, 0)?))?;
    Ok(cmsgpack)
}

fn pack(args: &Args<'_>) -> Result<LuaString> {
    if args.len() == 0 {
        return Err(args.invalid(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { output: Buffer::new(args.lua), head: Vec::new() };
    (1..=args.len()).try_for_each(|position| packer.value(args.get(position), 0))?;
    packer.output.finish()
}

struct Packer<'a> {
    output: Buffer<'a>,
    head: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match *value {
            Value::Boolean(value) => self.head(|head| encode::write_bool(head, value)),
            Value::Integer(value) => self.head(|head| encode::write_sint(head, value)),
            // Negative zero.
            Value::Number(0.0) => self.value(&Value::Integer(0), depth),
            Value::Number(value) if f64::from(value as f32) == value => {
                self.head(|head| encode::write_f32(head, value as f32))
            }
            Value::Number(value) => self.head(|head| encode::write_f64(head, value)),
            Value::String(ref string) => {
                let bytes = string.as_bytes();
                self.head(|head| encode::write_str_len(head, bytes.len() as u32))?;
                self.output.push(&bytes)
            }
            Value::Table(ref table) if depth < MAX_PACK_DEPTH => self.table(table, depth + 1),
            _ => self.head(encode::write_nil),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let Shape { entries, last_index } = Shape::of(table, &mut self.output.meter)?;
        if last_index == Some(entries) {
            self.head(|head| encode::write_array_len(head, entries as u32))?;
            return (1..=entries).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        self.head(|head| encode::write_map_len(head, entries as u32))?;
        table.for_each(|key, value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }

    /// Writes a marker with its number or length.
    fn head<T, E: std::error::Error>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> std::result::Result<T, E>,
    ) -> Result<()> {
        self.head.clear();
        write(&mut self.head).map_err(Error::runtime)?;
        self.output.push(&self.head)
    }
}

/// Returns all values if `limit` and `offset` are 0. Otherwise the next offset comes first, or -1 at the end.
fn unpack(args: &Args<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let input = args.string(1)?.as_bytes();
    let (Ok(count), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return Err(Error::runtime(format!("Invalid request to unpack with offset of {offset} and limit of {limit}.")));
    };
    let Some(rest) = input.get(start..) else {
        return Err(Error::runtime(format!("Start offset {offset} greater than input length {}.", input.len())));
    };
    let takes_all = limit == 0 && offset == 0;
    let mut unpacker = Unpacker { meter: Meter::new(args.lua), rest };
    let mut values = MultiValue::new();
    while !unpacker.rest.is_empty() && (takes_all || values.len() < count) {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("too many return values at once; use unpack_one or unpack_limit instead."));
        }
        values.push_back(unpacker.value(0)?);
    }
    if !takes_all {
        let next = if unpacker.rest.is_empty() { -1 } else { (input.len() - unpacker.rest.len()) as i64 };
        values.push_front(Value::Integer(next));
    }
    Ok(values)
}

/// A value, or the length of the container that follows.
enum Item {
    Scalar(Value),
    Array(u64),
    Map(u64),
}

struct Unpacker<'a> {
    meter: Meter<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        let (length, has_keys) = match self.item()? {
            Item::Scalar(value) => return Ok(value),
            Item::Array(length) => (length, false),
            Item::Map(length) => (length, true),
        };
        if depth == MAX_UNPACK_DEPTH {
            return Err(Error::runtime("Too many nested tables in input."));
        }
        budget::check_stack(self.meter.lua)?;
        let table = self.meter.lua.create_table()?;
        for index in 1..=length {
            match if has_keys { self.value(depth + 1)? } else { Value::Number(index as f64) } {
                Value::Nil => return Err(Error::runtime("table index is nil")),
                key => table.raw_set(key, self.value(depth + 1)?)?,
            }
        }
        Ok(Value::Table(table))
    }

    #[inline(never)] // keeps the frames of the recursion small
    fn item(&mut self) -> Result<Item> {
        let marker = Marker::from_u8(self.unsigned(1)? as u8);
        let field = match marker {
            Marker::FixPos(value) | Marker::FixStr(value) | Marker::FixArray(value) | Marker::FixMap(value) => {
                value.into()
            }
            Marker::U8 | Marker::I8 | Marker::Str8 => self.unsigned(1)?,
            Marker::U16 | Marker::I16 | Marker::Str16 | Marker::Array16 | Marker::Map16 => self.unsigned(2)?,
            Marker::U32 | Marker::I32 | Marker::F32 | Marker::Str32 | Marker::Array32 | Marker::Map32 => {
                self.unsigned(4)?
            }
            Marker::U64 | Marker::I64 | Marker::F64 => self.unsigned(8)?,
            _ => 0,
        };
        let number = |number| Item::Scalar(Value::Number(number));
        Ok(match marker {
            Marker::Null => Item::Scalar(Value::Nil),
            Marker::False | Marker::True => Item::Scalar(Value::Boolean(marker == Marker::True)),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => number(field as f64),
            Marker::FixNeg(value) => number(value.into()),
            Marker::I8 => number((field as i8).into()),
            Marker::I16 => number((field as i16).into()),
            Marker::I32 => number((field as i32).into()),
            Marker::I64 => number(field.cast_signed() as f64),
            Marker::F32 => number(f32::from_bits(field as u32).into()),
            Marker::F64 => number(f64::from_bits(field)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                Item::Scalar(Value::String(self.meter.lua.create_string(self.take(field as usize)?)?))
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => Item::Array(field),
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => Item::Map(field),
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn unsigned(&mut self, length: usize) -> Result<u64> {
        Ok(self.take(length)?.iter().fold(0, |value, &byte| value << 8 | u64::from(byte)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.meter.step(length)?;
        self.rest.split_off(..length).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
