-- Builds the environment of scripts, once per VM, and returns the entry points.
--
-- Scripts never see the real globals, in which this chunk runs. Every table that outlives a run reaches them only as an
-- empty, read-only proxy.

local native = ...
local error, pairs, pcall, select, tonumber, type, unpack = error, pairs, pcall, select, tonumber, type, unpack
local insert, remove, sort = table.insert, table.remove, table.sort

local READ_ONLY = "Attempt to modify a readonly table"
local MAX_INDEX = 2 ^ 31 - 1
local MAX_RESULTS = 8000
-- No array within the memory limit is longer, but the length of a sparse table can be.
local MAX_SHIFT = 2 ^ 22

-- Read-only tables

local metatables = {} -- of the proxies

local function refuse_write()
  error(READ_ONLY, 2)
end

local function read_only(contents, visible_metatable)
  local metatable = { __index = contents, __newindex = refuse_write, __metatable = visible_metatable or false }
  local proxy = setmetatable({}, metatable)
  metatables[proxy] = metatable
  return proxy
end

local function strict(contents)
  return setmetatable(contents, {
    __index = function(_, name)
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
  })
end

local function pick(source, names)
  local picked = {}
  for _, name in ipairs(names) do
    picked[name] = source[name]
  end
  return picked
end

local globals = strict(pick(_G, {
  "_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "next", "rawequal", "select", "tonumber",
  "tostring", "type",
}))
local environment = read_only(globals, read_only({}))

for _, name in ipairs({ "bit", "cjson", "cmsgpack", "math", "redis", "string", "struct", "table" }) do
  globals[name] = read_only(_G[name])
end
globals._G, globals.server = environment, globals.redis
getmetatable("").__metatable = read_only({ __index = globals.string })

function globals.rawset(target, ...)
  if metatables[target] then error(READ_ONLY, 2) end
  return rawset(target, ...)
end

function globals.setmetatable(target, ...)
  if metatables[target] then error(READ_ONLY, 2) end
  return setmetatable(target, ...)
end

function globals.rawget(target, ...)
  local metatable = metatables[target]
  return rawget(metatable and metatable.__index or target, ...)
end

function globals.pairs(target)
  local metatable = metatables[target]
  if not metatable then return pairs(target) end
  return function(_, key) return next(metatable.__index, key) end, target, nil
end

function globals.loadstring(source)
  return native.loadstring(source, environment)
end

-- Settings of the collector would outlive the run, so they are ignored.
function globals.collectgarbage(option)
  if option == "stop" or option == "restart" or option == "setpause" or option == "setstepmul" then return 0 end
  return collectgarbage(option)
end

-- Protected calls. `native.caught` rethrows a limit or an abort.

local function finish_pcall(succeeded, ...)
  if succeeded then return true, ... end
  local problem = native.caught((...))
  if type(problem) == "table" and type(problem.err) == "string" then problem = problem.err end
  return false, problem
end

function globals.pcall(...)
  return finish_pcall(pcall(...))
end

-- The handler runs after unwinding: before it, the hook that enforces the time limit may be disabled.
local function finish_xpcall(handler, succeeded, ...)
  if succeeded then return true, ... end
  local handled, result = pcall(handler, native.caught((...)))
  if handled then return false, result end
  native.caught(result)
  return false, "error in error handling"
end

function globals.xpcall(body, handler)
  return finish_xpcall(handler, pcall(body))
end

-- Guards for C functions that overflow an int, or that loop where no hook fires

local function to_index(value, default)
  local index = tonumber(value) or default
  if index >= -MAX_INDEX and index < MAX_INDEX then return index end
  error("index out of range")
end

local function check_shift(list, position)
  if type(list) == "table" and #list - to_index(position, #list) > MAX_SHIFT then error("position out of bounds") end
end

function globals.unpack(list, first, last)
  if first == nil and last == nil then return unpack(list) end
  if type(list) == "table" then
    local from, to = tonumber(first) or 1, tonumber(last) or #list
    if to - from >= MAX_RESULTS then error("too many results to unpack") end
    to_index(from)
    to_index(to)
  end
  return unpack(list, first, last)
end

function table.insert(list, ...)
  if metatables[list] then error(READ_ONLY, 2) end
  if select("#", ...) == 2 then check_shift(list, (...)) end
  insert(list, ...)
end

function table.remove(list, position)
  if position then check_shift(list, position) end
  return remove(list, position)
end

local function ascending(left, right)
  return left < right
end

function table.sort(list, before)
  if type(before) == "function" then
    sort(list, function(left, right) return before(left, right) end)
  else
    sort(list, before == nil and ascending or before)
  end
end

for name, each in pairs(pick(table, { "foreach", "foreachi" })) do
  table[name] = function(list, visit)
    return each(list, function(key, value) return visit(key, value) end)
  end
end

-- The native gmatch takes a single step. Its state lives here, where the collector can see it.
local next_match = string.gmatch

function string.gmatch(subject, pattern)
  local offset = 0
  local function advance(next_offset, ...)
    offset = next_offset or offset
    return ...
  end
  return function() return advance(next_match(subject, pattern, offset)) end
end
string.gfind = string.gmatch

-- The body of a library sees only this

local loader = strict(pick(redis, {
  "log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM", "SERVER_NAME",
}))
loader.register_function = native.register_function
local loader_proxy = read_only(loader)
local library_globals = strict({ redis = loader_proxy, server = loader_proxy })

-- Entry points. Each returns whether it succeeded, the result or error, and the error's position.

local position

local function note_position(problem)
  position = native.position()
  return problem
end

local function run(body, visible, keys, args)
  metatables[environment].__index = visible
  globals.KEYS, globals.ARGV, position = keys, args, nil
  local succeeded, result = xpcall(body, note_position)
  globals.KEYS, globals.ARGV = nil, nil
  return succeeded, result, position
end

return {
  environment = environment,
  run_script = function(chunk, keys, args) return run(chunk, globals, keys, args) end,
  run_library = function(chunk) return run(chunk, library_globals) end,
  run_function = function(callback, keys, args) return run(function() return callback(keys, args) end, globals) end,
}
