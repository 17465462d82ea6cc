-- XTRIM policy strategy threshold | XDELEX policy '' id... | XACKDEL policy group id... | XNACK deliveries group force id...
local call, key, command, policy = redis.call, KEYS[1], ARGV[1], ARGV[2]
local groups = call('XINFO', 'GROUPS', key)

local function full(id)
  return id:find('-') and id or id .. '-0'
end

-- Ids exceed the precision of numbers, so they are compared as text.
local function sortable(id)
  return (full(id):gsub('%d+', function(part) return (('0'):rep(20) .. part):sub(-20) end))
end

local function pending(group, id)
  return call('XPENDING', key, group, id, id, 1)[1]
end

-- Applies the policy to an entry. Returns whether it may be deleted, and whether a group has yet to read it.
local function unreference(id)
  for _, group in ipairs(groups) do
    if policy == 'DELREF' then
      call('XACK', key, group[2], id)
    elseif policy == 'ACKED' then
      if sortable(group[8]) < sortable(id) then return false, true end
      if pending(group[2], id) then return false end
    end
  end
  return true
end

if command == 'XTRIM' then
  local from, has_skipped, length = '-', false, call('XLEN', key)
  while ARGV[3] == 'MINID' or length > tonumber(ARGV[4]) do
    local id = (call('XRANGE', key, from, '+', 'COUNT', 1)[1] or {})[1]
    if not id or ARGV[3] == 'MINID' and sortable(id) >= sortable(ARGV[4]) then break end
    local is_free, is_unread = unreference(id)
    if is_unread then break end
    if is_free then
      -- XDEL makes the lag of groups unknown.
      length = length - (has_skipped and call('XDEL', key, id) or call('XTRIM', key, 'MAXLEN', length - 1))
    end
    from, has_skipped = '(' .. id, has_skipped or not is_free
  end
elseif command == 'XNACK' then
  for at = 5, #ARGV do
    local id = full(ARGV[at])
    local entry = pending(ARGV[3], id)
    -- XCLAIM would acknowledge an entry that is deleted.
    if (entry or ARGV[4] == 'FORCE') and call('XRANGE', key, id, id)[1] then
      local before = entry and entry[4] or 0
      local count = ({SILENT = math.max(before - 1, 0), FAIL = before, FATAL = math.huge})[ARGV[2]]
      count = count and (count < 2 ^ 63 and ('%.0f'):format(count) or '9223372036854775807') or ARGV[2]
      call('XCLAIM', key, ARGV[3], '', 0, id, 'TIME', 0, 'RETRYCOUNT', count, 'FORCE', 'JUSTID')
    end
  end
else
  for at = 4, #ARGV do
    local id = full(ARGV[at])
    if (command == 'XDELEX' or call('XACK', key, ARGV[3], id) == 1) and unreference(id) then call('XDEL', key, id) end
  end
end
