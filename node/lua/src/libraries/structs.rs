//! `struct`: packs values into binary records. Sizes and the default byte order are those of x86-64 on every node.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::budget::Meter;
use crate::native::{Args, Buffer, MAX_RESULTS, define};

const MAX_INTEGER_BYTES: usize = 32;
const NATIVE_ALIGNMENT: usize = 8;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "pack", pack)?;
    define(lua, &library, "unpack", unpack)?;
    define(lua, &library, "size", size)?;
    Ok(library)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Number(Number),
    Filler,
    /// A string of the field's size. Size 0 packs a whole string, and unpacks as many bytes as the previous value says.
    Chars,
    ZeroTerminated,
}

#[derive(Clone, Copy, PartialEq)]
enum Number {
    Signed,
    Unsigned,
    Float,
    Double,
}

impl Number {
    fn encode(self, value: f64) -> u64 {
        match self {
            Self::Float => (value as f32).to_bits().into(),
            Self::Double => value.to_bits(),
            Self::Signed | Self::Unsigned => value as i128 as u64,
        }
    }

    fn decode(self, bits: u64, size: usize) -> f64 {
        let unused = 64 - 8 * size.clamp(1, 8);
        match self {
            Self::Float => f32::from_bits(bits as u32).into(),
            Self::Double => f64::from_bits(bits),
            Self::Signed => (bits.cast_signed() << unused >> unused) as f64,
            Self::Unsigned => bits as f64,
        }
    }
}

struct Field {
    kind: Kind,
    /// The bytes before the field that align it.
    padding: usize,
    size: usize,
}

/// The unread part of a format string, and the options that it has set.
struct Format<'a> {
    args: &'a Args<'a>,
    meter: Meter<'a>,
    rest: &'a [u8],
    big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(args: &'a Args<'a>, format: &'a [u8]) -> Self {
        Self { args, meter: Meter::new(args.lua), rest: format, big_endian: false, alignment: 1 }
    }

    /// The next field of a record that has `offset` bytes so far.
    fn next_field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            self.meter.step(0)?;
            let integer = Kind::Number(if option.is_ascii_lowercase() { Number::Signed } else { Number::Unsigned });
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.count(4)?),
                b'f' => (Kind::Number(Number::Float), 4),
                b'd' => (Kind::Number(Number::Double), 8),
                b'x' => (Kind::Filler, 1),
                b'c' => (Kind::Chars, self.count(1)?),
                b's' => (Kind::ZeroTerminated, 0),
                _ => {
                    self.set_option(option)?;
                    continue;
                }
            };
            if kind == integer && size > MAX_INTEGER_BYTES {
                return Err(Error::runtime(format!(
                    "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
                )));
            }
            let alignment = if kind == Kind::Chars { 1 } else { size.clamp(1, self.alignment) };
            let mask = alignment - 1;
            return Ok(Some(Field { kind, padding: (alignment - (offset & mask)) & mask, size }));
        }
        Ok(None)
    }

    fn set_option(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.big_endian = option == b'>',
            b'!' => match self.count(NATIVE_ALIGNMENT)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(Error::runtime(format!("alignment {other} is not a power of 2"))),
            },
            _ => return Err(self.args.invalid(1, format!("invalid format option '{}'", char::from(option)))),
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let digits;
        (digits, self.rest) = self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        if digits.is_empty() {
            return Ok(default);
        }
        let count = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        count.map(|count| count as usize).ok_or_else(|| Error::runtime("integral size overflow"))
    }
}

fn pack(args: &Args<'_>) -> Result<LuaString> {
    let format = args.string(1)?.as_bytes();
    let mut format = Format::new(args, &format);
    let mut output = Buffer::new(args.lua);
    let mut position = 1;
    while let Some(Field { kind, padding, size }) = format.next_field(output.len())? {
        let mut bytes = [0; MAX_INTEGER_BYTES];
        output.push(&bytes[..padding])?;
        position += usize::from(kind != Kind::Filler);
        match kind {
            Kind::Filler => output.push(&[0])?,
            Kind::Number(number) => {
                bytes[..8].copy_from_slice(&number.encode(args.number(position)?).to_le_bytes());
                if format.big_endian {
                    bytes[..size].reverse();
                }
                output.push(&bytes[..size])?;
            }
            Kind::Chars => {
                let text = args.string(position)?.as_bytes();
                let size = if size == 0 { text.len() } else { size };
                output.push(text.get(..size).ok_or_else(|| args.invalid(position + 1, "string too short"))?)?;
            }
            Kind::ZeroTerminated => {
                output.push(&args.string(position)?.as_bytes())?;
                output.push(&[0])?;
            }
        }
    }
    output.finish()
}

/// Returns the values, and then the position after them.
fn unpack(args: &Args<'_>) -> Result<MultiValue> {
    let lua = args.lua;
    let (format, data) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let mut format = Format::new(args, &format);
    let offset = usize::try_from(args.integer_or(3, 1)?.saturating_sub(1));
    let mut offset = offset.map_err(|_| args.invalid(3, "offset must be 1 or greater"))?;
    let too_short = || args.invalid(2, "data string too short");
    let mut values = MultiValue::new();
    while let Some(Field { kind, padding, size }) = format.next_field(offset)? {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        let rest = data.get(offset + padding..).ok_or_else(too_short)?;
        let size = match kind {
            Kind::Chars if size == 0 => match lua.coerce_number(values.pop_back().unwrap_or_default())? {
                Some(size) => usize::try_from(size as i64).map_err(|_| too_short())?,
                None => return Err(Error::runtime("format 'c0' needs a previous size")),
            },
            Kind::ZeroTerminated => {
                rest.iter().position(|&byte| byte == 0).ok_or_else(|| Error::runtime("unfinished string in data"))?
            }
            _ => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        match kind {
            Kind::Filler => {}
            Kind::Number(number) => {
                let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
                let bits = if format.big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };
                values.push_back(Value::Number(number.decode(bits, size)));
            }
            Kind::Chars | Kind::ZeroTerminated => values.push_back(Value::String(lua.create_string(bytes)?)),
        }
        offset += padding + size + usize::from(kind == Kind::ZeroTerminated);
    }
    values.push_back(lua.pack(offset + 1)?);
    Ok(values)
}

fn size(args: &Args<'_>) -> Result<usize> {
    let format = args.string(1)?.as_bytes();
    let mut format = Format::new(args, &format);
    let mut total = 0;
    while let Some(Field { kind, padding, size }) = format.next_field(total)? {
        match (kind, size) {
            (Kind::ZeroTerminated, _) => return Err(args.invalid(1, "option 's' has no fixed size")),
            (Kind::Chars, 0) => return Err(args.invalid(1, "option 'c0' has no fixed size")),
            _ => total += padding + size,
        }
    }
    Ok(total)
}
