-- A workflow that ends, run by the clock: when its line of cron says so, never twice at once; a time that was missed,
-- as when the machine was off, once.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local ZONES <const> = "/usr/share/zoneinfo/"
local LOOK_EVERY_MS <const> = 30000 -- the wall clock may be set meanwhile

local function read_zone(schedule)
  local name, message, code = core.cron_zone(schedule)
  if not name then return nil, message, code end
  if name == "" then return false end
  local file <close> = io.open(ZONES .. name, "rb")
  if not file then return nil, ("cannot load the time zone: %s%s does not exist"):format(ZONES, name), "ENOTFOUND" end
  return file:read("a")
end

--- Whether a schedule can be understood.
---@param schedule string?
---@return boolean known
---@return string? message
function M.check(schedule)
  if not schedule then return true end
  local zone, message = read_zone(schedule)
  return zone ~= nil, message
end

--- When it is due after an instant, in Unix time.
---@param schedule string
---@param after_ms integer
---@return integer? ms
---@return string? message
---@return string? code
function M.next(schedule, after_ms)
  local zone, message, code = read_zone(schedule)
  if zone == nil then return nil, message, code end
  return core.cron_next(schedule, after_ms, zone or nil)
end

--- Waits until it is due for the first time after `last_ms`.
---@param schedule string
---@param last_ms integer
---@param is_over fun(): boolean asked now and then
---@return integer? due_ms nil: it is over
---@return string? message
---@return string? code
function M.wait(schedule, last_ms, is_over)
  local due_ms, message, code = M.next(schedule, last_ms)
  if not due_ms then return nil, message, code end
  while not is_over() do
    local left_ms = due_ms - loop.wall_ms()
    if left_ms <= 0 then return due_ms end
    task.sleep(math.min(left_ms, LOOK_EVERY_MS) / 1000)
  end
end

return M
