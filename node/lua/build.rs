//! Compiles the Lua of the `lua-src` crate with a string hash that covers every byte.
//!
//! That crate takes no patches and does not reveal its sources, so `patch/cc` edits one line on their way to the compiler.

use std::env;
use std::error::Error;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=patch");
    let compiler = cc::Build::new().try_get_compiler()?;
    let wrapper = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("patch/cc");
    // This variable takes precedence over `CC` and its other variants.
    let variable = format!("CC_{}", env::var("TARGET")?);
    #[allow(unsafe_code, reason = "lua-src takes its compiler only from the environment")]
    // SAFETY: this program has no other thread.
    unsafe {
        env::set_var("LUA_CC", compiler.path());
        env::set_var(variable, wrapper);
    }
    let lua = lua_src::Build::new().opt_level("2").try_build(lua_src::Lua51)?;
    println!("cargo::rustc-link-search=native={}", lua.lib_dir().display());
    for library in lua.libs() {
        // Whole, because the linker sees it before mlua, which refers to it.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
    Ok(())
}
