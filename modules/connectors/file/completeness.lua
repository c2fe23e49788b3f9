-- Decides from a file's modification time whether more data is expected in it.

local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

local PARTIAL_LINE_TIMEOUT_MS <const> = 1000 -- A last line without a newline is complete after this much idle time.
local FILE_COMPLETE_AFTER_IDLE_MS <const> = 300000 -- idle time after which a file that is not a growing log is complete
-- A file that grew for longer than this is a log. Its writer may pause mid-line, so being idle does not complete it.
local GROWING_LOG_THRESHOLD_SECONDS <const> = 60
local ONCE_COPY_PAUSE_MS <const> = 5000 -- how long a run with --once waits for a paused copy

local function idle_ms(tail) return loop.wall_ms() - tail.changed * 1000 end

--- Returns whether no more data is expected in a file, so that a last line without a newline counts as complete.
---@param tail connectors.file.tail
---@param is_once boolean
---@return boolean
function M.is_finished(tail, is_once)
  if tail.settings.is_whole_mode then return true end
  if is_once or tail.is_unmatched or tail.is_rotated or tail.is_compressed then
    return idle_ms(tail) > PARTIAL_LINE_TIMEOUT_MS
  end
  return idle_ms(tail) > FILE_COMPLETE_AFTER_IDLE_MS and tail.changed - tail.since < GROWING_LOG_THRESHOLD_SECONDS
end

--- Returns whether a file whose format shows that its end is missing may still get it, because a copy has only paused.
---@param tail connectors.file.tail
---@param is_once boolean
---@return boolean
function M.may_be_copying(tail, is_once)
  local pause_max_ms <const> = is_once and ONCE_COPY_PAUSE_MS or FILE_COMPLETE_AFTER_IDLE_MS
  return math.abs(idle_ms(tail)) <= pause_max_ms -- The file server's clock may be ahead.
end

return M
