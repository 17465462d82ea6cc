//! Limits and aborts end a run, whatever the script does.

use super::*;

/// A statement on its own, and in every construct that could catch its error.
fn with_catchers(statement: &str) -> [String; 5] {
    ["f()", "pcall(pcall, f)", "xpcall(f, f)", "xpcall(error, f)", "pcall(string.gsub, 'a', 'a', f)"]
        .map(|call| format!("local function f() {statement} end {call} redis.call('get')"))
}

#[track_caller]
fn assert_stops(limits: Limits, statements: &[&str], error: &str) {
    let pool = Pool::new(limits);
    for source in statements.iter().flat_map(|statement| with_catchers(statement)) {
        let mut host = Recorder::default();
        assert_eq!(pool.run(&script(&source), &mut host), Err(Failure::Limit(error.into())), "{source}");
        assert_eq!(host.calls, [], "{source}");
    }
}

#[test]
fn the_time_limit_holds_in_lua_and_in_native_code() {
    let statements = [
        "while true do end",
        "return f()",
        "string.find(('a'):rep(99), ('a*'):rep(30) .. 'b')",
        "string.gfind(('a'):rep(99), ('.-'):rep(30) .. 'b')()",
        "string.gsub(('('):rep(1e6), '%b()', '')",
        "string.find(('a'):rep(4e6), ('a'):rep(2e6) .. 'b', 1, true)",
        "local t, s = {}, ('a'):rep(4e6) for i = 1, 5e4 do t[i] = s end table.sort(t)",
    ];
    let limits = Limits { time: Duration::from_millis(20), ..UNHURRIED };
    assert_stops(limits, &statements, "ERR script exceeded the time limit of 20ms");
}

#[test]
fn the_time_limit_spares_the_calls_that_the_host_exempts() {
    struct Sleeper(Duration);
    impl Host for Sleeper {
        fn call(&mut self, words: &[Bytes], _: bool, _: bool) -> Result<Value, Abort> {
            std::thread::sleep(Duration::from_millis(30));
            if words[0] == "exempt" {
                self.0 = Duration::from_secs(3600);
            }
            Ok(Value::Null)
        }

        fn permits(&mut self, _: &[Bytes]) -> Option<bool> {
            None
        }

        fn exempt_time(&self) -> Duration {
            self.0
        }

        fn before_long_work(&mut self) -> Result<(), Abort> {
            Ok(())
        }
    }
    let pool = Pool::new(Limits { time: Duration::from_millis(20), ..UNHURRIED });
    let run = |source| pool.run(&script(source), &mut Sleeper(Duration::ZERO));
    assert!(run("redis.call('other') redis.call('other')").is_err());
    // A stall before the first call may still end a run.
    assert!((0..5).any(|_| run("redis.call('exempt') redis.call('other')").is_ok()));
}

#[test]
fn loading_a_library_has_its_own_time_limit() {
    let pool = Pool::new(Limits { load_time: Duration::ZERO, ..UNHURRIED });
    let error = pool.library(b"#!lua name=a\nrepeat until false").unwrap_err();
    assert!(error.to_string().ends_with("FUNCTION LOAD timeout"), "{error}");
}

#[test]
fn the_memory_limit_covers_the_heap_native_buffers_and_the_reply() {
    const ERROR: &str = "ERR script exceeded the memory limit of 1 MiB";
    let copies = "local t, s = {}, ('x'):rep(1e5) for i = 1, 5000 do t[i] = s end";
    let statements = [
        "local s = 'x' while true do s = s .. s end",
        "local t while true do t = {t} end",
        "string.rep('abcd', 2^63)",
        "cjson.decode('[' .. ('{},'):rep(1e5) .. '1]')",
        "string.gsub(('x'):rep(1e5) .. 'y', 'y', f)",
        &format!("{copies} cjson.encode(t)"),
        &format!("{copies} cmsgpack.pack(t)"),
        &format!("{copies} struct.pack(('s'):rep(#t), unpack(t))"),
        &format!("{copies} redis.pcall('count', unpack(t))"),
    ];
    let limits = Limits { memory: 1 << 20, ..UNHURRIED };
    assert_stops(limits, &statements, ERROR);
    for source in [&format!("{copies} return t"), "local t = {} t[1], t[2] = t, t return t"] {
        assert_eq!(Pool::new(limits).run(&script(source), &mut Recorder::default()), Err(Failure::Limit(ERROR.into())));
    }
}

