//! Replies, commands and errors.

use super::*;
use crate::{check, declares_writes, sha1_hex};

#[test]
fn results_become_replies() {
    for (source, reply) in [
        ("", Value::Null),
        ("return -3.9", Value::Integer(-3)),
        ("return {true, false}", Value::Array(vec![Value::Integer(1), Value::Null])),
        ("return {KEYS[1], ARGV[1], nil, 4}", Value::Array(vec![bulk("key"), bulk("arg")])),
        ("return server.status_reply('a\\r\\nb')", Value::Status("a  b".into())),
        ("return redis.error_reply('-BUSY lock')", Value::Error("BUSY lock".into())),
        ("return redis.error_reply('word')", Value::Error("ERR word".into())),
        ("return {big_number = '12'}", bulk("12")),
        ("return {verbatim_string = {format = 'txt', string = 'a'}}", bulk("a")),
        ("return setmetatable({}, {__index = error})", Value::Array(vec![])),
    ] {
        assert_eq!(eval(source), reply, "{source}");
    }
}

#[test]
fn replies_pass_through_a_script_unchanged() {
    let reply = Value::Array(vec![
        Value::Bool(false),
        Value::Integer(1 << 52),
        Value::Double(2.0),
        Value::Bulk(Bytes::from_static(b"\0\xff")),
        Value::Status("OK".into()),
        Value::Error("ERR inner".into()),
        Value::Set(vec![bulk("member")]),
        Value::Map(vec![(bulk("field"), bulk("value"))]),
    ]);
    let mut host = Recorder { reply: Some(reply.clone()), ..Recorder::default() };
    assert_eq!(host.run(&script("redis.setresp(3) return redis.call('get')")), Ok(reply));
    assert_eq!(host.calls, [(true, false)]);
}

#[test]
fn null_is_nil_only_in_a_run_that_chose_resp3() {
    assert_eq!(eval("redis.setresp(3) return type(redis.call('get'))"), bulk("nil"));
    assert_values(&[("redis.call('get')", "false")]);
}

#[test]
fn numeric_arguments_keep_all_digits() {
    for number in ["7366287360004095", "300000000", "0.1", "1798685861.123456", "1e+100", "1.5e-9", "-inf"] {
        assert_eq!(eval(&format!("return redis.call('echo', tonumber('{number}'))")), bulk(number));
    }
}

#[test]
fn a_command_takes_thousands_of_arguments() {
    for (count, item) in [(7999, "i"), (7800, "'k' .. i")] {
        let source = format!(
            "local t = {{}} for i = 1, {count} do t[i] = {item} end return redis.call('count', 'k', unpack(t))"
        );
        assert_eq!(eval(&source), Value::Integer(count + 1));
    }
}

#[test]
fn an_uncaught_error_names_the_script_and_line() {
    for (source, text) in [
        ("\nreturn redis.call('fail')", "WRONGTYPE no"),
        ("#!lua\nerror('boom')", "ERR user_script:2: boom"),
        ("\nerror({err = 'MINE x'})", "MINE x"),
        ("\nerror({})", "ERR unknown error"),
        ("\nerror()", "ERR nil"),
        ("\nreturn x", "ERR user_script:2: Script attempted to access nonexistent global variable 'x'"),
        ("\nbit.bor({})", "ERR user_script:2: bad argument #1 to 'bor' (number expected, got table)"),
        ("\ntable.insert(nil, 1)", "ERR user_script:2: bad argument #1 to 'insert' (table expected, got nil)"),
        ("\nredis.setresp(4)", "ERR RESP version must be 2 or 3."),
    ] {
        let expected = format!("{text} script: {}, on @user_script:2.", sha1_hex(source.as_bytes()));
        assert_eq!(eval(source), Value::Error(expected));
    }
}

#[test]
fn scripts_catch_errors_as_strings_and_tables() {
    assert_values(&[
        ("redis.pcall('fail').err", "WRONGTYPE no"),
        ("redis.pcall('get', {}).err", "ERR Lua redis lib command arguments must be strings or integers"),
        ("redis.pcall().err", "ERR Please specify at least one argument for this redis lib call"),
        ("pcall(redis.call, 'fail')", "false WRONGTYPE no"),
        ("pcall(select, 1, nil, 2, nil)", "true nil 2 nil"),
        ("type(select(2, pcall(cjson.decode, '{')))", "string"),
        ("xpcall(function() redis.call('fail') end, function(e) return e.err end)", "false WRONGTYPE no"),
        ("select(2, pcall(string.gsub, 'a', 'a', function() error({code = 7}) end)).code", "7"),
    ]);
}

#[test]
fn helpers_of_the_redis_table() {
    assert_values(&[
        ("redis.sha1hex('abc')", "a9993e364706816aba3e25717850c26c9cd0d89d"),
        ("redis.acl_check_cmd('get', 'mine'), redis.acl_check_cmd('get', 'yours')", "true false"),
        ("redis.replicate_commands(), redis.set_repl(redis.REPL_ALL), redis.log(redis.LOG_DEBUG, 'x')", "true nil"),
    ]);
    assert_errors(&[("redis.acl_check_cmd('x')", "Invalid command"), ("redis.log(9, '')", "Invalid debug level")]);
}

#[test]
fn the_shebang_declares_whether_a_script_writes() {
    for (shebang, read_only, writes) in
        [("", false, false), ("#!lua", false, true), ("#!lua flags=allow-oom,no-writes", true, false)]
    {
        let source = format!("{shebang}\nredis.call('get')");
        let mut host = Recorder::default();
        host.run(&script(&source)).unwrap();
        assert_eq!((host.calls, declares_writes(source.as_bytes())), (vec![(false, read_only)], writes));
    }
}

#[test]
fn check_compiles_without_running() {
    assert_eq!(check(b"error()"), Ok(()));
    for (source, error) in [
        ("+", "ERR Error compiling script (new function): user_script:1: unexpected symbol near '+'"),
        ("#!lua", "ERR Invalid script shebang"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
        ("#!lua name=a\n", "ERR Unknown lua shebang option: name=a"),
        ("#!lua flags=fast\n", "ERR Unexpected flag in script shebang: fast"),
        (&" ".repeat(2 << 20), "ERR Error compiling script (new function): the source is larger than 1 MiB"),
    ] {
        assert_eq!(check(source.as_bytes()), Err(error.into()));
    }
}

#[test]
fn random_numbers_follow_the_seed() {
    let draw = |seed| Recorder::default().run(&Invocation { seed, ..script("return math.random(1e9)") });
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert_values(&[("math.randomseed(0), math.random(100), math.random(101, 200)", "nil 18 175")]);
}

/// Colliding keys take consecutive slots of a table, so `pairs` returns such keys next to those inserted beside them.
#[test]
fn long_strings_that_differ_in_a_few_bytes_do_not_collide() {
    for (before, after) in [(0, 600), (301, 220), (597, 2), (30, 1)] {
        let script = format!(
            "local keys, neighbours, previous = {{}}, 0, 0
            for i = 1, 200 do keys[string.rep('a', {before}) .. string.char(i) .. string.rep('b', {after})] = i end
            for _, i in pairs(keys) do
                if math.abs(i - previous) == 1 then neighbours = neighbours + 1 end
                previous = i
            end
            return neighbours"
        );
        let neighbours = eval(&script);
        assert!(matches!(neighbours, Value::Integer(..50)), "{before}, {after}: {neighbours:?}");
    }
}
