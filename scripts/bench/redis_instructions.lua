-- Counts the instructions of a node per Redis command, under callgrind: redis_instructions.lua --check|--record
--
-- One client sends a fixed sequence of commands, so the counts do not depend on the speed of the machine. Timers do, so
-- callgrind does not count inside them. Each count is the lowest of several samples, which drops one-time costs.
-- A long run continues in timers too, so each workload must stay below INLINE_WORK of modules/redis/engine/run.c.

package.path = "./?.lua;scripts/bench/?.lua;" .. package.path

local callgrind <const> = require "callgrind"
local resp <const> = require "spec.support.resp"
local servers <const> = require "redis_server"
local workloads <const> = require "redis_workloads"

local SAMPLES <const>, PIPELINE <const>, KEYS <const> = 3, 16, 1000
local RENAMES <const> = 200 -- per sample, so that one extra iteration of the node's loop does not matter
local RENAME_AND_BACK <const> = resp.command { "rename", "large", "new" } .. resp.command { "rename", "new", "large" }

-- Callgrind writes its counters to a new file whenever the node enters the function of LCS, which no workload uses.
local function under_callgrind(folder)
  return callgrind.command(folder,
    { "--dump-before=redis_do_lcs", "--toggle-collect=run_timers", "--collect-atstart=yes" })
end

local Counter <const> = {}
Counter.__index = Counter

function Counter:__close() self.server:__close() end

local function start(kind)
  -- A node under callgrind is too slow for the default lease and slow log threshold.
  local self <const> = setmetatable({ dumps = 0 }, Counter)
  self.server = servers.node(kind, { wrapper = under_callgrind, lease = "10s" })
  self.server:ask("config", "set", "slowlog-log-slower-than", 10000000)
  return self
end

-- Returns the instructions since the previous call. The Lua tasks that timers wake, such as the health check, run
-- after those timers. They are subtracted, because a slow machine has them in every sample.
function Counter:take()
  self.server:ask("lcs", "no-key", "no-key")
  self.dumps = self.dumps + 1
  local dump <const> = callgrind.take_dump(self.server.folder, self.dumps)
  return callgrind.total(dump) - (callgrind.callees(dump, "on_luv_callback").myco__state_call or 0)
end

-- Returns the instructions per command of `run`, which returns its number of commands. `prepare` is not counted.
function Counter:lowest(run, prepare)
  local lowest = math.maxinteger
  self:take()
  for _ = 1, SAMPLES do
    if prepare then
      prepare()
      self:take()
    end
    local commands <const> = run()
    lowest = math.min(lowest, self:take() // commands)
  end
  return lowest
end

local function random_key() return ("%012d"):format(math.random(KEYS)) end

function Counter:pipelined(workload, batches)
  local client <const>, template <const> = self.server.client, resp.command(workload.words)
  math.randomseed(1)
  return self:lowest(function()
    for _ = 1, batches do
      client:send((template:rep(PIPELINE):gsub(workloads.RANDOM, random_key)))
      for _ = 1, PIPELINE do
        local reply <const> = client:read()
        assert(not reply:find "^%-", reply)
      end
    end
    return batches * PIPELINE
  end)
end

local function count_cache(found)
  local counter <close> = start "cache"
  local server <const> = counter.server
  for _, workload in ipairs(workloads.COMMANDS) do found(workload.name, counter:pipelined(workload, 25)) end
  server:ask(table.unpack(workloads.CREATE_LARGE_STRING))
  for _, workload in ipairs(workloads.LARGE_STRING) do
    found(workload.name .. ", 1 MB", counter:pipelined(workload, 12))
  end
  for _, members in ipairs { 100, 2000 } do
    workloads.create_sorted_set(server, "large", members)
    found(("RENAME, %d members"):format(members), counter:lowest(function()
      server.client:send(RENAME_AND_BACK:rep(RENAMES // 2))
      for _ = 1, RENAMES do assert(server.client:read() == "+OK") end
      return RENAMES
    end))
  end
  found("ZREMRANGEBYSCORE, 2800 members", counter:lowest(function()
    assert(server:ask("zremrangebyscore", "large", 101, 2900) == ":2800")
    return 1
  end, function() workloads.create_sorted_set(server, "large", 3000) end))
end

local function count_durable(found)
  local counter <close> = start "durable"
  for _, name in ipairs { "SET", "HSET", "LPUSH", "ZADD", "XADD", "EVAL" } do
    found(name .. ", durable", counter:pipelined(workloads.named(name), 15))
  end
end

local function count_all(found)
  count_cache(found)
  count_durable(found)
end

io.stdout:setvbuf "line"
os.exit((arg[1] == "--record" and callgrind.record or callgrind.check)("redis", "command", count_all))
