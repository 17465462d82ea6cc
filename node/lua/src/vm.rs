//! One sandboxed Lua state, and the steps of a run in it.

use mlua::{Error, Function, IntoLuaMulti, Lua, LuaOptions, StdLib, Table, Value as LuaValue};

use crate::budget::{self, Budget};
use crate::chunks::{self, Chunks};
use crate::commands::{Commands, Mode};
use crate::convert::Converter;
use crate::errors::{self, InFlight, Position, RunError, SANDBOX};
use crate::functions::{self, Registrations};
use crate::native::{Args, define, state};
use crate::{Host, Invocation, Library, Value, header, libraries, sha1_hex};

type Result<T, E = RunError> = std::result::Result<T, E>;

pub(crate) struct Vm {
    chunks: Chunks,
    /// The table behind the read-only `redis`.
    redis: Table,
    run_script: Function,
    run_library: Function,
    run_function: Function,
    lua: Lua,
}

/// An error that the script did not catch.
struct Uncaught {
    text: String,
    position: Option<String>,
}

impl Vm {
    pub(crate) fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        lua.set_app_data(InFlight::default());
        libraries::install(&lua)?;

        let native = lua.create_table()?;
        define(&lua, &native, "caught", |args| errors::caught(args.lua, args.get(1).clone()))?;
        define(&lua, &native, "position", |args| Ok(Position::innermost(args.lua).map(|at| at.to_string())))?;
        define(&lua, &native, "register_function", functions::register)?;
        define(&lua, &native, "loadstring", loadstring)?;
        let sandbox = include_bytes!("sandbox.lua");
        let sandbox: Table = chunks::compile(&lua, sandbox, &format!("={SANDBOX}"), lua.globals())?.call(native)?;

        budget::install_hook(&lua)?;
        Ok(Self {
            chunks: Chunks::new(sandbox.get("environment")?),
            redis: lua.globals().get("redis")?,
            run_script: sandbox.get("run_script")?,
            run_library: sandbox.get("run_library")?,
            run_function: sandbox.get("run_function")?,
            lua,
        })
    }

    pub(crate) fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }

    /// Does `work` under a budget, which the methods below need.
    pub(crate) fn within<T>(&mut self, budget: Budget, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.lua.set_app_data(budget);
        let result = work(self);
        match (self.lua.remove_app_data::<Budget>(), result) {
            (Some(Budget { failure: Some(failure), .. }), _) => Err(RunError::Stopped(failure)),
            (Some(budget), Err(RunError::Vm(error))) if matches!(errors::root_cause(&error), Error::MemoryError(_)) => {
                Err(RunError::Stopped(budget.out_of_memory()))
            }
            (_, result) => result,
        }
    }

    pub(crate) fn check(&mut self, source: &[u8]) -> Result<()> {
        self.script(source).map(drop)
    }

    pub(crate) fn library(&mut self, source: &[u8]) -> Result<Library> {
        let (name, Registrations { functions, .. }) = self.register(source, Registrations::default())?;
        if functions.is_empty() {
            return Err(RunError::script("No functions registered"));
        }
        Ok(Library { name, functions })
    }

    pub(crate) fn run(&mut self, invocation: &Invocation<'_>, host: &mut dyn Host) -> Result<Value> {
        let commands = Commands::new(host);
        let lua = self.lua.clone();
        lua.scope(|scope| {
            commands.connect(&lua, scope, &self.redis)?;
            Ok(self.invoke(invocation))
        })?
    }

    fn invoke(&mut self, invocation: &Invocation<'_>) -> Result<Value> {
        let &Invocation { source, function, keys, args, seed } = invocation;
        let ((callback, flags), entry) = match function {
            None => (self.script(source)?, &self.run_script),
            Some(name) => {
                let (_, registrations) = self.register(source, Registrations::looking_for(name))?;
                (registrations.found.ok_or_else(|| RunError::script("Function not found"))?, &self.run_function)
            }
        };
        let lua = &self.lua;
        lua.set_app_data(Mode { resp3: false, read_only: flags.is_read_only() });
        libraries::reset(lua, seed);
        let mut input = Converter::new(lua, false);
        match self.enter(entry, (callback, input.strings(keys)?, input.strings(args)?))? {
            Ok(result) => {
                let resp3 = state::<Mode>(lua)?.resp3;
                Ok(Converter::new(lua, resp3).reply(&result, 0)?)
            }
            Err(Uncaught { text, position: None }) => Err(RunError::Script(text)),
            Err(Uncaught { text, position: Some(position) }) => {
                let name = function.map_or_else(|| sha1_hex(source), errors::line);
                Err(RunError::Script(format!("{text} script: {name}, on @{position}.")))
            }
        }
    }

    fn script(&mut self, source: &[u8]) -> Result<(Function, header::Flags)> {
        let flags = header::script_flags(source)?.unwrap_or_default();
        Ok((self.compile(source, "@user_script", "script (new function)")?, flags))
    }

    /// Runs a library's body, and returns its name and functions. Each call does so, which resets the library's locals.
    fn register(&mut self, source: &[u8], registrations: Registrations) -> Result<(String, Registrations)> {
        let name = header::library_name(source)?;
        let body = self.compile(source, "@user_function", "function")?;
        self.lua.set_app_data(registrations);
        let outcome = self.enter(&self.run_library, body);
        let registrations = self.lua.remove_app_data().unwrap_or_default();
        outcome?.map_err(|error| RunError::script(format!("Error registering functions: {}", error.text)))?;
        Ok((name, registrations))
    }

    fn compile(&mut self, source: &[u8], chunk_name: &str, kind: &str) -> Result<Function> {
        let chunk = budget::with_heap_limit(&self.lua, || self.chunks.get(&self.lua, source, chunk_name));
        chunk.map_err(|error| match error {
            Error::SyntaxError { message, .. } => RunError::script(format!("Error compiling {kind}: {message}")),
            other => other.into(),
        })
    }

    /// Calls an entry point of the sandbox.
    fn enter(&self, entry: &Function, args: impl IntoLuaMulti) -> mlua::Result<Result<LuaValue, Uncaught>> {
        let (succeeded, value, position): (bool, LuaValue, Option<String>) =
            budget::with_heap_limit(&self.lua, || entry.call(args))?;
        if succeeded {
            return Ok(Ok(value));
        }
        Ok(Err(Uncaught { text: errors::describe(&self.lua, value, position.as_deref())?, position }))
    }
}

/// Compiles a source for an environment, and returns the chunk or the syntax error.
fn loadstring(args: &Args<'_>) -> mlua::Result<(Option<Function>, Option<String>)> {
    budget::checkpoint(args.lua)?;
    match chunks::compile(args.lua, &args.string(1)?.as_bytes(), "=loadstring", args.lua.convert(args.get(2))?) {
        Ok(chunk) => Ok((Some(chunk), None)),
        Err(Error::SyntaxError { message, .. }) => Ok((None, Some(message))),
        Err(error) => Err(error),
    }
}
