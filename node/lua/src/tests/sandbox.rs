//! A script reaches neither the machine nor the next run.

use super::*;

#[test]
fn scripts_see_only_these_globals() {
    let names = eval(
        "local t = {} for name in pairs(_G) do table.insert(t, name) end table.sort(t) return table.concat(t, ' ')",
    );
    let expected = "ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage error gcinfo getmetatable ipairs \
        loadstring math next pairs pcall rawequal rawget rawset redis select server setmetatable string struct table \
        tonumber tostring type unpack xpcall";
    assert_eq!(names, bulk(expected));
}

#[test]
fn every_reachable_table_is_read_only() {
    let source = "
        local seen, count = {[KEYS] = true, [ARGV] = true}, 0
        local function visit(t)
          if type(t) ~= 'table' or seen[t] then return end
          seen[t], count = true, count + 1
          assert(not pcall(rawset, t, 'x', 1) and not pcall(setmetatable, t, {}) and not pcall(table.insert, t, 1))
          assert(not pcall(function() t.x = 1 end))
          for key, value in pairs(t) do
            assert(not pcall(function() t[key] = nil end))
            visit(value)
            visit(rawget(t, key))
            visit(getmetatable(value))
          end
          visit((select(2, pairs(t))))
          visit(getmetatable(t))
        end
        visit(_G)
        visit(loadstring('return _G')())
        return count";
    // The globals, eight libraries, and the metatables of the globals and of strings.
    assert_eq!(eval(source), Value::Integer(11));
}

#[test]
fn settings_and_input_do_not_reach_the_next_run() {
    assert_errors(&[("cjson.encode_number_precision(1) KEYS.x = 1 collectgarbage('stop') error('done')", "done")]);
    assert_values(&[("cjson.encode(1.25), KEYS.x", "1.25 nil")]);
    assert_eq!(eval("collectgarbage('stop') for i = 1, 2000 do local garbage = ('x'):rep(50000 + i) end"), Value::Null);
}

#[test]
fn bytecode_is_never_loaded() {
    let Value::Bulk(bytecode) = eval("return string.dump(function() return 1 end)") else { panic!("no bytecode") };
    assert!(crate::check(&bytecode).unwrap_err().contains("binary chunk"));
    assert_values(&[("(loadstring(string.dump(function() end))), loadstring('return 1')()", "nil 1")]);
}

#[test]
fn guarded_functions_work_as_in_lua() {
    let source = "local t = {3, 1}
        table.insert(t, 2) table.insert(t, 1, 9) table.sort(t)
        local first, last = table.remove(t, 1), table.remove(t)
        table.sort(t, function(a, b) return a > b end)
        return table.concat({first, last, table.foreachi(t, math.max), unpack(t, '1', 2)}, ' ')";
    assert_eq!(eval(source), bulk("1 9 3 3 2"));
    assert_values(&[("('ab'):rep(2), #('ab'):rep(-1), #(''):rep(2^62), rawget(_G, 'os')", "abab 0 0 nil")]);
}

#[test]
fn extreme_ranges_are_errors() {
    assert_errors(&[
        ("unpack({}, -2^31, 2^31 - 1)", "too many results to unpack"),
        ("unpack({}, 0, 2^31 - 1)", "too many results to unpack"),
        ("unpack({}, 2^31, 2^31 - 1)", "index out of range"),
        ("unpack({}, 0/0, 1)", "index out of range"),
        ("table.insert({}, -2^30, 1)", "position out of bounds"),
        ("table.insert({}, 2^31, 1)", "index out of range"),
        ("cmsgpack.unpack(('\\1'):rep(1e5))", "too many return values"),
        ("struct.unpack(('b'):rep(1e5), ('x'):rep(1e5))", "too many results"),
        ("('a'):rep(1e5):find(('a?'):rep(1e5))", "pattern too complex"),
    ]);
}

#[test]
fn the_vm_survives_running_out_of_references() {
    let source = "local t = {} for i = 1, 7999 do t[i] = 'a' end
        for n = 7960, 7999 do
          pcall(function() redis.call('fail', unpack(t, 1, n)) end)
          pcall(function() cmsgpack.pack({a = {{'b'}}}, unpack(t, 1, n)) end)
          pcall(function() string.gsub('a', '(a)', string.upper, 1, unpack(t, 1, n)) end)
        end
        for i = 1, 9000 do pcall(redis.call, 'fail') string.gmatch('a', 'a') end
        return redis.call('echo', 'alive')";
    assert_eq!(eval(source), bulk("alive"));
}

#[test]
fn many_distinct_scripts_share_a_vm() {
    for number in 0..9000 {
        assert_eq!(eval(&format!("return {number}")), Value::Integer(number));
    }
}
