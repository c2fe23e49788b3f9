-- Tracks which keys change on the source server, with CLIENT TRACKING (Redis 6 or later), which needs no configuration
-- change, fork or snapshot. Its notifications do not name the database. SWAPDB and changes to consumer groups cause no
-- notification, so they are inferred from the call counts in INFO commandstats.

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local loop <const> = require "mycorrizal.io.loop"
local redis <const> = require "mycorrizal.io.redis"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CHANGED_KEYS_BYTES_MAX <const> = 256 << 20 -- If the changed keys take more memory, all keys are copied again.
local KEY_OVERHEAD_BYTES <const> = 80 -- the estimated memory of a tracked key, apart from its bytes

-- The stream commands that need no special handling: they are read-only, or the server reports their changes.
local TRACKED_STREAM_COMMANDS <const> = {
  xadd = true, xdel = true, xinfo = true, xlen = true, xpending = true, xrange = true, xread = true, xrevrange = true,
  xtrim = true,
}

---@class myco.import.change_set The changes since the last call of take_changed_keys().
---@field keys table<string, true>
---@field all boolean? Any key may have changed.
---@field groups boolean? The consumer groups of some stream may have changed.

---@class myco.import.changes
---@field private source myco.import.source
---@field private client myco.io.redis
---@field private timeout number
---@field private pending myco.import.change_set
---@field private size integer The estimated memory of the pending keys.
---@field private calls { swaps: integer, groups: integer, markers: integer, by_name: table<string, integer> }
---@field private counts_markers boolean whether the server counts CLIENT GETREDIR, which reveals statistics resets
---@field private has_pong boolean? The server has replied to the last PING.
---@field private wake fun(is_pong: boolean)? Resumes the task that waits for that reply.
---@field private failure string? Why notifications are no longer received.
---@field private listener myco.task
local KeyChangeTracker <const> = {}
KeyChangeTracker.__index = KeyChangeTracker

-- Records changed keys. A notification without keys means that a database was flushed.
local function remember_changed_keys(self, keys)
  local change_set <const> = self.pending
  if not keys or self.size > CHANGED_KEYS_BYTES_MAX then change_set.all, change_set.keys = true, {} end
  for _, key in ipairs(not change_set.all and keys or {}) do
    if not change_set.keys[key] then change_set.keys[key], self.size = true, self.size + #key + KEY_OVERHEAD_BYTES end
  end
end

-- Reads notifications continuously, even while keys are copied, because the server disconnects a slow reader.
local function read_notifications(self)
  while not self.failure do
    local reply <const>, message = self.client:receive()
    self.failure = message or redis.reply_error(reply)
    if not self.failure and reply[1] == "message" then
      remember_changed_keys(self, reply[3])
    else
      self.has_pong = true
      if self.wake then self.wake(true) end
    end
  end
end

-- Sends PING and waits for the reply. The listening task may already have received it when send() returns.
local function ping_server(self)
  self.has_pong, self.wake = false, nil
  if not self.failure then self.failure = select(2, self.client:send "PING") end
  if self.failure or self.has_pong then return end
  local stop_timer
  local has_pong <const> = task.await(function(callback)
    self.wake, stop_timer = callback, loop.after(self.timeout * 1000, function() callback(false) end)
    return true
  end)
  stop_timer()
  if not has_pong then self.failure = "the Redis server is not responding" end
end

-- Reads the server's command counts. It sends CLIENT GETREDIR first: if that count does not rise, they were reset.
local function read_command_call_counts(source)
  local calls <const> = { swaps = 0, groups = 0, by_name = {} }
  local has_sent_marker <const> = source:send_marker()
  for name, stats in pairs(source:info_section "commandstats") do
    local command <const>, count <const> = name:match "^cmdstat_(%a+)" or "", tonumber(stats:match "calls=(%d+)")
    local kind <const> = command == "swapdb" and "swaps"
      or command:find "^x" and not TRACKED_STREAM_COMMANDS[command] and "groups"
    if kind then calls[kind] = calls[kind] + count end
    calls.by_name[name] = count
  end
  calls.markers = has_sent_marker and (calls.by_name["cmdstat_client|getredir"] or calls.by_name.cmdstat_client) or 0
  return calls
end

-- Detects CONFIG RESETSTAT: a command's call count fell, or the count of our probe, CLIENT GETREDIR, did not rise.
local function were_stats_reset(self, previous_calls)
  for name, count in pairs(previous_calls.by_name) do
    if (self.calls.by_name[name] or 0) < count then return true end
  end
  return self.counts_markers and (previous_calls.markers == 0 or self.calls.markers <= previous_calls.markers)
end

--- Returns the changes since the previous call. Raises a fatal error if the notifications have been lost.
---@return myco.import.change_set
function KeyChangeTracker:take_changed_keys()
  ping_server(self) -- The server sends notifications at the end of an event-loop iteration,
  ping_server(self) -- so a second PING, answered in a later iteration, arrives after all of them.
  if self.failure then
    fatal_error.raise(("lost the change notifications of %s: %s"):format(self.source.address, self.failure), "ECLOSED")
  end
  local change_set <const>, previous_calls <const> = self.pending, self.calls
  self.pending, self.size = { keys = {} }, 0
  self.calls = read_command_call_counts(self.source)
  change_set.all = change_set.all or self.calls.swaps ~= previous_calls.swaps or were_stats_reset(self, previous_calls)
  change_set.groups = self.calls.groups ~= previous_calls.groups
  return change_set
end

function KeyChangeTracker:close()
  self.listener:cancel()
  self.client:close()
end
KeyChangeTracker.__close = KeyChangeTracker.close

local function subscribe_to_changes(client)
  local result, message, code = client:call("CLIENT", "ID")
  if result then result, message, code = client:call("CLIENT", "TRACKING", "ON", "REDIRECT", result, "BCAST") end
  if result then result, message, code = client:call("SUBSCRIBE", "__redis__:invalidate") end
  return result, message, code
end

--- Starts tracking changes. Returns nil, message, code if the server does not allow that.
---@param source myco.import.source
---@param settings myco.io.redis.settings
---@return myco.import.changes?
---@return string? message
---@return string? code
function M.open(source, settings)
  local calls <const>, client <const> = read_command_call_counts(source), fatal_error.check(redis.open(settings))
  local result <const>, message, code = subscribe_to_changes(client)
  if not result then
    client:close()
    return nil, message, code
  end
  local self <const> = setmetatable(
    { source = source, client = client, timeout = settings.timeout, pending = { keys = {} }, size = 0, calls = calls },
    KeyChangeTracker)
  self.counts_markers = calls.markers > 0
  self.listener = task.spawn(read_notifications, self)
  return self
end

return M
