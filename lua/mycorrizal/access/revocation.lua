-- Applies changes of users, roles and the authorization policy to open connections and running requests. One timer per
-- node polls for changes while needed. A server that caches permissions registers a watcher. A long-running request
-- registers a "hold", which records the permission checks it passed, and repeats them after every change.
--
-- A poll that comes much too late shows that the node has stalled, and may have missed changes. Users' requests then
-- wait until the node has caught up with the Raft log. The wait is limited, because there may be no leader.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local POLL_INTERVAL_MS <const> = 250
local POLL_GAP_MAX_MS <const>, CATCH_UP_TIMEOUT <const> = 750, "2s"
-- Time for a request that revokes its own caller's access, such as a password change, to send its response.
local REVOCATION_GRACE_MS <const> = 250

---@class myco.revocation
---@field private access myco.access
---@field private watchers table<fun(), integer> For each callback, the version of the permissions that it last saw.
---@field private checks table<myco.who, table<string, table>> The passed permission checks of each tracked request.
---@field private deadline_ms number Requests wait after this time, unless a poll extends it.
---@field private deadline_watchers table<fun(), fun(deadline_ms: number)> By the callback in `watchers`.
---@field private waiters fun()[] The callbacks of requests that wait for a new deadline.
---@field private is_catching_up boolean?
---@field private stop_timer fun()?
local Revocation <const> = {}
Revocation.__index = Revocation

-- Calls the watchers that have not seen the current permissions. Returns false if the node has closed.
function Revocation:apply_changes()
  local is_open <const>, version = pcall(core.access_version, self.access.node.handle)
  if not is_open then return false end
  local stale_watchers <const> = {}
  for watcher, seen_version in pairs(self.watchers) do
    if seen_version ~= version then stale_watchers[#stale_watchers + 1], self.watchers[watcher] = watcher, version end
  end
  for _, watcher in ipairs(stale_watchers) do
    if self.watchers[watcher] then
      local ok <const>, message = xpcall(watcher, debug.traceback)
      if not ok then core.report("cannot apply a change of permissions: " .. tostring(message)) end
    end
  end
  return true
end

function Revocation:extend_deadline(now_ms)
  self.deadline_ms = self.stop_timer and now_ms + POLL_GAP_MAX_MS or math.huge
  for _, on_deadline in pairs(self.deadline_watchers) do on_deadline(self.deadline_ms) end
  local waiters <const> = self.waiters
  self.waiters = {}
  for _, wake in ipairs(waiters) do wake() end
end

function Revocation:catch_up()
  local is_current <const>, message = self.access.node.nodosum:sync { timeout = CATCH_UP_TIMEOUT }
  self.is_catching_up = false
  if not self:apply_changes() then return end
  self:extend_deadline(loop.now_ms())
  if is_current then return end
  core.note("access", "cannot update users and roles after a stall, so the last known ones apply: " .. message)
end

function Revocation:poll()
  local now_ms <const> = loop.now_ms()
  self.stop_timer = loop.after(POLL_INTERVAL_MS, function() self:poll() end)
  if not self:apply_changes() then return self:stop_polling() end
  if self.is_catching_up then return end
  self.is_catching_up = now_ms > self.deadline_ms and self.access:is_secured() and self.access:is_known()
  if self.is_catching_up then task.start(self.catch_up, self) else self:extend_deadline(now_ms) end
end

function Revocation:stop_polling()
  if self.stop_timer then self.stop_timer() end
  self.stop_timer, self.deadline_watchers = nil, {}
  self:extend_deadline(loop.now_ms())
end

--- Calls `on_change` after each change of permissions, until the returned function is called. It must not wait.
---@param on_change fun()
---@param on_deadline fun(deadline_ms: number)? Receives each new time until which a server may read requests.
---@return fun() stop
function Revocation:watch_permissions(on_change, on_deadline)
  self.watchers[on_change] = core.access_version(self.access.node.handle)
  self.deadline_watchers[on_change] = on_deadline
  if not self.stop_timer then
    self.stop_timer = loop.after(POLL_INTERVAL_MS, function() self:poll() end)
    self:extend_deadline(loop.now_ms())
  elseif on_deadline then
    on_deadline(self.deadline_ms)
  end
  return function()
    self.watchers[on_change], self.deadline_watchers[on_change] = nil, nil
    if not next(self.watchers) then self:stop_polling() end
  end
end

--- Makes wait_after_stall() notice stalls between requests too, until the returned function is called.
---@return fun() stop
function Revocation:detect_stalls()
  return self:watch_permissions(function() end)
end

--- Waits while the node catches up after a stall. Call it before checking the permissions of a new request.
function Revocation:wait_after_stall()
  if loop.now_ms() <= self.deadline_ms then return end
  task.await(function(wake)
    table.insert(self.waiters, wake)
    return true
  end)
end

--- Records a passed check, to repeat it when permissions change. Does nothing unless `who` is from track_request().
---@param who myco.who
---@param system string?
---@param method string?
---@param name string?
---@param group string?
function Revocation:record_passed_check(who, system, method, name, group)
  local passed_checks <const> = self.checks[who]
  if not passed_checks then return end
  passed_checks[("%s:%s:%s:"):format(system, method, group) .. (name or "")] = { system, method, name, group }
end

---@class myco.access_watch
---@field who myco.who the identity to use for the request's permission checks
---@field close fun()
local ACCESS_WATCH_METATABLE <const> = { __close = function(tracker) tracker.close() end }

--- Returns an object whose `who` field a long-running request uses for its permission checks. When one of those checks
--- no longer passes, calls `on_revoked` once, outside a task.
---@param who myco.who
---@param on_revoked fun(message: string, code: string)
---@return myco.access_watch
function Revocation:track_request(who, on_revoked)
  if who.all then return setmetatable({ who = who, close = function() end }, ACCESS_WATCH_METATABLE) end
  local tracked_who <const>, checks <const>, stop_grace_timer = {}, {}, nil
  for field, value in pairs(who) do tracked_who[field] = value end
  self.checks[tracked_who] = checks
  local stop_watching <const> = self:watch_permissions(function()
    for _, check in pairs(stop_grace_timer and {} or checks) do
      local is_allowed <const>, message, code = self.access:may(who, table.unpack(check, 1, 4))
      if not is_allowed then
        stop_grace_timer = loop.after(REVOCATION_GRACE_MS, function() on_revoked(message or "", code or "EDENIED") end)
        return
      end
    end
  end)
  local function stop_tracking()
    self.checks[tracked_who] = nil
    stop_watching()
    if stop_grace_timer then stop_grace_timer() end
  end
  return setmetatable({ who = tracked_who, close = stop_tracking }, ACCESS_WATCH_METATABLE)
end

---@param access myco.access
---@return myco.revocation
function M.new(access)
  return setmetatable({
    access = access, watchers = {}, checks = {}, deadline_ms = math.huge, deadline_watchers = {}, waiters = {},
  }, Revocation)
end

return M
