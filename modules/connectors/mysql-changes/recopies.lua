-- Schedules new copies of tables whose rows have changed in a way that the binary log does not show.

local positions <const> = require "connectors.mysql-changes.positions"

local M <const> = {}

local function is_allowed(handle, name)
  return handle.options.copy or positions.find_copy(handle.copies, name) ~= nil
end

local function copy_disabled_warning(name, reason)
  return ("the destinations may differ from %s, because %s and copy = false is set. To copy the table, run "
    .. "`mycorrizal workflow resync`"):format(name, reason)
end

local function warn_once(handle, text)
  if not handle.warned[text] then handle.context.log("warn", text) end
  handle.warned[text] = true
end

--- Closes the snapshot of the table `name`, if there is one. If `name` is nil, closes the snapshot of any table.
---@param handle connectors.binlog.handle
---@param name string?
function M.discard_snapshot(handle, name)
  local snapshot <const> = handle.snapshot
  if not snapshot or name and snapshot.table.name ~= name then return end
  snapshot.session:close()
  handle.snapshot = nil
end

--- Schedules a copy from the table's first row. With copy = false, logs a warning instead, and returns false.
---@param handle connectors.binlog.handle
---@param name string
---@param request connectors.binlog.copy_request
---@return boolean
function M.schedule(handle, name, request)
  if not is_allowed(handle, name) then
    warn_once(handle, copy_disabled_warning(name, request.reason))
    return false
  end
  M.discard_snapshot(handle, name)
  positions.schedule_copy(handle.copies, name, request)
  return true
end

local function cascade_reason(recopy)
  return ("the server does not log the rows that foreign keys change, and %s"):format(recopy.reason)
end

-- Returns whether the table has a snapshot that lacks the changes that the log delivers now.
local function has_older_snapshot(handle, name)
  return handle.snapshot and handle.snapshot.is_exact and handle.snapshot.table.name == name
end

--- Returns whether M.schedule_cascades() would have any effect.
---@param handle connectors.binlog.handle
---@param recopies table<string, connectors.binlog.recopy>
---@return boolean
function M.needs_scheduling(handle, recopies)
  for name, recopy in pairs(recopies) do
    local copy <const> = positions.find_copy(handle.copies, name)
    if is_allowed(handle, name) then
      local mode <const> = copy and (copy.must_empty and "replace" or not copy.rows and "refresh" or copy.again)
      if mode ~= "replace" and mode ~= recopy.mode or has_older_snapshot(handle, name)
        or recopy.needs_snapshot and not copy.needs_snapshot then
        return true
      end
    elseif not handle.warned[copy_disabled_warning(name, cascade_reason(recopy))] then
      return true
    end
  end
  return false
end

--- Schedules copies of the tables that foreign key actions may have changed.
---@param handle connectors.binlog.handle
---@param recopies table<string, connectors.binlog.recopy>
function M.schedule_cascades(handle, recopies)
  for name, recopy in pairs(recopies) do
    local reason <const>, copy <const> = cascade_reason(recopy), positions.find_copy(handle.copies, name)
    if is_allowed(handle, name) then
      if not copy or copy.rows and not copy.again then
        warn_once(handle, ("%s is copied again whenever necessary, because %s"):format(name, reason))
        handle.postponed[name] = handle.is_past_end
      end
      positions.schedule_cascade(handle.copies, name, recopy.mode, recopy.needs_snapshot)
      if has_older_snapshot(handle, name) then M.discard_snapshot(handle) end
    else
      warn_once(handle, copy_disabled_warning(name, reason))
    end
  end
  handle.stream.decoder:undefine()
end

return M