#[test]
fn memory_may_run_out_at_any_allocation() {
    let source = "local kept
        while true do
          local json = cjson.encode(cmsgpack.unpack(cmsgpack.pack({id = tostring(kept), redis.pcall('fail')})))
          kept = {kept, cjson.decode(json), json:gsub('%a+', string.upper), loadstring('return 1'), pcall(redis.call)}
        end";
    for memory in (20_000..150_000).step_by(499) {
        let result = Pool::new(Limits { memory, ..UNHURRIED }).run(&script(source), &mut Recorder::default());
        assert!(matches!(&result, Err(Failure::Limit(text)) if text.contains("memory limit")), "{memory}: {result:?}");
    }
}

#[test]
fn an_abort_cannot_be_caught_and_leaves_the_vm_usable() {
    for (statement, calls) in [("redis.pcall('abort')", 1), ("while true do end", 0)] {
        for source in with_catchers(statement) {
            let mut host = Recorder { refuses_long_work: calls == 0, ..Recorder::default() };
            assert_eq!(host.run(&script(&source)), Err(Failure::Aborted), "{source}");
            assert_eq!(host.calls.len(), calls, "{source}");
            assert_eq!(eval("return redis.call('echo', 'next')"), bulk("next"));
        }
    }
}

#[test]
fn heavy_runs_take_turns_and_light_ones_go_on() {
    const HEAVY: &str = "local s = ('x'):rep(9e6) return redis.call('get')";

    /// Starts other runs while the calling one holds the only slot.
    struct Rival<'a>(&'a Pool, &'a [&'static str]);

    impl Host for Rival<'_> {
        fn call(&mut self, _: &[Bytes], _: bool, _: bool) -> Result<Value, Abort> {
            let run = |source| self.0.run(&script(source), &mut Recorder::default());
            for &source in self.1 {
                assert_eq!(run(source), Err(Failure::Limit("ERR too many long or large scripts are running".into())));
            }
            run("return redis.call('count', 1)").map_err(|_| Abort)
        }

        fn permits(&mut self, _: &[Bytes]) -> Option<bool> {
            None
        }

        fn before_long_work(&mut self) -> Result<(), Abort> {
            Ok(())
        }
    }

    let small_node = Pool::new(Limits { large_runs: 1, heavy_wait: Duration::ZERO, ..UNHURRIED });
    assert_eq!(small_node.run(&script(HEAVY), &mut Rival(&small_node, &[HEAVY])), Ok(Value::Integer(1)));
    let pool = Pool::new(Limits { heavy_runs: 1, heavy_wait: Duration::ZERO, ..UNHURRIED });
    assert_eq!(pool.run(&script(HEAVY), &mut Rival(&pool, &[HEAVY, "while true do end"])), Ok(Value::Integer(1)));
    let mut host = Recorder::default();
    assert_eq!(pool.run(&script(HEAVY), &mut host), Ok(Value::Null));
    assert_eq!(host.long_work, 1);
}

#[test]
fn endless_recursion_is_an_error_within_one_mebibyte_of_stack() {
    let sources = [
        "local function f() return 1 + f() end f()",
        "local function f() assert(pcall(f)) end f()",
        "local function f() table.sort({1, 2}, f) end f()",
        "tostring(setmetatable({}, {__tostring = tostring}))",
        "string.gsub('a', 'a', setmetatable({}, {__index = function(t) string.gsub('a', 'a', t) end}))",
        "local function f() pcall(string.find, '', ('a*'):rep(300)) loadstring(('('):rep(300)) ;('a'):gsub('a', f) end f()",
        "local function f() pcall(cjson.decode, ('['):rep(1e4)) string.gsub('a', 'a', f) end f()",
        "assert(loadstring('return ' .. ('function() return '):rep(1e4)))",
        "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6))",
        "cjson.encode_max_depth(1e9) local t = {} t.t = t cjson.encode(t)",
        "cmsgpack.unpack(('\\145'):rep(1e6))",
    ];
    let run_all = move || {
        for source in sources {
            let result = Recorder::default().run(&script(source));
            assert!(matches!(result, Ok(Value::Error(_)) | Err(Failure::Limit(_))), "{source}: {result:?}");
        }
        let reply = eval("local t = {} t[1] = t return t");
        assert!(format!("{reply:?}").contains("ERR reached lua stack limit"));
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(run_all).unwrap().join().unwrap();
}
