//! Replacements for the functions of `string` whose C versions take unbounded time or stack.

use std::ops::Range;

use mlua::{BorrowedBytes, Error, Function, Lua, LuaString, MultiValue, Result, Table, Value};

use super::pattern::{Capture, Matcher};
use crate::budget::{self, Meter};
use crate::errors::{caught, throw};
use crate::native::{Args, Buffer, define, type_name};

const SPECIAL_BYTES: &[u8] = b"^$*+?.([%-";

pub(super) fn install(lua: &Lua, string: &Table) -> Result<()> {
    let pcall: Function = lua.globals().get("pcall")?;
    define(lua, string, "find", find)?;
    define(lua, string, "match", first_match)?;
    define(lua, string, "gmatch", next_match)?;
    define(lua, string, "gsub", move |args| gsub(args, &pcall))?;
    define(lua, string, "rep", rep)
}

fn rep(args: &Args<'_>) -> Result<LuaString> {
    let unit = args.string(1)?.as_bytes();
    let count = usize::try_from(args.integer(2)?).unwrap_or(0);
    Meter::new(args.lua).hold(unit.len().saturating_mul(count))?;
    args.lua.create_string(unit.repeat(count))
}

fn find(args: &Args<'_>) -> Result<MultiValue> {
    let (subject, pattern) = operands(args)?;
    let from = start_offset(args, &subject)?;
    let mut matcher = Matcher::new(args.lua, &subject);
    let found = if is_true(args.get(4)) || !until_zero(&pattern).iter().any(|byte| SPECIAL_BYTES.contains(byte)) {
        matcher.find_plain(&pattern, from)?
    } else {
        let (pattern, anchored) = split_anchor(&pattern);
        matcher.find(pattern, from, anchored)?
    };
    let Some(span) = found else { return args.lua.pack_multi(Value::Nil) };
    let captures = if matcher.captures.is_empty() { MultiValue::new() } else { captures(args.lua, &matcher, &span)? };
    args.lua.pack_multi((span.start + 1, span.end, captures))
}

fn first_match(args: &Args<'_>) -> Result<MultiValue> {
    let (subject, pattern) = operands(args)?;
    let (pattern, anchored) = split_anchor(&pattern);
    let mut matcher = Matcher::new(args.lua, &subject);
    match matcher.find(pattern, start_offset(args, &subject)?, anchored)? {
        Some(span) => captures(args.lua, &matcher, &span),
        None => args.lua.pack_multi(Value::Nil),
    }
}

/// One step of `gmatch`, from an offset: the next offset and the captures. `sandbox.lua` makes the iterator.
fn next_match(args: &Args<'_>) -> Result<(Option<usize>, MultiValue)> {
    let (subject, pattern) = operands(args)?;
    let mut matcher = Matcher::new(args.lua, &subject);
    Ok(match matcher.find(until_zero(&pattern), args.integer(3)? as usize, false)? {
        Some(span) => (Some(offset_after(&span)), captures(args.lua, &matcher, &span)?),
        None => (None, MultiValue::new()),
    })
}

