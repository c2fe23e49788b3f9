-- The commands that scripts/bench/redis measures, both for CPU time and for instruction counts.

local resp <const> = require "spec.support.resp"

local M <const> = {}

--- valkey-benchmark replaces this with a random number of 12 digits.
M.RANDOM = "__rand_int__"

local RATE_LIMITER <const> =
  "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('pexpire', KEYS[1], 60000) end return n"

---@alias bench.workload { name: string, words: string[] }

-- In a line, "#" stands for a random number, and VALUE for a value of 100 bytes.
local function workload(name, line)
  return { name = name, words = resp.words((line:gsub("#", M.RANDOM):gsub("VALUE", ("x"):rep(100)))) }
end

--- The order matters: a command reads or removes what an earlier one wrote.
---@type bench.workload[]
M.COMMANDS = {
  workload("SET", "set s:# VALUE"),
  workload("GET", "get s:#"),
  workload("INCR", "incr c:#"),
  workload("MGET 10", "mget" .. (" s:#"):rep(10)),
  workload("HSET", "hset h:# f# VALUE"),
  workload("HGETALL", "hgetall h:#"),
  workload("LPUSH", "lpush q VALUE"),
  workload("LRANGE 100", "lrange q 0 99"),
  workload("RPOP", "rpop q"),
  workload("SADD", "sadd set #"),
  workload("ZADD", "zadd z # m#"),
  workload("ZRANGE 10", "zrange z 0 9 withscores"),
  workload("XADD", "xadd x * f VALUE"),
  workload("EVAL", ('eval "%s" 1 l:#'):format(RATE_LIMITER)),
  workload("PFADD", "pfadd hll #"),
}

--- Creates the string of 1 MB that LARGE_STRING edits.
M.CREATE_LARGE_STRING = { "setrange", "bits", "1000000", "x" }

---@type bench.workload[]
M.LARGE_STRING = {
  workload("APPEND", "append bits x"),
  workload("SETRANGE", "setrange bits 500000 #"),
  workload("BITFIELD", "bitfield bits incrby u8 8000000 1"),
}

--- Returns the entry of COMMANDS with this name.
---@param name string
---@return bench.workload
function M.named(name)
  for _, command in ipairs(M.COMMANDS) do
    if command.name == name then return command end
  end
  error("unknown workload " .. name)
end

--- Creates a sorted set with the scores 1 to `members`.
---@param server bench.server
---@param key string
---@param members integer
function M.create_sorted_set(server, key, members)
  server:ask("del", key)
  for first = 1, members, 1000 do
    local words = {}
    for i = first, math.min(first + 999, members) do words[#words + 1], words[#words + 2] = i, "player:" .. i end
    server:ask("zadd", key, table.unpack(words))
  end
end

return M
