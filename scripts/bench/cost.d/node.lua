-- A node under callgrind, and the cost of what it does.

local callgrind <const> = require "callgrind"
local cluster <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"
local wire <const> = require "wire"

local M <const> = {}

local BIN <const> = uv.exepath():match "^.*/"
local CONFIGURATION <const> = [[
return { workflows = { published = "any" }, modules = {
  { "redis", listen = %q, timeout = "60s", gather = false }, { "nats", listen = %q },
  { "control", listen = %q, rate = 0 }, { "./scripts/bench/cost.d/probe.lua", listen = %q } } }]]
-- The other modules would only add periodic work.
local CLUSTER_CONFIGURATION <const> = [[
return { modules = { { "nats", listen = %q, ping = "1h" }, { "./scripts/bench/cost.d/probe.lua", listen = %q } } }]]

-- The timer callbacks that an idle node runs, also to defragment after earlier deletions. They do not count. All others
-- do, because an operation may continue in a timer. A callback that is missing here makes samples too high.
local IDLE_TIMERS <const> = {
  "on_tick", "run_tick", "core_lag_start_probe", "on_timeout", "on_timer", "on_retry_timer", "on_watermark_timer",
  "run_round", "on_upload_timer", "compact_step",
}

---@class cost.node
---@field size integer The number of keys, of messages, of jobs and so on.
---@field folder string
---@field address table<"redis"|"nats"|"http"|"probe", string>
---@field held { close: function }[] Connections that hold a part of the state, such as subscriptions.
---@field counters table<string, integer> For the placeholders of steps.
---@field cookie string? Of the HTTP session.
---@field private argv string[]
---@field private process myco.process
---@field private probe cost.wire
---@field private dumps integer
local Node <const> = {}
Node.__index = Node

---@class cost.sample
---@field instructions integer
---@field bytes integer Passed to write() and its variants. That covers files, but not every socket.
---@field dump string

local function read(path)
  local file <close> = io.open(path)
  return file and file:read "a" or ""
end

function Node:spawn()
  self.held = {}
  self.process = helper.spawn(self.argv, { talk = true, log = self.folder .. "/log" })
end

function Node:kill()
  for _, connection in ipairs(self.held) do connection:close() end
  self.process:kill "sigkill"
  self.process:wait_end()
end

function Node:__close()
  if self.process.status then io.stderr:write("the node exited: ", self:log():sub(-600), "\n") end
  self:kill()
  helper.remove(self.folder)
end

---@return string
function Node:log() return read(self.folder .. "/log") end

--- Raises an error if the node has exited.
function Node:check_running()
  if self.process.status then error("the node exited: " .. self:log():sub(-600), 0) end
end

--- Runs a command of host.c, and returns its response.
---@param command string
---@return string
function Node:command(command)
  local start <const> = #self.process.out + 1
  self.process:write(command .. "\n")
  while not self.process.out:find("\n", start, true) do
    self:check_running()
    self.process:wait_event()
  end
  return self.process.out:sub(start, -2)
end

--- Returns the most memory that the process has had resident, in bytes.
---@return integer
function Node:peak_memory() return read(("/proc/%d/status"):format(self.process.pid)):match "VmHWM:%s*(%d+)" * 1024 end

--- Returns the instructions of all threads since the command "zero", and callgrind's dump of them.
---@return integer
---@return string
function Node:instructions()
  self:command "dump"
  self.dumps = self.dumps + 1
  local dump <const> = callgrind.take_dump(self.folder, self.dumps)
  return callgrind.total(dump), dump
end

--- Runs a step in the node's Lua state.
---@param step string
function Node:lua(step)
  self.probe:send(step .. "\n")
  local failure <const> = self.probe:expect "^(.-)\n"
  if failure ~= "" then error(failure, 0) end
end

