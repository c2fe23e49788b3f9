-- Checks the history of scripts/diskless-chaos against the promises of diskless mode. All times are from the monotonic
-- clock of one machine.

local M <const> = {}

-- The default upload interval is 5 s. The rest allows for the upload itself, on a busy machine.
local UPLOAD_MS <const> = 8000

---@alias diskless.operation { began_ms: integer, ended_ms: integer, value: string }
---@alias diskless.history table<string, diskless.operation[]> The successful operations, by kind.

-- Reports each operation whose value is less than that of an operation that had ended before it began.
local function check_order(earlier, later, what, violations)
  for _, operation in ipairs(later) do
    for _, other in ipairs(earlier) do
      if other.ended_ms < operation.began_ms and tonumber(other.value) > tonumber(operation.value) then
        violations[#violations + 1] = ("%s went back from %s to %s"):format(what, other.value, operation.value)
        break
      end
    end
  end
end

local function check_unique(increments, violations)
  local is_seen = {}
  for _, increment in ipairs(increments) do
    if is_seen[increment.value] then violations[#violations + 1] = "two increments returned " .. increment.value end
    is_seen[increment.value] = true
  end
end

-- A write below level=object may be lost only if a crash followed before its upload, and the loss was reported.
local function may_be_lost(write, history)
  local has_crash, has_report = false, false
  for _, crash in ipairs(history.crash) do
    has_crash = has_crash or (crash.ended_ms >= write.began_ms and crash.began_ms <= write.ended_ms + UPLOAD_MS)
  end
  for _, loss in ipairs(history.loss) do has_report = has_report or loss.began_ms > write.ended_ms end
  return has_crash and has_report
end

--- Returns the violated promises, and the number of writes that were lost within the promises.
---@param history diskless.history
---@param has_key fun(septum: string, key: string): boolean Reads the final state.
---@return string[] violations
---@return integer lost_count
function M.check(history, has_key)
  local violations, lost_count = {}, 0
  -- Two clusters that served together would repeat or reorder the values of the counter.
  check_unique(history.increment, violations)
  check_order(history.increment, history.increment, "the counter", violations)
  check_order(history.increment, history.read, "a read of the counter", violations)
  check_order(history.epoch, history.epoch, "the epoch", violations)
  for _, write in ipairs(history.kept) do
    if not has_key("kept", write.value) then violations[#violations + 1] = write.value .. " is lost at level=object" end
  end
  for _, write in ipairs(history.plain) do
    if not has_key("plain", write.value) then
      lost_count = lost_count + 1
      if not may_be_lost(write, history) then violations[#violations + 1] = write.value .. " is lost without cause" end
    end
  end
  for _, call in ipairs(history.closed) do violations[#violations + 1] = "a handle was closed: " .. call.value end
  return violations, lost_count
end

return M
