-- Decides whether an aggregate step accepts the time of a record: it can be too late, or too far in the future.

local M <const> = {}

local CLOCK_SKEW_MAX_MS <const> = 5 * 60 * 1000

--- Returns whether a time is close to the machine's clock.
---@param time_ms integer
---@param now_ms integer
---@return boolean
function M.is_present(time_ms, now_ms) return math.abs(time_ms - now_ms) <= CLOCK_SKEW_MAX_MS end

--- Returns whether a time leaves the present of a live input. It would close the windows of the records that follow.
---@param windows transforms.aggregate.windows
---@param time_ms integer
---@param now_ms integer
---@return boolean?
function M.jumps_ahead(windows, time_ms, now_ms)
  return windows.is_live and windows.every_ms > 0 and time_ms > now_ms + CLOCK_SKEW_MAX_MS + windows.late_ms
end

--- Returns why a record's time cannot be accepted, or nil.
---@param windows transforms.aggregate.windows
---@param time_ms integer
---@param start_ms integer The start of the record's window.
---@param end_ms integer Its end.
---@param now_ms integer
---@return string?
function M.check(windows, time_ms, start_ms, end_ms, now_ms)
  if M.jumps_ahead(windows, time_ms, now_ms) then
    return ("the time %s is far ahead of this machine's clock and of the earlier records: correct the sender's clock "
      .. "or the option `zone`"):format(windows.calendar:show(time_ms))
  end
  if end_ms > windows.closed_ms then return nil end
  local remedy = "increase `late` to wait longer for delayed records"
  if windows.high_ms > now_ms + CLOCK_SKEW_MAX_MS then
    remedy = ("%s, or filter out the record with a time in the future (%s) and restart with --from")
      :format(remedy, windows.calendar:show(windows.high_ms))
  end
  return ("the record arrived after the window starting at %s was closed: %s")
    :format(windows.calendar:show(start_ms), remedy)
end

return M