--- Returns how often the threads have been scheduled, or nil if one of them is running or waiting for the disk.
---@return integer?
function Node:sleeping_since()
  local threads <const>, switches = ("/proc/%d/task/"):format(self.process.pid), 0
  for id in uv.fs_scandir_next, assert(uv.fs_scandir(threads)) do
    if not read(threads .. id .. "/stat"):find "%) S " then return nil end
    switches = switches + tonumber(read(threads .. id .. "/schedstat"):match "(%d+)\n" or 0)
  end
  return switches
end

--- Waits until all threads sleep at once, which means that the work that follows a response has ended too.
function Node:settle()
  for polls = 1, math.maxinteger do
    self:check_running()
    local switches <const> = self:sleeping_since()
    if switches and switches == self:sleeping_since() then return end
    task.sleep(math.min(polls, 10) .. "ms")
  end
end

local function written(self) return tonumber(read(("/proc/%d/io"):format(self.process.pid)):match "wchar: (%d+)") end

--- Returns the node's cost of what `run` asks of it.
---@param run fun()
---@return cost.sample
function Node:measure(run)
  self:settle()
  self:command "zero"
  local before <const> = written(self)
  run()
  self:settle()
  local bytes <const> = written(self) - before
  local instructions, dump <const> = self:instructions()
  local timers <const> = callgrind.callees(dump, "run_timers")
  for _, name in ipairs(IDLE_TIMERS) do instructions = instructions - (timers[name] or 0) end
  assert(instructions > 0, "the idle timers exceed the total")
  return { instructions = instructions, bytes = bytes, dump = dump }
end

--- Waits until the node's modules accept connections.
function Node:connect()
  for _, address in pairs(self.address) do
    local stream <const> = helper.wait_until(address, 120, function()
      self:check_running()
      return socket.connect(address)
    end)
    if address == self.address.probe then self.probe = wire.over(stream) else stream:close() end
  end
  self.held[1] = self.probe
end

--- Runs pulse, and raises an error if it fails.
---@param words string[]
---@param status_max integer?
function Node:pulse(words, status_max)
  local ran <const> =
    helper.run_program { BIN .. "pulse", "--connect", self.folder .. "/data/pulse.sock", table.unpack(words) }
  assert(ran.status <= (status_max or 0), ran.err .. ran.out)
end

--- Stops Lua's garbage collector, because a cycle would span many samples.
function Node:stop_collector() self:pulse { "-e", 'collectgarbage() collectgarbage "stop"' } end

--- Starts to count instructions.
function Node:instrument()
  self:stop_collector()
  self:command "open"
  self:command "start"
end

--- Starts a node, at first without instrumentation.
---@param size integer
---@param options string[]? The options of host.c for a member of a cluster.
---@param is_native boolean? Runs the node without callgrind.
---@return cost.node
function M.start(size, options, is_native)
  local folder <const>, ports <const> = helper.new_folder(), cluster.free_ports(4)
  local address <const> = {}
  for i, name in ipairs(options and { "nats", "probe" } or { "redis", "nats", "http", "probe" }) do
    address[name] = "127.0.0.1:" .. ports[i]
  end
  -- Without fair scheduling, Valgrind writes to a pipe at each system call.
  local argv <const> = is_native and {}
    or callgrind.command(folder, { "--instr-atstart=no", "--fair-sched=yes", "--vgdb=no", "--quiet" })
  local configuration <const> = options and CLUSTER_CONFIGURATION:format(address.nats, address.probe)
    or CONFIGURATION:format(address.redis, address.nats, address.http, address.probe)
  table.move({ BIN .. "bench_cost", folder, configuration, tostring(size) }, 1, 4, #argv + 1, argv)
  for _, option in ipairs(options or {}) do argv[#argv + 1] = option end
  local node <const> = setmetatable(
    { size = size, folder = folder, address = address, counters = { n = 0, k = 0 }, dumps = 0, argv = argv }, Node)
  node:spawn()
  return node
end

return M
