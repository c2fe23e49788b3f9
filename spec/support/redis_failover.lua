-- Runs a program that uses a Redis client on three nodes. Kills the primary, restarts it, and kills the client's node.
--
-- The program's arguments are a set-up ("sentinel", "balancer" or "cluster") and the addresses for that set-up. It
-- submits numbered items until it is killed, and prints "acked N" when the server has acknowledged item N, and "done N"
-- when its worker or subscriber has received the item. After an error, it continues with the next number.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local redis_nodes <const> = require "spec.support.redis_nodes"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local TIMEOUT_S <const> = 120
local ITEMS_PER_PHASE <const> = 30
local NODE_CONFIG <const> = 'return { modules = { { "redis", listen = %q, cluster_listen = %q, shards = %d } } }'
local HAPROXY_CONFIG <const> = [[
listen redis
  bind %s
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  timeout check 10s
  option redis-check
  default-server check inter 1s on-marked-down shutdown-sessions
  server first %s
  server second %s backup
  server third %s backup
]]

local Run <const> = {}
Run.__index = Run

function M.free_address() return "127.0.0.1:" .. clusters.free_ports(1)[1] end

--- Returns the command that runs a program in spec/redis. The first call installs the packages.
function M.node_program(file)
  local install <const> = helper.spawn {
    "bash", "-c", ". scripts/lib.sh && install_node_tools spec/redis && command -v node",
  }
  assert(task.deadline(300, function() return install:wait_end() end) == 0, install.err)
  return { install.out:match "%S+", "spec/redis/" .. file }
end

-- ── Nodes ──

--- Returns a run that has started nothing yet. Closing it stops all of its processes.
---@param shards 1|4? of the cluster listener (default: 4)
function M.new(setup, shards)
  local cluster <const> = clusters.new({ "a", "b", "c" }, { expect = 3 })
  local self <const> = setmetatable({ setup = setup, cluster = cluster, addresses = {}, processes = {} }, Run)
  self.shards = shards or 4
  for _, name in ipairs(cluster.names) do self.addresses[name] = M.free_address() end
  return self
end

function Run:__close()
  for _, process in ipairs(self.processes) do
    process:kill "sigkill"
    process:wait_end()
  end
  self.cluster:close()
end

