//! The pattern matcher against the C one that it replaces.

use super::*;

/// Applies every pattern function to generated patterns and subjects, and returns one line for each case.
const CASES: &str = r"
local state = 1
local function draw(n) state = state * 16807 % 2147483647 return state % n + 1 end
local function join(parts, most)
  local text = ''
  for _ = 2, draw(most + 1) do text = text .. parts[draw(#parts)] end
  return text
end
local function show(...)
  local text = ''
  for i = 1, select('#', ...) do text = text .. tostring((select(i, ...))) .. ',' end
  return text
end
local function all(subject, pattern)
  local text = ''
  for a, b in subject:gmatch(pattern) do text = text .. show(a, b) end
  return text
end
local items = {'a', 'b', '.', '*', '+', '-', '?', '^', '$', '(', ')', '()', '(.)', '(a*)', '(.-)', '%1', '%2', '%', '[',
  ']', '[^a]', '[a-c]', '[%d-]', '[]]', '%a', '%D', '%s', '%p', '%u', '%z', '%b()', '%baa', '%f[%w]', '%f[%z]', '%f', '\0'}
local bytes = {'a', 'a', 'a', 'b', 'B', '1', ' ', '\v', '(', ')', '-', ']', '^', '\0'}
local replacements = {'', '<%0>', '%1%%', '%2', '%', 7, {a = 'A', b = false, B = {}}, show}
local lines = {}
for i = 1, 10000 do
  local subject, pattern, init = join(bytes, 8), join(items, 5), draw(13) - 7
  local iterated, matches = pcall(all, subject, pattern)
  lines[i] = show(subject, pattern, init, iterated and matches)
    .. show(pcall(string.find, subject, pattern, init, draw(8) == 1))
    .. show(pcall(string.match, subject, pattern, init))
    .. show(pcall(string.gsub, subject, pattern, replacements[draw(#replacements)], init > -2 and init or nil))
end
return lines";

#[test]
fn patterns_match_as_in_stock_lua() {
    let expected: Vec<String> = mlua::Lua::new().load(CASES).eval().unwrap();
    let Value::Array(lines) = eval(CASES) else { panic!("{:?}", eval(CASES)) };
    assert_eq!(lines.len(), expected.len());
    for (line, expected) in lines.into_iter().zip(expected) {
        assert_eq!(line, bulk(&expected));
    }
}
