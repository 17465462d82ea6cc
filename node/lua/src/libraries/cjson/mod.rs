//! `cjson`: JSON with the output, leniency and error texts of Lua CJSON 2.1. Strings are bytes, and need not be UTF-8.

mod decode;
mod encode;
mod tokens;

use std::ops::RangeInclusive;

use mlua::{IntoLuaMulti, Lua, Result, Table, Value};

use crate::native::{Args, define, state};

const MAX_SETTING: i64 = i32::MAX as i64;

/// How NaN and the infinities are encoded.
#[derive(Clone, Copy, PartialEq)]
enum NonFinite {
    Refuse,
    Literal,
    Null,
}

/// The settings, which last for one run.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// An array is too sparse if its last index exceeds both `sparse_safe` and `sparse_ratio` times its entries.
    sparse_as_object: bool,
    sparse_ratio: i64,
    sparse_safe: i64,
    encode_depth: i64,
    decode_depth: i64,
    precision: i64,
    /// Has no effect, but scripts can read it back.
    keep_buffer: bool,
    non_finite: NonFinite,
    lenient_numbers: bool,
}

impl Settings {
    pub(super) const DEFAULT: Self = Self {
        sparse_as_object: false,
        sparse_ratio: 2,
        sparse_safe: 10,
        encode_depth: 1000,
        decode_depth: 1000,
        precision: 14,
        keep_buffer: true,
        non_finite: NonFinite::Refuse,
        lenient_numbers: true,
    };
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let cjson = lua.create_table()?;
    cjson.set("null", Value::NULL)?;
    define(lua, &cjson, "encode", |args| encode::encode(args.lua, settings_for(args)?, args.get(1)))?;
    define(lua, &cjson, "decode", |args| decode::decode(args.lua, settings_for(args)?, &args.string(1)?.as_bytes()))?;
    setting(lua, &cjson, "encode_max_depth", |args, all| integer(args, 1, &mut all.encode_depth, 1..=MAX_SETTING))?;
    setting(lua, &cjson, "decode_max_depth", |args, all| integer(args, 1, &mut all.decode_depth, 1..=MAX_SETTING))?;
    setting(lua, &cjson, "encode_number_precision", |args, all| integer(args, 1, &mut all.precision, 1..=14))?;
    setting(lua, &cjson, "encode_keep_buffer", |args, all| switch(args, &mut all.keep_buffer))?;
    setting(lua, &cjson, "decode_invalid_numbers", |args, all| switch(args, &mut all.lenient_numbers))?;
    setting(lua, &cjson, "encode_invalid_numbers", |args, all| non_finite(args, &mut all.non_finite))?;
    setting(lua, &cjson, "encode_sparse_array", |args, all| {
        Ok((
            switch(args, &mut all.sparse_as_object)?,
            integer(args, 2, &mut all.sparse_ratio, 0..=MAX_SETTING)?,
            integer(args, 3, &mut all.sparse_safe, 0..=MAX_SETTING)?,
        ))
    })?;
    Ok(cjson)
}

/// The settings for a call of `encode` or `decode`, if it has one argument.
fn settings_for(args: &Args<'_>) -> Result<Settings> {
    if args.len() == 1 { Ok(*state(args.lua)?) } else { Err(args.invalid(1, "expected 1 argument")) }
}

/// Defines a function that changes a setting if it has an argument, and returns the current value.
fn setting<R: IntoLuaMulti + 'static>(
    lua: &Lua,
    cjson: &Table,
    name: &'static str,
    update: fn(&Args<'_>, &mut Settings) -> Result<R>,
) -> Result<()> {
    define(lua, cjson, name, move |args| update(args, &mut *state(args.lua)?))
}

fn integer(args: &Args<'_>, position: usize, setting: &mut i64, range: RangeInclusive<i64>) -> Result<i64> {
    let value = args.integer_or(position, *setting)?;
    if !range.contains(&value) {
        return Err(args.invalid(1, format!("expected integer between {} and {}", range.start(), range.end())));
    }
    *setting = value;
    Ok(value)
}

fn switch(args: &Args<'_>, setting: &mut bool) -> Result<bool> {
    match args.get(1) {
        Value::Nil => {}
        Value::Boolean(value) => *setting = *value,
        _ => match &*args.string(1)?.as_bytes() {
            word @ (b"on" | b"off") => *setting = word == b"on",
            word => {
                return Err(args.invalid(1, format!("invalid option '{}'", word[..word.len().min(64)].escape_ascii())));
            }
        },
    }
    Ok(*setting)
}

fn non_finite(args: &Args<'_>, setting: &mut NonFinite) -> Result<Value> {
    *setting = match args.get(1) {
        Value::Nil => *setting,
        Value::String(word) if word == "null" => NonFinite::Null,
        _ if switch(args, &mut false)? => NonFinite::Literal,
        _ => NonFinite::Refuse,
    };
    if *setting == NonFinite::Null { args.lua.pack("null") } else { args.lua.pack(*setting == NonFinite::Literal) }
}
