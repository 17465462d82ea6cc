//! `redis.register_function`.

use std::collections::HashSet;

use mlua::{Function as Callback, Lua, Result, Table, Value};

use crate::Function;
use crate::errors::throw_reply;
use crate::header::{self, Flags};
use crate::native::{Args, state};

/// Bounds the names and descriptions of a library, which live outside the Lua heap.
const MAX_METADATA_BYTES: usize = 1 << 20;

/// The functions registered so far. The VM has this state only while a library's body runs.
#[derive(Default)]
pub(crate) struct Registrations {
    pub(crate) functions: Vec<Function>,
    /// The callback of the wanted function. The others are not kept.
    pub(crate) found: Option<(Callback, Flags)>,
    wanted: Vec<u8>,
    lowercase_names: HashSet<String>,
    bytes: usize,
}

impl Registrations {
    pub(crate) fn looking_for(name: &[u8]) -> Self {
        Self { wanted: name.to_vec(), ..Self::default() }
    }

    fn add(&mut self, registration: Registration) -> std::result::Result<(), &'static str> {
        let Registration { name, description, callback, flags } = registration;
        let name = name.ok_or("redis.register_function must get a function name argument")?;
        let callback = callback.ok_or("redis.register_function must get a callback argument")?;
        self.bytes += size_of::<Function>() + name.len() + description.as_ref().map_or(0, String::len);
        if self.bytes > MAX_METADATA_BYTES {
            return Err("the names and descriptions of the library's functions are too large");
        }
        if !header::is_valid_name(&name) {
            return Err(header::INVALID_NAME);
        }
        if !self.lowercase_names.insert(name.to_ascii_lowercase()) {
            return Err("Function already exists in the library");
        }
        if name.as_bytes().eq_ignore_ascii_case(&self.wanted) {
            self.found = Some((callback, flags));
        }
        self.functions.push(Function { name, description, flags: flags.names() });
        Ok(())
    }
}

#[derive(Default)]
struct Registration {
    name: Option<String>,
    description: Option<String>,
    callback: Option<Callback>,
    flags: Flags,
}

pub(crate) fn register(args: &Args<'_>) -> Result<()> {
    let lua = args.lua;
    let refuse = |message| Err(throw_reply(lua, message));
    if state::<Registrations>(lua).is_err() {
        return refuse("redis.register_function can only be called on FUNCTION LOAD command");
    }
    let registration = match (args.len(), args.get(1)) {
        (1, Value::Table(table)) => named(lua, table)?,
        (1, _) => {
            return refuse(
                "calling redis.register_function with a single argument is only applicable to Lua table \
                 (representing named arguments).",
            );
        }
        (2, name) => Registration {
            name: Some(string(lua, name, "first argument")?),
            callback: Some(callback(lua, args.get(2), "second argument")?),
            ..Registration::default()
        },
        _ => return refuse("wrong number of arguments to redis.register_function"),
    };
    let added = state::<Registrations>(lua)?.add(registration);
    added.or_else(refuse)
}

fn named(lua: &Lua, arguments: &Table) -> Result<Registration> {
    let mut registration = Registration::default();
    for pair in arguments.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let Some(key) = text(lua, &key)? else {
            return Err(throw_reply(lua, "named argument key given to redis.register_function is not a string"));
        };
        match key.to_ascii_lowercase().as_str() {
            "function_name" => registration.name = Some(string(lua, &value, "function_name argument given")?),
            "description" => registration.description = Some(string(lua, &value, "description argument given")?),
            "callback" => registration.callback = Some(callback(lua, &value, "callback argument given")?),
            "flags" => registration.flags = flags(lua, &value)?,
            _ => return Err(throw_reply(lua, "unknown argument given to redis.register_function")),
        }
    }
    Ok(registration)
}

/// A string or number as text. One that is too long for a library is cut, and is still too long.
fn text(lua: &Lua, value: &Value) -> Result<Option<String>> {
    let bytes = lua.coerce_string(value.clone())?.map(|string| string.as_bytes());
    Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes.get(..MAX_METADATA_BYTES).unwrap_or(&bytes)).into_owned()))
}

fn string(lua: &Lua, value: &Value, argument: &str) -> Result<String> {
    text(lua, value)?
        .ok_or_else(|| throw_reply(lua, &format!("{argument} to redis.register_function must be a string")))
}

fn callback(lua: &Lua, value: &Value, argument: &str) -> Result<Callback> {
    let invalid = || throw_reply(lua, &format!("{argument} to redis.register_function must be a function"));
    value.as_function().cloned().ok_or_else(invalid)
}

fn flags(lua: &Lua, value: &Value) -> Result<Flags> {
    let names = value.as_table().ok_or_else(|| {
        throw_reply(lua, "flags argument to redis.register_function must be a table representing function flags")
    })?;
    names.sequence_values().try_fold(Flags::default(), |flags, name| {
        let flags = text(lua, &name?)?.and_then(|name| flags.with(&name.to_ascii_lowercase()));
        flags.ok_or_else(|| throw_reply(lua, "unknown flag given"))
    })
}
