-- Watches directories. Wakes a waiting task on each event, and every second, as network file systems send no events.

local loop <const> = require "mycorrizal.io.loop"
local paths <const> = require "mycorrizal.io.path"
local uv <const> = require "luv"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local POLL_INTERVAL_MS <const> = 1000
local NO_CHANGES <const> = {}

---@class myco.io.watch
---@field private handles table<string, uv.uv_fs_event_t> By directory.
---@field private timer uv.uv_timer_t
---@field private wake fun()? Resumes the task that is in wait_for_change().
---@field private changed table<string, true> The paths that changed since the last take_changes().
---@field private listing_changed boolean Whether files may have been created, deleted or renamed.
---@field private ticked boolean Whether the poll timer has fired since the last take_changes().
---@field private woken boolean
local Watch <const> = {}
Watch.__index = Watch

local function wake_waiter(self)
  self.woken = true
  if self.wake then self.wake() end
end

--- Creates a watch that has no directories yet.
---@return myco.io.watch
function M.new()
  local self = { handles = {}, changed = {}, listing_changed = false, ticked = false, woken = false }
  setmetatable(self, Watch)
  self.timer = assert(uv.new_timer())
  self.timer:start(POLL_INTERVAL_MS, POLL_INTERVAL_MS, function()
    self.ticked = true
    wake_waiter(self)
  end)
  return self
end

local function stop_watching(self, directory)
  if self.handles[directory] then self.handles[directory]:close() end
  self.handles[directory] = nil
end

--- Adds a directory to the watch. If the system cannot deliver events for it, only the poll timer applies.
---@param directory string
function Watch:add(directory)
  if self.handles[directory] then return end
  local handle = assert(uv.new_fs_event())
  local prefix = directory == "/" and directory or directory .. "/"
  local is_started = handle:start(paths.for_system(directory), {}, function(message, name, events)
    if message or not name or events.rename then self.listing_changed = true end
    if name then self.changed[prefix .. name] = true end
    -- Once the directory is deleted, libuv on Windows reports an error or its absolute path, in an endless loop.
    if message or name and paths.is_absolute(name) then stop_watching(self, directory) end
    wake_waiter(self)
  end)
  if not is_started then return handle:close() end
  self.handles[directory] = handle
end

--- Stops watching all directories except these.
---@param directories table<string, true>
function Watch:unwatch_all_except(directories)
  for directory in pairs(self.handles) do
    if not directories[directory] then stop_watching(self, directory) end
  end
end

--- Waits up to `limit_ms` for a file system event or the once-per-second poll. Call take_changes() afterwards.
---@param limit_ms number?
function Watch:wait_for_change(limit_ms)
  if self.woken then return end
  local cancel_timer = limit_ms and loop.after(limit_ms, function() wake_waiter(self) end) or function() end
  local _ <close> = setmetatable({}, { __close = cancel_timer })
  wait_for_wake(self)
end

--- Returns and clears the changes since the last call.
---@return table<string, true> changed The paths of the changed files.
---@return boolean listing_changed Files were created, deleted or renamed.
---@return boolean ticked The poll timer fired, so files may have changed without an event.
function Watch:take_changes()
  if not self.woken then return NO_CHANGES, false, false end
  local changed_paths, listing_changed, timer_fired = self.changed, self.listing_changed, self.ticked
  self.changed, self.listing_changed, self.ticked, self.woken = {}, false, false, false
  return changed_paths, listing_changed, timer_fired
end

--- Stops watching, and wakes the waiting task.
function Watch:close()
  if not self.timer:is_closing() then self.timer:close() end
  for _, handle in pairs(self.handles) do
    if not handle:is_closing() then handle:close() end
  end
  self.handles = {}
  loop.defer(function() wake_waiter(self) end)
end

return M
