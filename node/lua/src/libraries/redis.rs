//! The part of `redis` that needs no host. [`crate::commands`] adds the rest.

use mlua::{Lua, Result, Table, Value};

use crate::commands::Mode;
use crate::errors::{error_table, line, throw_reply};
use crate::native::{Args, define, state};
use crate::sha1_hex;

const VERSION: &str = "7.0.0";
const CONSTANTS: [(&str, u32); 10] = [
    ("REDIS_VERSION_NUM", 0x07_00_00),
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];
const NOT_ONE_STRING: &str = "ERR wrong number or type of arguments";

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let redis = lua.create_table_from(CONSTANTS)?;
    redis.set("REDIS_VERSION", VERSION)?;
    redis.set("SERVER_NAME", "thermocline")?;
    define(lua, &redis, "error_reply", error_reply)?;
    define(lua, &redis, "status_reply", status_reply)?;
    define(lua, &redis, "sha1hex", sha1hex)?;
    define(lua, &redis, "setresp", setresp)?;
    define(lua, &redis, "set_repl", set_repl)?;
    define(lua, &redis, "log", log)?;
    // Redis answers the same when it replicates effects and no debugger is attached.
    define(lua, &redis, "replicate_commands", |_| Ok(true))?;
    define(lua, &redis, "breakpoint", |_| Ok(false))?;
    define(lua, &redis, "debug", |_| Ok(()))?;
    Ok(redis)
}

fn error_reply(args: &Args<'_>) -> Result<Table> {
    let (1, Value::String(text)) = (args.len(), args.get(1)) else { return error_table(args.lua, NOT_ONE_STRING) };
    let text = line(&text.as_bytes());
    let text = text.strip_prefix('-').unwrap_or(&text).trim_end();
    let (code, message) = text.split_once(' ').unwrap_or(("ERR", text));
    error_table(args.lua, &format!("{code} {message}"))
}

fn status_reply(args: &Args<'_>) -> Result<Table> {
    let (1, Value::String(text)) = (args.len(), args.get(1)) else { return error_table(args.lua, NOT_ONE_STRING) };
    args.lua.create_table_from([("ok", text)])
}

fn sha1hex(args: &Args<'_>) -> Result<String> {
    require(args, args.len() == 1, "wrong number of arguments")?;
    let text = args.lua.coerce_string(args.get(1).clone())?.map(|text| text.as_bytes());
    Ok(sha1_hex(text.as_deref().unwrap_or_default()))
}

fn setresp(args: &Args<'_>) -> Result<()> {
    require(args, args.len() == 1, "redis.setresp() requires one argument.")?;
    let version = args.integer(1).unwrap_or(0);
    require(args, matches!(version, 2 | 3), "RESP version must be 2 or 3.")?;
    state::<Mode>(args.lua)?.resp3 = version == 3;
    Ok(())
}

/// Only validates: Raft replicates every write.
fn set_repl(args: &Args<'_>) -> Result<()> {
    require(args, args.len() == 1, "redis.set_repl() requires one argument.")?;
    let is_valid = matches!(args.integer(1).unwrap_or(0), 0..=3);
    require(args, is_valid, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
}

/// Only validates: a run may be repeated or discarded, and clients must not write to the node's log.
fn log(args: &Args<'_>) -> Result<()> {
    require(args, args.len() >= 2, "redis.log() requires two arguments or more.")?;
    let level = args.integer(1);
    require(args, level.is_ok(), "First argument must be a number (log level).")?;
    require(args, matches!(level, Ok(0..=3)), "Invalid debug level.")
}

fn require(args: &Args<'_>, condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(throw_reply(args.lua, message)) }
}
