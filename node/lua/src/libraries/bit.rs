//! `bit`: LuaBitOp's operations on signed 32-bit integers.

use mlua::{Lua, Result, Table};

use crate::native::{Args, define};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let bit = lua.create_table()?;
    define(lua, &bit, "tobit", |args| operand(args, 1))?;
    define(lua, &bit, "bnot", |args| Ok(!operand(args, 1)?))?;
    define(lua, &bit, "bswap", |args| Ok(operand(args, 1)?.swap_bytes()))?;
    define(lua, &bit, "band", |args| fold(args, |left, right| left & right))?;
    define(lua, &bit, "bor", |args| fold(args, |left, right| left | right))?;
    define(lua, &bit, "bxor", |args| fold(args, |left, right| left ^ right))?;
    define(lua, &bit, "lshift", |args| shift(args, i32::wrapping_shl))?;
    define(lua, &bit, "rshift", |args| shift(args, |value, by| value.cast_unsigned().wrapping_shr(by).cast_signed()))?;
    define(lua, &bit, "arshift", |args| shift(args, i32::wrapping_shr))?;
    define(lua, &bit, "rol", |args| shift(args, i32::rotate_left))?;
    define(lua, &bit, "ror", |args| shift(args, i32::rotate_right))?;
    define(lua, &bit, "tohex", tohex)?;
    Ok(bit)
}

/// Rounds to even and wraps. Adding 2^52 + 2^51 leaves that result in the low bits of the mantissa, and unlike a cast
/// it also agrees with Redis beyond 2^51.
fn operand(args: &Args<'_>, position: usize) -> Result<i32> {
    Ok((args.number(position)? + (3_u64 << 51) as f64).to_bits() as i32)
}

fn fold(args: &Args<'_>, combine: fn(i32, i32) -> i32) -> Result<i32> {
    (2..=args.len()).try_fold(operand(args, 1)?, |result, position| Ok(combine(result, operand(args, position)?)))
}

fn shift(args: &Args<'_>, shift: fn(i32, u32) -> i32) -> Result<i32> {
    Ok(shift(operand(args, 1)?, operand(args, 2)?.cast_unsigned()))
}

/// A negative width asks for upper case.
fn tohex(args: &Args<'_>) -> Result<String> {
    let value = operand(args, 1)?;
    let width = if args.len() < 2 { 8 } else { operand(args, 2)? };
    let mut digits = if width < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    Ok(digits.split_off(8 - width.unsigned_abs().min(8) as usize))
}
