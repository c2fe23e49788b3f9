-- The source's position, which covers both the binary log and the unfinished table copies. So one checkpoint records
-- both a change and the table copy that this change makes necessary.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

---@class connectors.binlog.position
---@field offset integer Counts the batches.
---@field steps integer[]? Fractional digits of `offset`, to order batches between two offsets. See assign_offset().
---@field gtid string The transactions that have been delivered.
---@field origins string? The transactions that MariaDB's log is known to have had: see origins.lua.
---@field events integer? The number of delivered events of the next transaction.
---@field copied string? GTIDs whose changes copied rows may already include. Set until `gtid` contains them.
---@field ahead table<string, true>? The tables of those rows.
---@field server string The server that `events`, `file` and `file_time` refer to.
---@field file integer? The number of the current log file.
---@field file_time integer? Its creation time, which reveals a log that was reset.
---@field requests integer The sequence number of the last copy request that `copies` includes: see stored_state.lua.
---@field copies connectors.binlog.copy[]?
---@field prepared string[]? The IDs of XA transactions that were prepared without changes to the selected tables.

--- How a table is copied: "refresh" overwrites the destinations' rows, and "replace" truncates them first.
---@alias connectors.binlog.copy_mode "refresh"|"replace"

---@class connectors.binlog.copy_request
---@field mode connectors.binlog.copy_mode
---@field reason string? It is missing from the requests of earlier releases.
---@field is_resync boolean?
---@field is_stale boolean?

---@class connectors.binlog.copy An unfinished copy of a table. Positions share these values, so they are immutable.
---@field name string
---@field must_empty boolean? The truncate record has not been delivered yet.
---@field is_resync boolean? Nothing cancels the copy, and the table's changes are skipped until the truncate record.
---@field is_stale boolean? The rows that the copy has yet to overwrite may have outdated values.
---@field reason string? Why the table is copied.
---@field rows integer? The number of rows delivered, or nil if the copy has not begun.
---@field key string[]? The last row's key, as SQL literals.
---@field order string? The key's columns, as an ORDER BY list.
---@field is_cascade boolean? A foreign key's action caused the copy.
---@field again connectors.binlog.copy_mode? A foreign key cascade changed the table meanwhile, so another copy follows.
---@field needs_snapshot boolean? The next copy from the first row uses a snapshot, which no cascade can disturb.

--- Returns whether one position precedes another.
---@param a connectors.binlog.position
---@param b connectors.binlog.position
---@return boolean
function M.is_before(a, b)
  if a.offset ~= b.offset then return a.offset < b.offset end
  local left <const>, b_steps <const> = a.steps or {}, b.steps or {}
  for i = 1, math.max(#left, #b_steps) do
    if left[i] ~= b_steps[i] and (left[i] or 0) ~= (b_steps[i] or 0) then return (left[i] or 0) < (b_steps[i] or 0) end
  end
  return false
end

--- Sets a position's offset between `previous` and `stop`, a later position that a destination already has. If
--- rereading takes more batches than there are offsets between them, the list `steps` acts as fractional digits.
---@param position table
---@param previous connectors.binlog.position
---@param stop connectors.binlog.position?
function M.assign_offset(position, previous, stop)
  position.offset = previous.offset + 1
  if not stop or M.is_before(position, stop) then return end
  local steps <const> = table.move(previous.steps or { 0 }, 1, #(previous.steps or { 0 }), 1, {})
  position.offset, position.steps, steps[#steps] = previous.offset, steps, steps[#steps] + 1
  while not M.is_before(position, stop) do
    steps[#steps] = steps[#steps] - 1
    steps[#steps + 1] = 1
  end
end

--- Returns a table's entry in a list of copies, and its index.
---@param copies connectors.binlog.copy[]?
---@param name string
---@return connectors.binlog.copy?
---@return integer?
function M.find_copy(copies, name)
  for i, copy in ipairs(copies or {}) do
    if copy.name == name then return copy, i end
  end
end

--- Replaces, appends or removes a table's entry in a list of copies.
---@param copies connectors.binlog.copy[]
---@param name string
---@param copy connectors.binlog.copy?
function M.set_copy(copies, name, copy)
  local _, index = M.find_copy(copies, name)
  if copy then
    copies[index or #copies + 1] = copy
  elseif index then
    table.remove(copies, index)
  end
end

--- Schedules a copy from the table's first row.
---@param copies connectors.binlog.copy[]
---@param name string
---@param request connectors.binlog.copy_request
function M.schedule_copy(copies, name, request)
  local old_copy <const> = M.find_copy(copies, name) or {}
  M.set_copy(copies, name, {
    name = name, must_empty = request.mode == "replace" or old_copy.again == "replace" or old_copy.must_empty,
    is_resync = request.is_resync or old_copy.is_resync, is_stale = request.is_stale or old_copy.is_stale,
    reason = not old_copy.rows and old_copy.is_resync and old_copy.reason or request.reason,
  })
end

--- Schedules a copy after a foreign key cascade. A running copy finishes first, so frequent cascades cannot starve it.
---@param copies connectors.binlog.copy[]
---@param name string
---@param mode connectors.binlog.copy_mode
---@param needs_snapshot boolean?
function M.schedule_cascade(copies, name, mode, needs_snapshot)
  local copy <const> = merge_tables(M.find_copy(copies, name) or {
    name = name, is_cascade = true, is_stale = true, reason = "a foreign key may have changed its rows",
  })
  copy.needs_snapshot = copy.needs_snapshot or needs_snapshot
  if copy.rows then
    copy.again = copy.again == "replace" and "replace" or mode
  else
    copy.must_empty = copy.must_empty or mode == "replace" or nil
  end
  M.set_copy(copies, name, copy)
end

return M
