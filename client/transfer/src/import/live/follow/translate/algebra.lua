-- BITOP operator, whose last three keys are temporary | ZUNIONSTORE weight... | ZINTERSTORE weight..., both with AGGREGATE COUNT
local call, destination = redis.call, KEYS[1]

if ARGV[1] == 'BITOP' then
  local operator, first, any, several, step = ARGV[2], KEYS[2], unpack(KEYS, #KEYS - 2)
  for at = operator == 'ONE' and 2 or 3, #KEYS - 3 do
    if operator == 'ONE' then
      call('BITOP', 'AND', step, any, KEYS[at])
      call('BITOP', 'OR', several, several, step)
    end
    call('BITOP', 'OR', any, any, KEYS[at])
  end
  if operator == 'ONE' then
    call('BITOP', 'XOR', destination, any, several)
  elseif operator == 'ANDOR' then
    call('BITOP', 'AND', destination, first, any)
  else
    call('BITOP', 'OR', step, first, any)
    call('BITOP', 'XOR', destination, step, operator == 'DIFF' and any or first)
  end
  return call('DEL', any, several, step)
end

local members, scores, counts = {}, {}, {}
for at = 2, #KEYS do
  for _, member in ipairs(call('ZUNION', 1, KEYS[at])) do
    if not counts[member] then members[#members + 1] = member end
    local score = (scores[member] or 0) + tonumber(ARGV[at] or 1)
    scores[member], counts[member] = score == score and score or 0, (counts[member] or 0) + 1
  end
end
call('DEL', destination)
for _, member in ipairs(members) do
  if ARGV[1] == 'ZUNIONSTORE' or counts[member] == #KEYS - 1 then call('ZADD', destination, scores[member], member) end
end
