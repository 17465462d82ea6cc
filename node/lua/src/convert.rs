//! Redis's conversions between replies and Lua values.

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Result, Table, Value as LuaValue};

use crate::Value;
use crate::budget::Meter;
use crate::errors::line;
use crate::native::as_number;

/// Callers encode and drop replies recursively.
const MAX_REPLY_DEPTH: usize = 64;

pub(crate) struct Converter<'a> {
    lua: &'a Lua,
    meter: Meter<'a>,
    resp3: bool,
}

impl<'a> Converter<'a> {
    /// `resp3` is the protocol that the script chose, not the client's.
    pub(crate) fn new(lua: &'a Lua, resp3: bool) -> Self {
        Self { lua, meter: Meter::new(lua), resp3 }
    }

    /// `KEYS` or `ARGV`.
    pub(crate) fn strings(&mut self, strings: &[Bytes]) -> Result<Table> {
        self.array(strings.iter().cloned().map(Value::Bulk))
    }

    /// A command's reply as the script sees it.
    pub(crate) fn lua_value(&mut self, reply: Value) -> Result<LuaValue> {
        self.meter.step(if let Value::Bulk(bytes) = &reply { bytes.len() } else { 0 })?;
        match reply {
            Value::Null if self.resp3 => Ok(LuaValue::Nil),
            Value::Null => Ok(LuaValue::Boolean(false)),
            Value::Bool(value) => Ok(LuaValue::Boolean(value)),
            Value::Integer(value) => Ok(LuaValue::Number(value as f64)),
            Value::Double(value) => self.tagged("double", value),
            Value::Bulk(bytes) => self.lua.create_string(bytes).map(LuaValue::String),
            Value::Status(text) => self.tagged("ok", text),
            Value::Error(text) => self.tagged("err", text),
            Value::Array(items) => self.array(items.into_iter()).map(LuaValue::Table),
            Value::Set(members) => self.map("set", members.into_iter().map(|member| (member, Value::Bool(true)))),
            Value::Map(pairs) => self.map("map", pairs.into_iter()),
        }
    }

    fn tagged(&self, tag: &str, value: impl IntoLua) -> Result<LuaValue> {
        self.lua.create_table_from([(tag, value)]).map(LuaValue::Table)
    }

    fn array(&mut self, items: impl ExactSizeIterator<Item = Value>) -> Result<Table> {
        let table = self.lua.create_table_with_capacity(items.len(), 0)?;
        for (index, item) in (1_usize..).zip(items) {
            table.raw_set(index, self.lua_value(item)?)?;
        }
        Ok(table)
    }

    fn map(&mut self, tag: &str, pairs: impl Iterator<Item = (Value, Value)>) -> Result<LuaValue> {
        let table = self.lua.create_table()?;
        for (key, value) in pairs {
            table.raw_set(self.lua_value(key)?, self.lua_value(value)?)?;
        }
        self.tagged(tag, table)
    }

    /// A script's result as a reply. No metamethod runs.
    pub(crate) fn reply(&mut self, value: &LuaValue, depth: usize) -> Result<Value> {
        self.meter.hold(size_of::<Value>())?;
        Ok(match value {
            LuaValue::Boolean(value) if self.resp3 => Value::Bool(*value),
            LuaValue::Boolean(true) => Value::Integer(1),
            LuaValue::Integer(value) => Value::Integer(*value),
            LuaValue::Number(value) => Value::Integer(*value as i64),
            LuaValue::String(string) => self.bulk(string)?,
            LuaValue::Table(table) if depth < MAX_REPLY_DEPTH => self.table_reply(table, depth + 1)?,
            LuaValue::Table(_) => Value::Error(self.line(b"ERR reached lua stack limit")?),
            _ => Value::Null,
        })
    }

    fn table_reply(&mut self, table: &Table, depth: usize) -> Result<Value> {
        if let LuaValue::String(text) = table.raw_get("err")? {
            return self.line(&text.as_bytes()).map(Value::Error);
        }
        if let LuaValue::String(text) = table.raw_get("ok")? {
            return self.line(&text.as_bytes()).map(Value::Status);
        }
        if let Some(number) = as_number(&table.raw_get("double")?) {
            return Ok(Value::Double(number));
        }
        if let LuaValue::String(digits) = table.raw_get("big_number")? {
            return Ok(Value::Bulk(self.line(&digits.as_bytes())?.into()));
        }
        if let LuaValue::Table(verbatim) = table.raw_get("verbatim_string")?
            && let LuaValue::String(_) = verbatim.raw_get("format")?
            && let LuaValue::String(text) = verbatim.raw_get("string")?
        {
            return self.bulk(&text);
        }
        // The smallest allocation of a growing vector.
        self.meter.hold(4 * size_of::<Value>())?;
        if let LuaValue::Table(map) = table.raw_get("map")? {
            let mut convert = |(key, value)| Ok((self.reply(&key, depth)?, self.reply(&value, depth)?));
            return map.pairs().map(|pair| convert(pair?)).collect::<Result<_>>().map(Value::Map);
        }
        if let LuaValue::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<LuaValue, LuaValue>().map(|pair| self.reply(&pair?.0, depth));
            return members.collect::<Result<_>>().map(Value::Set);
        }
        table.sequence_values().map(|item| self.reply(&item?, depth)).collect::<Result<_>>().map(Value::Array)
    }

    fn bulk(&mut self, string: &LuaString) -> Result<Value> {
        let bytes = string.as_bytes();
        self.meter.hold(bytes.len())?;
        Ok(Value::Bulk(Bytes::copy_from_slice(&bytes)))
    }

    fn line(&mut self, bytes: &[u8]) -> Result<String> {
        let text = line(bytes);
        self.meter.hold(text.len())?;
        Ok(text)
    }
}
