//! Function libraries.

use super::*;
use crate::{Function, Library};

const LIBRARY: &str = "#!LUA name=\"jobs\"
local calls, loader = 0, redis
redis.register_function('Count', function(keys, args) calls = calls + 1 return keys[1] .. args[1] .. calls end)
server.register_function{
  function_name = 'peek', description = 'reads', flags = {'allow-stale', 'NO-WRITES'},
  callback = function() redis.call('get') loader.register_function('late', type) end,
}";

fn load(source: &str) -> Result<Library, String> {
    POOL.with(|pool| pool.library(source.as_bytes())).map_err(|error| error.to_string())
}

fn call(host: &mut Recorder, name: &str) -> Value {
    host.run(&Invocation { function: Some(name.as_bytes()), ..script(LIBRARY) }).unwrap()
}

#[test]
fn a_library_lists_its_functions() {
    let count = Function { name: "Count".into(), ..Function::default() };
    let flags = vec!["no-writes".into(), "allow-stale".into()];
    let peek = Function { name: "peek".into(), description: Some("reads".into()), flags };
    assert_eq!(load(LIBRARY), Ok(Library { name: "jobs".into(), functions: vec![count, peek] }));
}

#[test]
fn each_call_starts_with_fresh_locals() {
    let mut host = Recorder::default();
    assert_eq!([call(&mut host, "count"), call(&mut host, "COUNT")], [bulk("keyarg1"), bulk("keyarg1")]);
    assert_eq!(call(&mut host, "other"), Value::Error("ERR Function not found".into()));
}

#[test]
fn a_function_runs_with_its_flags_and_cannot_register_another() {
    let mut host = Recorder::default();
    let error =
        "ERR redis.register_function can only be called on FUNCTION LOAD command script: peek, on @user_function:6.";
    assert_eq!(call(&mut host, "peek"), Value::Error(error.into()));
    assert_eq!(host.calls, [(false, true)]);
}

#[test]
fn invalid_metadata_is_refused() {
    for (shebang, error) in [
        ("", "ERR Missing library metadata"),
        ("#!lua", "ERR Library name was not given"),
        ("#!lua name='a", "ERR Invalid library metadata"),
        ("#!js name=a", "ERR Engine 'js' not found"),
        ("#!lua name=a x", "ERR Invalid metadata value given: x"),
    ] {
        assert_eq!(load(&format!("{shebang}\n")), Err(error.into()));
    }
}

#[test]
fn invalid_bodies_are_refused() {
    for (body, expected) in [
        ("", "No functions registered"),
        ("+", "Error compiling function: user_function:2:"),
        ("redis.call('get')", "nonexistent global variable 'call'"),
        ("x = 1", "readonly table"),
        ("add('a-b', f)", "can only contain letters"),
        ("add('a', f) add('A', f)", "already exists in the library"),
        ("add('a', 1)", "second argument"),
        ("add{function_name = 'a'}", "must get a callback"),
        ("add{flags = {'fast'}}", "unknown flag"),
        ("for i = 1, 1e9 do add('f' .. i, f) end", "too large"),
    ] {
        let error = load(&format!("#!lua name=a\nlocal add, f = redis.register_function, function() end; {body}"));
        assert!(error.as_ref().is_err_and(|error| error.contains(expected)), "{body}: {error:?}");
    }
}
