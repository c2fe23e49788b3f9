-- Completes updates that omit their unchanged large (TOASTed) values, by reading these from the table. If they have
-- changed since, a later change corrects them. This is necessary if a step of the workflow needs such a value, and if a
-- row's key changes during the table's copy, because the row can move into the range that the copy has already passed.

local errors <const> = require "connectors.postgres.errors"
local publication <const> = require "connectors.postgres-changes.publication"
local tables <const> = require "connectors.postgres-changes.tables"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local COMMIT_VISIBILITY_ATTEMPTS_MAX <const> = 50

---@class connectors.changes.partial_update
---@field oid integer
---@field transaction integer
---@field key table<string, string> The new key, by column name.
---@field missing string[] The columns that the update lacks.
---@field changes_key boolean
---@field is_needed boolean A step needs the values.

-- Waits until a transaction from the replication stream is visible to queries, which is when it releases its lock.
local function wait_until_commit_visible(handle, transaction)
  if handle.visible_xid == transaction then return true end
  for _ = 1, COMMIT_VISIBILITY_ATTEMPTS_MAX do
    local rows, err = handle.control:execute(
      ("select 1 from pg_locks where transactionid = '%d' and mode = 'ExclusiveLock'"):format(transaction))
    if not rows then return nil, errors.explain(err) end
    if not rows[1] then
      handle.visible_xid = transaction
      return true
    end
    task.sleep("20ms")
  end
  return nil, ("the source is waiting for transaction %d, which may be waiting for a standby server")
    :format(transaction), "EBUSY"
end

-- Returns the query for the values that an update omitted, or nil if the table's key changed, which forces a new copy.
local function omitted_values_sql(session, relation, move)
  local column_types, columns, conditions = tables.column_types(relation), {}, {}
  for i, name in ipairs(move.missing) do columns[i] = column_types[name] and session:quote_name(name) or "null" end
  for name, value in pairs(move.key) do
    if not column_types[name] then return nil end
    table.insert(conditions, ("%s = %s"):format(session:quote_name(name), session:quote_text(value)))
  end
  return ("select xmin, %s from %s where %s"):format(
    table.concat(columns, ", "), tables.from_sql(relation), table.concat(conditions, " and "))
end

-- Returns a row's transaction ID and then the values that `key_update` lacks, or false if no row has the new key.
local function read_row(session, relation, key_update)
  local sql = omitted_values_sql(session, relation, key_update)
  if not sql then return false end
  local rows, err = session:execute(sql)
  if rows then return rows[1] or false end
  if errors.is_data_error(err) then return false end -- The key's type has changed, so the table is copied again.
  return nil, tables.explain_read_error(err)
end

-- Like read_row(), but reads the table's definition again if it has changed. A dropped table has no rows.
local function read_current_row(handle, relation, update)
  local row, message, code = nil, nil, "ENOTFOUND"
  if relation then row, message, code = read_row(handle.control, relation, update) end
  if code ~= "ENOTFOUND" then return row, message, code end
  relation, message, code = publication.find_table(handle.control, handle.options, handle.state, update.oid)
  if relation then return read_row(handle.control, relation, update) end
  if code == "ENOTFOUND" then return false end
  return nil, message, code
end

-- Returns the unfinished copy of a table if it has begun.
local function find_begun_copy(handle, oid)
  for _, copy in ipairs(handle.copies) do
    if copy.table.oid == oid and (copy.position.key or copy.stops[1] or handle.pending_copy == copy) then
      return copy
    end
  end
end

--- Adds an update to the batch, after reading the values that it lacks from the table.
---@param handle connectors.changes.handle
---@param update connectors.changes.partial_update
---@return true?
---@return string? message
---@return string? code
function M.complete_update(handle, update)
  local table_copy <const> = update.changes_key and find_begun_copy(handle, update.oid)
  if not table_copy and not update.is_needed then return handle.decoder:complete(handle.batch) end
  local ok, message, code = wait_until_commit_visible(handle, update.transaction)
  if not ok then return nil, message, code end
  local relation = table_copy and table_copy.table or nil
  for _, candidate in ipairs(relation and {} or handle.tables) do
    if candidate.oid == update.oid then relation = candidate end
  end
  local row
  row, message, code = read_current_row(handle, relation, update)
  if row == nil then return nil, message, code end
  -- If the row is gone or has a newer change, the copy must not end before the stream has delivered that change.
  if table_copy and (not row or row[1] ~= tostring(update.transaction)) then table_copy.must_continue = true end
  return handle.decoder:complete(handle.batch, row and table.move(row, 2, #update.missing + 1, 1, {}) or nil)
end

return M
