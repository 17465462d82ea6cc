//! The libraries that Redis adds to Lua, and replacements for standard functions that a sandbox cannot use.

mod bit;
mod cjson;
mod cmsgpack;
mod pattern;
mod random;
mod redis;
mod shape;
mod string;
mod structs;

use mlua::{Lua, Result};

/// Adds the libraries to the real globals, from which `sandbox.lua` takes them.
pub(crate) fn install(lua: &Lua) -> Result<()> {
    let globals = lua.globals();
    globals.set("redis", redis::library(lua)?)?;
    globals.set("bit", bit::library(lua)?)?;
    globals.set("cjson", cjson::library(lua)?)?;
    globals.set("cmsgpack", cmsgpack::library(lua)?)?;
    globals.set("struct", structs::library(lua)?)?;
    string::install(lua, &globals.get("string")?)?;
    random::install(lua, &globals.get("math")?)
}

/// Discards the state that the previous run left in the libraries.
pub(crate) fn reset(lua: &Lua, seed: u64) {
    lua.set_app_data(random::Generator::for_run(seed));
    lua.set_app_data(cjson::Settings::DEFAULT);
}
