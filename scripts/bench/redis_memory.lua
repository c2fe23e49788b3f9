-- The section of scripts/bench/redis that measures resident memory per key or element.

local report <const> = require "redis_report"
local resp <const> = require "spec.support.resp"
local servers <const> = require "redis_server"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local VALUE <const> = ("v"):rep(100)

local function integer_set(i)
  local words = { "sadd", "s:" .. i }
  for k = 0, 9 do words[#words + 1] = i + k * 1000 end
  return words
end

local function user_hash(i)
  return {
    "hset", "user:" .. i, "name", "Ada Lovelace", "mail", ("u%d@example.com"):format(i), "age", 36, "plan", "pro",
    "seen", 1766000000,
  }
end

-- Name, number of items, highest ratio, and the command that adds item i.
local SHAPES <const> = {
  { "Key of 16 bytes, value of 100", 1000000, 0.95, function(i) return { "set", ("%016d"):format(i), VALUE } end },
  { "The same with a TTL", 1000000, 0.8, function(i) return { "set", ("%016d"):format(i), VALUE, "ex", 10000000 } end },
  { "Counter", 1000000, 1.25, function(i) return { "incr", "c:" .. i } end },
  { "Hash of 5 fields", 200000, 1.25, user_hash },
  { "Set of 10 integers", 200000, 1.25, integer_set },
  { "List element", 300000, 1.25, function(i) return { "rpush", "q", "job:" .. i } end },
  { "Sorted set member", 100000, 1.25, function(i) return { "zadd", "z", i * 7 % 100003, "player:" .. i } end },
  { "Stream entry", 200000, 1.25, function(i) return { "xadd", "x", "*", "sensor", i % 100, "value", i } end },
}

local function write_commands(path, count, command)
  local file <close> = assert(io.open(path, "wb"))
  for i = 0, count - 1 do
    local words <const> = command(i)
    for k, word in ipairs(words) do words[k] = tostring(word) end
    assert(file:write(resp.command(words)))
  end
end

---@param rounds integer
function M.run(rounds)
  local commands <const> = os.tmpname()
  local _ <close> = setmetatable({}, { __close = function() os.remove(commands) end })
  report.header("Resident memory per item", rounds, "Item", "Bytes", "Valkey's bytes", "Ratio", "Goal")
  for _, shape in ipairs(SHAPES) do
    local name <const>, count <const>, ratio_max <const>, command <const> = table.unpack(shape)
    write_commands(commands, count, command)
    -- Each round needs a new server, because a used one would reuse memory that it has freed.
    local result <const> = report.compare(rounds, servers.node, servers.valkey, function(start)
      local server <close> = start "cache"
      local before <const> = server:resident_bytes()
      server:pipe(commands)
      task.sleep "1s"
      return { bytes = (server:resident_bytes() - before) / count }
    end)
    report.row(name, result.ours.bytes, result.theirs.bytes, result.ratio.bytes,
      report.at_most(result.ratio.bytes, ratio_max))
  end
end

return M
