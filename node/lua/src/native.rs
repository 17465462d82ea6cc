//! Tools for Lua functions written in Rust: arguments, output buffers and per-run state.

use std::fmt::Display;

use mlua::{AppDataRefMut, Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::budget::Meter;
use crate::errors::Position;

/// The most values that fit on the stack of a native function.
pub(crate) const MAX_RESULTS: usize = 8000;

/// Borrows state of the current run. The borrow must end before Lua code runs.
pub(crate) fn state<T: 'static>(lua: &Lua) -> Result<AppDataRefMut<'_, T>> {
    lua.try_app_data_mut().ok().flatten().ok_or_else(|| Error::runtime("no script is running"))
}

/// Adds a function to a library. Its runtime errors get the caller's position, like those of Lua's own functions.
pub(crate) fn define<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &'static str,
    function: impl Fn(&Args<'_>) -> Result<R> + Send + 'static,
) -> Result<()> {
    let function = move |lua: &Lua, values| function(&Args { lua, name, values }).map_err(|error| locate(lua, error));
    library.raw_set(name, lua.create_function(function)?)
}

fn locate(lua: &Lua, error: Error) -> Error {
    match (error, Position::at(lua, 1)) {
        (Error::RuntimeError(message), Some(position)) => Error::runtime(format!("{position}: {message}")),
        (error, _) => error,
    }
}

/// The value of a number. Lua 5.1 has only doubles, but mlua presents whole ones as integers.
pub(crate) fn as_number(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|integer| integer as f64))
}

/// The result of Lua's `type`.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// The arguments of a call, with Lua's coercions and error texts. Positions start at 1.
pub(crate) struct Args<'a> {
    pub(crate) lua: &'a Lua,
    name: &'static str,
    values: MultiValue,
}

impl Args<'_> {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn get(&self, position: usize) -> &Value {
        self.values.get(position - 1).unwrap_or(&Value::Nil)
    }

    pub(crate) fn string(&self, position: usize) -> Result<LuaString> {
        self.lua.coerce_string(self.get(position).clone())?.ok_or_else(|| self.expected(position, "string"))
    }

    pub(crate) fn number(&self, position: usize) -> Result<f64> {
        match as_number(self.get(position)) {
            Some(number) => Ok(number),
            None => {
                self.lua.coerce_number(self.get(position).clone())?.ok_or_else(|| self.expected(position, "number"))
            }
        }
    }

    pub(crate) fn integer(&self, position: usize) -> Result<i64> {
        Ok(self.number(position)? as i64)
    }

    pub(crate) fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        if self.get(position).is_nil() { Ok(default) } else { self.integer(position) }
    }

    pub(crate) fn invalid(&self, position: usize, problem: impl Display) -> Error {
        Error::runtime(format!("bad argument #{position} to '{}' ({problem})", self.name))
    }

    fn expected(&self, position: usize, expected: &str) -> Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.invalid(position, format!("{expected} expected, got {found}"))
    }
}

/// A string under construction, which counts towards the memory limit.
pub(crate) struct Buffer<'a> {
    pub(crate) meter: Meter<'a>,
    bytes: Vec<u8>,
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(lua: &'a Lua) -> Self {
        Self { meter: Meter::new(lua), bytes: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        self.meter.hold(bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<LuaString> {
        self.meter.lua.create_string(&self.bytes)
    }
}
