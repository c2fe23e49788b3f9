-- Reads one page of a table into the batch, and advances the table's position. Each function returns the number of
-- records, but at least 1 if the batch must be delivered.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local digests <const> = require "connectors.sqlite-changes.digests"
local sqlite_session <const> = require "connectors.sqlite.session"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local M <const> = {}

local function key_columns(captured_table)
  local names = {}
  for i, key in ipairs(captured_table.keys) do names[i] = "r." .. sqlite_session.quote_name(key) end
  return names
end

-- Returns the terms that order a copy, given the key's columns or values. Keys that are equal in the collations of
-- their columns can differ in the primary key, so further terms break such ties.
local function order_terms(captured, values)
  local terms <const> = table.concat(values, ", ")
  if not next(captured.binary_keys) then return terms end
  return ("%s, %s collate binary"):format(terms, table.concat(values, " collate binary, "))
end

-- Starts a table copy. Changes up to the latest change number are skipped, because the copied rows include them.
local function begin_copy(handle, part)
  local change_number = handle.context.dry and 0 or part.stops[1] and part.stops[1].number
  local message, code
  if not change_number then change_number, message, code = triggers.latest_number(handle.session, part.captured) end
  if not change_number then return nil, message, code end
  local ok <const>, err, err_code = digests.update(handle, part, change_number)
  if not ok then return nil, err, err_code end
  part.position = { offset = part.position.offset, number = change_number }
  return true
end

--- Reads the truncate record with which a copy that replaces earlier rows begins.
---@param handle connectors.sqlite.changes
---@param part connectors.sqlite.changes.part
---@return integer? count
---@return string? message
---@return string? code
function M.read_truncate(handle, part)
  local ok, message, code = begin_copy(handle, part)
  if not ok then return nil, message, code end
  local row_count
  row_count, message, code = handle.session:page(("select 'truncate' as _op, %s as _table"):format(
    sqlite_session.quote_text(part.captured.name)), handle.context.batch_size, handle.batch, 0)
  if not row_count then return nil, message, code end
  part.position.key, part.must_truncate = {}, false
  if deep_equal(part.stops[1], part.position) then table.remove(part.stops, 1) end
  return row_count
end

--- Reads the next page of a table's existing rows, in key order.
---@param handle connectors.sqlite.changes
---@param part connectors.sqlite.changes.part
---@return integer? count
---@return string? message
---@return string? code
function M.read_copy(handle, part)
  if not part.position.key then
    local ok, message, code = begin_copy(handle, part)
    if not ok then return nil, message, code end
  end
  local captured_table <const>, position <const>, stop <const> = part.captured, part.position, part.stops[1]
  local columns <const> = key_columns(captured_table)
  local order_by <const>, where = order_terms(captured_table, columns), { "true" }
  if (position.key or {})[1] then
    where[2] = ("(%s) > (%s)"):format(order_by, order_terms(captured_table, position.key))
  end
  if stop and stop.key then
    where[#where + 1] = ("(%s) <= (%s)"):format(order_by, order_terms(captured_table, stop.key))
  end
  local row_count, key, has_more = handle.session:page(
    ("select 'copy' as _op, %s as _table, r.*, %s from %s as r where %s order by %s"):format(
      sqlite_session.quote_text(captured_table.name), table.concat(columns, ", "),
      sqlite_session.quote_name(captured_table.name), table.concat(where, " and "), order_by),
    handle.context.batch_size, handle.batch, #captured_table.keys, 2 + #captured_table.keys)
  if not row_count then return nil, key, has_more end
  if stop and stop.key and not has_more then
    part.position = table.remove(part.stops, 1)
    return math.max(row_count, 1)
  end
  part.is_copying = has_more
  if stop and not has_more and stop.number == position.number then
    part.position = table.remove(part.stops, 1)
    return math.max(row_count, 1)
  end
  part.position = {
    offset = position.offset + row_count, key = has_more and key or nil, number = position.number,
    settling = not has_more or nil,
  }
  return row_count
end

--- Reads the next page of changes in number order, each with the current values of its row.
---@param handle connectors.sqlite.changes
---@param part connectors.sqlite.changes.part
---@param must_deliver boolean Deliver a batch even if there is no change.
---@return integer? count
---@return string? message
---@return string? code
function M.read_changes(handle, part, must_deliver)
  local captured <const>, position <const>, stop_position <const> = part.captured, part.position, part.stops[1]
  -- Rows can share a unique value until the last change has been read, so a backlog must be treated like a copy.
  local needs_all <const> = position.settling
    or captured.has_other_unique and position.number < (part.end_number or math.huge)
  local last_number <const>, keys = stop_position and stop_position.number or not needs_all and part.end_number, {}
  for i, key in ipairs(captured.keys) do keys[i] = ("c.k%d as %s"):format(i, sqlite_session.quote_name(key)) end
  -- A migration can restore a deleted row without a trigger.
  local count, key, has_more = handle.session:page(([[select
    iif(r.%s is null, 'delete', iif(c.op = 'delete', 'insert', c.op)) as _op, %s as _table, %s,
    r.*, c.number, (select max(number) from %s) from %s as c left join %s as r on %s
    where c.number > %d %s order by c.number]]):format(
      sqlite_session.quote_name(captured.keys[1]), sqlite_session.quote_text(captured.name), table.concat(keys, ", "),
      captured.change_table, captured.change_table,
      sqlite_session.quote_name(captured.name), triggers.join_condition(captured), position.number,
      last_number and "and c.number <= " .. last_number or ""),
    handle.context.batch_size, handle.batch, 2, 2 + #keys)
  if not count then return nil, key, has_more end
  part.latest_number = count > 0 and math.tointeger(tonumber(key[2])) or position.number
  if stop_position and not has_more then
    part.position = table.remove(part.stops, 1)
    return math.max(count, 1)
  end
  if count == 0 and not position.settling and not must_deliver then return 0 end
  local number <const> = count > 0 and math.tointeger(tonumber(key[1])) or position.number
  local ok <const>, message, code = digests.update(handle, part, stop_position and position.number or number)
  if not ok then return nil, message, code end
  part.position = {
    offset = position.offset + math.max(count, 1), settling = has_more and needs_all or nil, number = number,
  }
  return math.max(count, 1)
end

return M