function Run:spawn(argv)
  table.insert(self.processes, helper.spawn(argv))
  return self.processes[#self.processes]
end

local function ask(address, ...)
  local client <close> = resp.connect(address)
  local reply <const> = client:ask(...)
  local owner <const> = reply:match "^%-MOVED %d+ (%S+)"
  return owner and ask(owner, ...) or reply
end

--- Sends a command to a running node.
function Run:ask(...) return ask(self.addresses[self.killed == "a" and "b" or "a"], ...) end

--- Starts nodes, and waits until the cluster can tolerate a failure.
function Run:start(names)
  for _, name in ipairs(names) do
    local listen, cluster_listen = self.addresses[name], ""
    if self.setup == "cluster" then listen, cluster_listen = "127.0.0.1:0", listen end
    local config <const> = NODE_CONFIG:format(listen, cluster_listen, self.shards)
    local path <const> = helper.write(("%s/%s.lua"):format(self.cluster.folder, name), config)
    self.cluster:spawn(name, { args = { "--config", path } })
  end
  for _, name in ipairs(names) do
    helper.wait_until("node " .. name, TIMEOUT_S, function()
      local _, reply = pcall(ask, self.addresses[name], "del", "probe")
      return reply == ":0", reply
    end, "100ms")
  end
  self.killed = nil
  self:wait_replicated()
end

function Run:wait_replicated()
  helper.wait_until("all shards to be replicated", TIMEOUT_S, function()
    local shards <const>, message = self.cluster:ask("a", "hyphae")
    for _, shard in ipairs(shards or {}) do
      if #shard.in_sync < 2 then return false, shard.septum end
    end
    return shards, message
  end, "200ms")
end

-- On the cluster listener, this shard has the keys with the hash tag {jobs}.
function Run:primary()
  local shard <const> = self.shards == 1 and "redis-slots-0-16383" or "redis-slots-8192-12287"
  return redis_nodes.primary(self.cluster, "a", self.setup == "cluster" and shard or "redis0")
end

--- Kills a node. It is paused first, so that commands are in flight when it dies.
function Run:kill(name)
  self:wait_replicated()
  helper.pause(self.cluster.nodes[name].process)
  task.sleep "100ms"
  self.cluster:stop(name, "sigkill")
  self.killed = name
end

-- HAProxy prefers the nodes other than the primary, so that the client's node survives the first kill.
function Run:start_balancer()
  local address <const>, primary <const>, servers <const> = M.free_address(), self:primary(), {}
  for name, server in pairs(self.addresses) do table.insert(servers, name == primary and #servers + 1 or 1, server) end
  local config <const> = HAPROXY_CONFIG:format(address, table.unpack(servers))
  local haproxy <const> = self:spawn {
    "spec/interop/redis/unpacked", "haproxy", "-f", helper.write(self.cluster.folder .. "/haproxy.cfg", config),
  }
  helper.wait_until("HAProxy", TIMEOUT_S, function() return pcall(ask, address, "ping"), haproxy.err end, "100ms")
  return address
end

-- ── The program ──

-- Returns the set of numbers that the program has printed after a word, and the highest of them.
function Run:reported(word)
  local numbers, highest = {}, 0
  for digits in self.program.out:gmatch(word .. " (%d+)\n") do
    numbers[tonumber(digits)], highest = true, math.max(highest, tonumber(digits))
  end
  return numbers, highest
end

function Run:wait_for(what, condition)
  helper.wait_until(what, TIMEOUT_S, function()
    local errors <const> = self.program.err:sub(-4000)
    if self.program.status then error(("the program exited before %s:\n%s"):format(what, errors)) end
    local is_met <const>, detail = condition()
    return is_met, detail .. "\n" .. errors
  end, "100ms")
end

function Run:wait_progress(when)
  local _, before <const> = self:reported "acked"
  self:wait_for("progress " .. when, function()
    local done <const>, acked_count, done_count = self:reported "done", 0, 0
    for number in pairs((self:reported "acked")) do
      if number > before then acked_count, done_count = acked_count + 1, done_count + (done[number] and 1 or 0) end
    end
    return done_count >= ITEMS_PER_PHASE, ("%d new items acked, %d done"):format(acked_count, done_count)
  end)
end

-- Returns the node that receives the most commands from the program.
function Run:client_node()
  for _, address in pairs(self.addresses) do assert(ask(address, "config", "resetstat") == "+OK") end
  self:wait_progress "after the restart"
  local busiest, most = nil, -1
  for name, address in pairs(self.addresses) do
    local count <const> = tonumber(ask(address, "info", "stats"):match "total_commands_processed:(%d+)")
    -- A cluster client sends commands to all nodes, but subscribes at only one.
    if self.setup == "cluster" and ask(address, "client", "list"):find " sub=[1-9]" then return name end
    if count > most then busiest, most = name, count end
  end
  return busiest
end

--- Runs a program through both kills, and checks that its work continues after each.
function Run:exercise(command)
  self:start(self.cluster.names)
  local addresses <const> = self.setup == "balancer" and self:start_balancer()
    or table.concat({ self.addresses.a, self.addresses.b, self.addresses.c }, ",")
  self.program = self:spawn(table.move({ self.setup, addresses }, 1, 2, #command + 1, { table.unpack(command) }))
  self:wait_progress "at the start"
  self:kill(self:primary())
  self:wait_progress "after the primary was killed"
  self:start { self.killed }
  self:kill(self:client_node())
  self:wait_progress "after the client's node was killed"
end

--- Checks that the jobs that were acknowledged so far get done, except for at most `tolerated` of them.
function Run:check_jobs(tolerated)
  local acked <const>, missing = self:reported "acked", nil
  self:wait_progress "beyond the jobs to check"
  self:wait_for("the completion of all acknowledged jobs", function()
    local done <const> = self:reported "done"
    missing = {}
    for number in pairs(acked) do
      if not done[number] then table.insert(missing, number) end
    end
    return #missing <= tolerated, "missing: " .. table.concat(missing, " ")
  end)
  if missing[1] then print(("# %d of the acknowledged jobs did not run"):format(#missing)) end
end

--- Checks that the keys plain:N and script:N have the value N for each acknowledged item.
function Run:check_writes()
  self.program:kill "sigkill"
  for number in pairs((self:reported "acked")) do
    for _, key in ipairs { "plain:" .. number, "script:" .. number } do
      local value <const> = self:ask("get", key)
      assert(value == ('"%d"'):format(number), ("the acknowledged key %s is %s"):format(key, value))
    end
  end
end

return M
