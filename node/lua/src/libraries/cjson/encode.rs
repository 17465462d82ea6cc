//! `cjson.encode`.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::{NonFinite, Settings};
use crate::libraries::shape::Shape;
use crate::native::{Buffer, type_name};
use crate::{budget, number};

pub(super) fn encode(lua: &Lua, settings: Settings, value: &Value) -> Result<LuaString> {
    let mut encoder = Encoder { settings, output: Buffer::new(lua) };
    encoder.value(value, 0)?;
    encoder.output.finish()
}

struct Encoder<'a> {
    settings: Settings,
    output: Buffer<'a>,
}

// Only `value`, `array` and `object` recurse. The rest is not inlined, which keeps their frames small.
impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: i64) -> Result<()> {
        let Value::Table(table) = value else { return self.scalar(value) };
        match self.enter(table, depth + 1)? {
            Some(length) => self.array(table, length, depth + 1),
            None => self.object(table, depth + 1),
        }
    }

    fn array(&mut self, table: &Table, length: i64, depth: i64) -> Result<()> {
        for index in 1..=length {
            self.output.push(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.output.push(b"]")
    }

    fn object(&mut self, table: &Table, depth: i64) -> Result<()> {
        self.output.push(b"{")?;
        for (index, pair) in table.pairs().enumerate() {
            let (key, value) = pair?;
            self.key(&key, index == 0)?;
            self.value(&value, depth)?;
        }
        self.output.push(b"}")
    }

    /// Checks the depth, and returns the table's length if it is an array. An empty table is an object.
    #[inline(never)]
    fn enter(&mut self, table: &Table, depth: i64) -> Result<Option<i64>> {
        let Settings { encode_depth, sparse_as_object, sparse_ratio, sparse_safe, .. } = self.settings;
        if depth > encode_depth {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        budget::check_stack(self.output.meter.lua)?;
        let Shape { entries, last_index } = Shape::of(table, &mut self.output.meter)?;
        match last_index {
            None | Some(0) => Ok(None),
            Some(last) if sparse_ratio == 0 || last <= sparse_safe.max(entries * sparse_ratio) => Ok(Some(last)),
            // CJSON's index overflows here, so Redis encodes a table keyed by milliseconds as an object.
            Some(last) if sparse_as_object || i32::try_from(last).is_err() => Ok(None),
            Some(_) => Err(unsupported("table", "excessively sparse array")),
        }
    }

    #[inline(never)]
    fn key(&mut self, key: &Value, is_first: bool) -> Result<()> {
        self.output.push(if is_first { b"\"" } else { b",\"" })?;
        match key {
            Value::String(text) => self.escaped(&text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => self.scalar(key)?,
            _ => return Err(unsupported(type_name(key), "table key must be a number or string")),
        }
        self.output.push(b"\":")
    }

    #[inline(never)]
    fn scalar(&mut self, value: &Value) -> Result<()> {
        match value {
            Value::Nil | Value::LightUserData(_) => self.output.push(b"null"),
            Value::Boolean(value) => self.output.push(if *value { b"true" } else { b"false" }),
            Value::Integer(value) if value.unsigned_abs() < 10_u64.pow(self.settings.precision as u32) => {
                self.output.push(value.to_string().as_bytes())
            }
            Value::Integer(value) => self.number(*value as f64),
            Value::Number(value) => self.number(*value),
            Value::String(text) => {
                self.output.push(b"\"")?;
                self.escaped(&text.as_bytes())?;
                self.output.push(b"\"")
            }
            _ => Err(unsupported(type_name(value), "type not supported")),
        }
    }

    fn number(&mut self, value: f64) -> Result<()> {
        match self.settings.non_finite {
            NonFinite::Refuse if !value.is_finite() => Err(unsupported("number", "must not be NaN or Inf")),
            NonFinite::Null if !value.is_finite() => self.output.push(b"null"),
            _ => self.output.push(number::general(value, self.settings.precision as usize).as_bytes()),
        }
    }

    fn escaped(&mut self, mut text: &[u8]) -> Result<()> {
        while let Some(at) = text.iter().position(|byte| byte.is_ascii_control() || matches!(byte, b'"' | b'\\' | b'/'))
        {
            self.output.push(&text[..at])?;
            match text[at] {
                0x08 => self.output.push(b"\\b"),
                b'\t' => self.output.push(b"\\t"),
                b'\n' => self.output.push(b"\\n"),
                0x0c => self.output.push(b"\\f"),
                b'\r' => self.output.push(b"\\r"),
                byte if byte.is_ascii_control() => self.output.push(format!("\\u{byte:04x}").as_bytes()),
                byte => self.output.push(&[b'\\', byte]),
            }?;
            text = &text[at + 1..];
        }
        self.output.push(text)
    }
}

fn unsupported(type_name: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {type_name}: {reason}"))
}
