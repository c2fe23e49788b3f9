-- Starts a node or a Valkey server on a free loopback port, and reads its CPU time and memory from /proc.

local cluster <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = { VALKEY_BIN = "build/valkey/bin/" }

local QUIET_MS <const>, QUIET_CPU_NS <const>, QUIET_WAIT_MS_MAX <const> = 20, 400000, 5000

---@class bench.server
---@field folder string
---@field port string
---@field process myco.process
---@field client spec.resp
local Server <const> = {}
Server.__index = Server

function Server:__close()
  if self.client then self.client:close() end
  self.process:kill "sigkill"
  self.process:wait_end()
  helper.remove(self.folder)
end

local function read(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

local function wait_ready(self)
  local address <const> = "127.0.0.1:" .. self.port
  helper.wait_until("the server to listen", 120, function()
    if self.process.status then error("the server exited: " .. self.process.out .. read(self.folder .. "/log"), 0) end
    local connection <const> = stream.connect(address)
    if connection then connection:close() end
    return connection
  end)
  self.client = resp.connect(address)
  helper.wait_until("the database", 120, function() return self.client:ask "dbsize" == ":0" end)
end

local function start(command_line)
  local self <const> = setmetatable({ folder = helper.new_folder(), port = tostring(cluster.free_ports(1)[1]) }, Server)
  self.process = helper.spawn(command_line(self), { log = self.folder .. "/log" })
  local is_ready <const>, failure = pcall(wait_ready, self)
  if is_ready then return self end
  self:__close()
  error(failure, 0)
end

--- Starts a node with the Redis module.
---@param kind "cache"|"durable"
---@param options { wrapper: (fun(folder: string): string[])?, lease: string? }? wrapper: a program that runs the node
---@return bench.server
function M.node(kind, options)
  options = options or {}
  return start(function(self)
    local septum <const> = kind == "cache" and "kind=cache types=yes replicas=0" or "kind=durable types=yes"
    local config <const> = helper.write(self.folder .. "/node.lua",
      ('return { modules = { { "redis", listen = "127.0.0.1:%s", septum = %q } } }'):format(self.port, septum))
    local argv <const> = options.wrapper and options.wrapper(self.folder) or {}
    local words <const> = {
      uv.exepath(), "run", "--name", "bench", "--listen", "127.0.0.1:0", "--data", self.folder .. "/bench.myco",
      "--config", config, options.lease and "--lease", options.lease,
    }
    for _, word in ipairs(words) do argv[#argv + 1] = word end
    return argv
  end)
end

--- Starts Valkey. A durable one syncs its append-only file before each reply.
---@param kind "cache"|"durable"
---@return bench.server
function M.valkey(kind)
  return start(function(self)
    return {
      M.VALKEY_BIN .. "valkey-server", "--port", self.port, "--bind", "127.0.0.1", "--dir", self.folder, "--save", "",
      "--appendonly", kind == "durable" and "yes" or "no", "--appendfsync", "always",
    }
  end)
end

--- Runs one command, and raises if the reply is an error.
---@param ... string|integer
---@return string
function Server:ask(...)
  local reply <const> = self.client:ask(...)
  return reply:find "^%-" and error(("%s failed: %s"):format(..., reply), 0) or reply
end

--- Sends a file of encoded commands through `valkey-cli --pipe`, and raises if any of them fails.
---@param path string
function Server:pipe(path)
  local script <const> = 'exec "$0" -p "$1" --pipe <"$2"'
  local cli <const> = helper.spawn { "sh", "-c", script, M.VALKEY_BIN .. "valkey-cli", self.port, path }
  assert(cli:wait_end() == 0, cli.out:sub(-500) .. cli.err:sub(-500))
end

--- Returns the CPU time of all threads so far, user and system.
---@return integer
function Server:cpu_ns()
  local threads <const> = ("/proc/%d/task/"):format(self.process.pid)
  local total = 0
  for id in uv.fs_scandir_next, assert(uv.fs_scandir(threads)) do
    total = total + tonumber(read(threads .. id .. "/schedstat"):match "%d+")
  end
  return total
end

--- Waits until background work has ended, for at most 5 s. Returns the CPU time at that point.
---@return integer
function Server:quiet_cpu_ns()
  local before = self:cpu_ns()
  for _ = 1, QUIET_WAIT_MS_MAX // QUIET_MS do
    task.sleep(QUIET_MS .. "ms")
    local now <const> = self:cpu_ns()
    if now - before < QUIET_CPU_NS then break end
    before = now
  end
  return before
end

---@return integer
function Server:resident_bytes()
  return tonumber(read(("/proc/%d/status"):format(self.process.pid)):match "VmRSS:%s*(%d+)") * 1024
end

return M