enum Replacement<'a> {
    Template(BorrowedBytes),
    Lookup(&'a Table),
    Call(&'a Function),
}

fn gsub(args: &Args<'_>, pcall: &Function) -> Result<(LuaString, i64)> {
    let lua = args.lua;
    budget::check_stack(lua)?;
    let (subject, pattern) = operands(args)?;
    let (pattern, anchored) = split_anchor(&pattern);
    let limit = args.integer_or(4, i64::MAX)?.min(if anchored { 1 } else { i64::MAX });
    let replacement = match args.get(3) {
        Value::String(_) | Value::Integer(_) | Value::Number(_) => Replacement::Template(args.string(3)?.as_bytes()),
        Value::Table(table) => Replacement::Lookup(table),
        Value::Function(function) => Replacement::Call(function),
        _ => return Err(args.invalid(3, "string/function/table expected")),
    };
    let mut matcher = Matcher::new(lua, &subject);
    let mut output = Buffer::new(lua);
    let (mut count, mut copied, mut from) = (0, 0, 0);
    while count < limit
        && let Some(span) = matcher.find(pattern, from, anchored)?
    {
        output.push(&subject[copied..span.start])?;
        let original = &subject[span.clone()];
        match &replacement {
            Replacement::Template(template) => expand(&mut output, template, &matcher, &span)?,
            Replacement::Lookup(table) => {
                substitute(&mut output, table.get(capture(lua, &matcher, &span, 0)?)?, original)?;
            }
            // A direct call would turn the error into a string with a traceback.
            Replacement::Call(function) => match pcall.call((*function, captures(lua, &matcher, &span)?))? {
                (true, value) => substitute(&mut output, value, original)?,
                (false, error) => return Err(throw(lua, caught(lua, error)?)),
            },
        }
        (count, copied, from) = (count + 1, span.end, offset_after(&span));
    }
    output.push(&subject[copied..])?;
    Ok((output.finish()?, count))
}

fn expand(output: &mut Buffer<'_>, template: &[u8], matcher: &Matcher<'_>, span: &Range<usize>) -> Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
            Some(b'0') => output.push(&matcher.subject[span.clone()])?,
            Some(digit @ b'1'..=b'9') => {
                substitute(output, capture(output.meter.lua, matcher, span, usize::from(digit - b'1'))?, b"")?;
            }
            escaped => output.push(&[escaped.unwrap_or(byte)])?,
        }
    }
    Ok(())
}

/// Appends `value`, or `original` in place of nil or false.
fn substitute(output: &mut Buffer<'_>, value: Value, original: &[u8]) -> Result<()> {
    if !is_true(&value) {
        return output.push(original);
    }
    let kind = type_name(&value);
    match output.meter.lua.coerce_string(value)? {
        Some(text) => output.push(&text.as_bytes()),
        None => Err(Error::runtime(format!("invalid replacement value (a {kind})"))),
    }
}

/// The captures, or the whole match if the pattern has none.
fn captures(lua: &Lua, matcher: &Matcher<'_>, span: &Range<usize>) -> Result<MultiValue> {
    (0..matcher.captures.len().max(1)).map(|index| capture(lua, matcher, span, index)).collect()
}

fn capture(lua: &Lua, matcher: &Matcher<'_>, span: &Range<usize>, index: usize) -> Result<Value> {
    let range = match matcher.captures.get(index) {
        Some(Capture::Text(range)) => range,
        Some(Capture::Position(offset)) => return lua.pack(offset + 1),
        Some(Capture::Open(_)) => return Err(Error::runtime("unfinished capture")),
        None if index == 0 => span,
        None => return Err(Error::runtime("invalid capture index")),
    };
    lua.create_string(&matcher.subject[range.clone()]).map(Value::String)
}

/// The subject and the pattern.
fn operands(args: &Args<'_>) -> Result<(BorrowedBytes, BorrowedBytes)> {
    let (subject, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    Meter::new(args.lua).step(subject.len() + pattern.len())?;
    Ok((subject, pattern))
}

/// The `init` argument, which counts from 1, or from the end if it is negative.
fn start_offset(args: &Args<'_>, subject: &[u8]) -> Result<usize> {
    let (init, length) = (args.integer_or(3, 1)?, subject.len() as i64);
    Ok(if init < 0 { length + init } else { init - 1 }.clamp(0, length) as usize)
}

/// Where the search goes on after a match.
fn offset_after(span: &Range<usize>) -> usize {
    span.end + usize::from(span.is_empty())
}

/// In Lua 5.1 a zero byte ends a pattern.
fn until_zero(pattern: &[u8]) -> &[u8] {
    pattern.split(|&byte| byte == 0).next().unwrap_or(pattern)
}

fn split_anchor(pattern: &[u8]) -> (&[u8], bool) {
    match until_zero(pattern) {
        [b'^', rest @ ..] => (rest, true),
        pattern => (pattern, false),
    }
}

fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}
