//! The functions of `redis` that reach the host. They borrow it, so each run creates them again.

use std::cell::RefCell;

use bytes::Bytes;
use mlua::{Lua, MultiValue, Result, Scope, Table, Value as LuaValue};

use crate::budget::{self, Budget, Meter};
use crate::convert::Converter;
use crate::errors::{throw, throw_reply};
use crate::native::{as_number, state};
use crate::{Abort, Failure, Host, Value, number};

/// A command with this many arguments is long work. It may also fill Lua's stack, which leaves a checkpoint no room to
/// call the host.
const MANY_ARGUMENTS: usize = 4096;

/// How the current run calls commands.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mode {
    pub(crate) resp3: bool,
    pub(crate) read_only: bool,
}

pub(crate) struct Commands<'a> {
    host: RefCell<&'a mut dyn Host>,
}

impl<'a> Commands<'a> {
    pub(crate) fn new(host: &'a mut dyn Host) -> Self {
        Self { host: RefCell::new(host) }
    }

    /// Connects the VM to the host until the scope ends.
    pub(crate) fn connect<'s>(&'s self, lua: &Lua, scope: &'s Scope<'s, '_>, redis: &Table) -> Result<()> {
        redis.raw_set("call", scope.create_function(|lua, args| self.call(lua, args))?)?;
        redis.raw_set("pcall", scope.create_function(|lua, args| Ok(self.execute(lua, args)?.0))?)?;
        redis.raw_set("acl_check_cmd", scope.create_function(|lua, args| self.permits(lua, args))?)?;
        let before_long_work = scope.create_function(|lua, ()| self.before_long_work(lua))?;
        state::<Budget>(lua)?.before_long_work = Some(before_long_work);
        Ok(())
    }

    fn call(&self, lua: &Lua, args: MultiValue) -> Result<LuaValue> {
        let (reply, is_error) = self.execute(lua, args)?;
        if is_error { Err(throw(lua, reply)) } else { Ok(reply) }
    }

    /// The reply, and whether it is an error.
    fn execute(&self, lua: &Lua, args: MultiValue) -> Result<(LuaValue, bool)> {
        if args.len() >= MANY_ARGUMENTS && state::<Budget>(lua)?.before_long_work.take().is_some() {
            self.before_long_work(lua)?;
        }
        budget::checkpoint(lua)?;
        let Mode { resp3, read_only } = *state(lua)?;
        let reply = match problem(&args) {
            Some(problem) => Value::Error(format!("ERR {problem}")),
            None => {
                let words = words(lua, args)?;
                let reply = or_stop(lua, self.host.borrow_mut().call(&words, resp3, read_only))?;
                state::<Budget>(lua)?.exempt_time = self.host.borrow().exempt_time();
                reply
            }
        };
        let is_error = matches!(reply, Value::Error(_));
        Ok((Converter::new(lua, resp3).lua_value(reply)?, is_error))
    }

    fn permits(&self, lua: &Lua, args: MultiValue) -> Result<bool> {
        if let Some(problem) = problem(&args) {
            return Err(throw_reply(lua, problem));
        }
        let words = words(lua, args)?;
        let permits = self.host.borrow_mut().permits(&words);
        permits.ok_or_else(|| throw_reply(lua, "Invalid command passed to redis.acl_check_cmd()"))
    }

    fn before_long_work(&self, lua: &Lua) -> Result<()> {
        or_stop(lua, self.host.borrow_mut().before_long_work())
    }
}

fn or_stop<T>(lua: &Lua, result: std::result::Result<T, Abort>) -> Result<T> {
    result.map_err(|Abort| budget::stop(lua, Failure::Aborted))
}

/// Why the arguments are not a command.
fn problem(args: &MultiValue) -> Option<&'static str> {
    if args.is_empty() {
        return Some("Please specify at least one argument for this redis lib call");
    }
    let are_words = args.iter().all(|arg| arg.is_string() || as_number(arg).is_some());
    (!are_words).then_some("Lua redis lib command arguments must be strings or integers")
}

fn words(lua: &Lua, args: MultiValue) -> Result<Vec<Bytes>> {
    let mut meter = Meter::new(lua);
    let mut words = Vec::with_capacity(args.len());
    for arg in args {
        if let Some(number) = as_number(&arg) {
            words.push(number::argument(number).into());
        } else if let LuaValue::String(string) = arg {
            let bytes = string.as_bytes();
            meter.hold(bytes.len())?;
            words.push(Bytes::copy_from_slice(&bytes));
        }
    }
    Ok(words)
}
