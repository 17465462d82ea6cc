//! Errors on their way between Rust and Lua.
//!
//! mlua raises the errors of native functions as userdata, but scripts expect strings and tables. So every place that
//! catches an error passes it through [`caught`], which also keeps scripts from catching a limit.

use std::fmt::{self, Display};

use mlua::{Error, Lua, Result, Table, Value};

use crate::Failure;
use crate::budget::{self, Budget};
use crate::native::{state, type_name};

/// The chunk name of `sandbox.lua`, whose lines mean nothing to a user.
pub(crate) const SANDBOX: &str = "sandbox";
const OUT_OF_MEMORY: &str = "not enough memory";
const MAX_LINE_BYTES: usize = 64 << 10;
/// How many frames are searched for the script's own.
const MAX_FRAMES: usize = 16;

/// Why a VM returned no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// The script is invalid or raised an error. The text is the reply.
    #[error("{0}")]
    Script(String),
    #[error(transparent)]
    Stopped(Failure),
    #[error("ERR script failed: {0}")]
    Vm(#[from] Error),
}

impl RunError {
    pub(crate) fn script(message: impl Display) -> Self {
        Self::Script(line(format!("ERR {message}").as_bytes()))
    }
}

/// A line of a script.
pub(crate) struct Position {
    chunk: String,
    line: usize,
}

impl Position {
    /// The position of a stack frame, unless it is native or the sandbox's.
    pub(crate) fn at(lua: &Lua, level: usize) -> Option<Self> {
        lua.inspect_stack(level, |frame| {
            let line = frame.current_line()?;
            let chunk = frame.source().short_src?.into_owned();
            (chunk != SANDBOX).then_some(Self { chunk, line })
        })?
    }

    pub(crate) fn innermost(lua: &Lua) -> Option<Self> {
        (1..=MAX_FRAMES).find_map(|level| Self::at(lua, level))
    }
}

impl Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.chunk, self.line)
    }
}

/// Stands for the value in [`InFlight`]. An error that held the value would pin one of mlua's 8,000 references until
/// the next garbage collection.
#[derive(Debug, thiserror::Error)]
#[error("a Lua value was thrown")]
struct Thrown;

#[derive(Default)]
pub(crate) struct InFlight(Value);

/// Raises any Lua value from native code.
pub(crate) fn throw(lua: &Lua, value: Value) -> Error {
    match state::<InFlight>(lua) {
        Ok(mut in_flight) => {
            in_flight.0 = value;
            Error::external(Thrown)
        }
        Err(error) => error,
    }
}

/// The Lua form of an error reply.
pub(crate) fn error_table(lua: &Lua, text: &str) -> Result<Table> {
    lua.create_table_from([("err", text)])
}

/// Raises an error reply with the code `ERR`, as the functions of `redis` do.
pub(crate) fn throw_reply(lua: &Lua, message: &str) -> Error {
    error_table(lua, &format!("ERR {message}")).map_or_else(|error| error, |table| throw(lua, Value::Table(table)))
}

/// The value that a script sees for a caught error. Fails if the error must not be caught.
pub(crate) fn caught(lua: &Lua, error: Value) -> Result<Value> {
    budget::ensure_running(lua)?;
    let out_of_memory = || {
        let failure = state::<Budget>(lua)?.out_of_memory();
        Err(budget::stop(lua, failure))
    };
    match error {
        Value::String(message) if message == OUT_OF_MEMORY => out_of_memory(),
        Value::Error(error) => match root_cause(&error) {
            Error::MemoryError(_) => out_of_memory(),
            Error::ExternalError(cause) if cause.is::<Thrown>() => Ok(std::mem::take(&mut state::<InFlight>(lua)?.0)),
            Error::RuntimeError(message) => lua.pack(message.as_str()),
            other => lua.pack(other.to_string()),
        },
        other => Ok(other),
    }
}

pub(crate) fn root_cause(mut error: &Error) -> &Error {
    while let Error::CallbackError { cause, .. } | Error::BadArgument { cause, .. } = error {
        error = cause;
    }
    error
}

/// The reply for an error that the script did not catch.
pub(crate) fn describe(lua: &Lua, error: Value, position: Option<&str>) -> Result<String> {
    let text = |value| Ok::<_, Error>(lua.coerce_string(value)?.map(|text| line(&text.as_bytes())));
    let message = match caught(lua, error)? {
        Value::Table(table) => return Ok(text(table.raw_get("err")?)?.unwrap_or_else(|| "ERR unknown error".into())),
        Value::Boolean(value) => value.to_string(),
        other => text(other.clone())?.unwrap_or_else(|| type_name(&other).into()),
    };
    let from_sandbox = message.strip_prefix(SANDBOX).and_then(|rest| rest.strip_prefix(':')?.split_once(": "));
    Ok(match (from_sandbox, position) {
        (Some((_, message)), Some(position)) => format!("ERR {position}: {message}"),
        (Some((_, message)), None) => format!("ERR {message}"),
        (None, _) => format!("ERR {message}"),
    })
}

/// Makes bytes fit for a status or error reply.
pub(crate) fn line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..MAX_LINE_BYTES).unwrap_or(bytes)).replace(['\r', '\n'], " ")
}
