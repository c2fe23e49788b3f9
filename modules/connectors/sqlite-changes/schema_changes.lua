-- Follows the changes of the schema. They can change rows without firing a trigger, and need not leave a trace in the
-- table's definition, so each new schema_version causes a comparison of the rows with their digests.

local digests <const> = require "connectors.sqlite-changes.digests"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local M <const> = {}

local PAUSE_PER_COMPARISON <const> = 20 -- Limits the share of time that frequent changes of other tables can take.

local NEW_INDEX <const> = "%s: the triggers did not yet cover all its unique indexes, so destinations may still have "
  .. "rows that REPLACE deleted. If the application uses REPLACE, run `workflow verify`, and `workflow resync` if the "
  .. "table differs"
local NOT_REPEATED <const> = "%s: its columns have changed, but with copy = false, destinations keep the earlier "
  .. "values of existing rows. Use `workflow resync` to copy the table again"

---@class connectors.sqlite.changes.definition
---@field columns string[] The name and the type of each column.
---@field schema_version integer? The version at the last comparison. Release 0.4.0 has no digests, and omits it.
---@field names table<string, true> All names that columns have had. A destination retains dropped columns.

--- Stores the state of the source.
---@param handle connectors.sqlite.changes
---@param definitions table<string, connectors.sqlite.changes.definition>
---@return true?
---@return string? message
---@return string? code
function M.remember(handle, definitions)
  local ok <const>, message, code =
    handle.context.remember { replaced = handle.replaced, resyncs = handle.resyncs, definitions = definitions }
  if ok then handle.definitions = definitions end
  return ok, message, code
end

-- Returns the current definition, and whether existing rows may have other values than under the earlier one. A dropped
-- column cannot be told from one that was replaced by a renamed column, so only appending an empty column is harmless.
local function compare_columns(earlier, columns)
  local current <const> = { columns = {}, names = merge_tables(earlier.names) }
  local has_new_values = #columns < #earlier.columns
  for i, column in ipairs(columns) do
    current.columns[i], current.names[column.name:lower()] = ("%s\t%s"):format(column.name, column.type), true
    local is_empty <const> = not (earlier.columns[i] or earlier.names[column.name:lower()] or column.is_generated)
      and (column.default or "null"):lower() == "null"
    has_new_values = has_new_values or current.columns[i] ~= earlier.columns[i] and not is_empty
  end
  return current, has_new_values
end

-- Runs under the write lock, because a trigger for an outdated definition would make the application's writes fail.
local function update_triggers(handle, name, is_upgrade)
  local captured <const>, err, err_code = triggers.inspect_table(handle.session, handle.slot, name)
  if not captured then return nil, err, err_code end
  if is_upgrade and captured.has_uncovered_index then handle.context.log("warn", NEW_INDEX:format(name)) end
  return handle.session:query(table.concat(triggers.trigger_updates(handle.slot, captured), ";") .. "; commit")
end

--- Adapts the triggers to a table's unique indexes, and creates its table of digests.
---@param handle connectors.sqlite.changes
---@param captured connectors.sqlite.captured_table
---@param is_upgrade boolean Rows were delivered without digests, so no comparison can find earlier deletes.
---@return any done
---@return string? message
---@return string? code
function M.follow_indexes(handle, captured, is_upgrade)
  if handle.context.dry or not triggers.trigger_updates(handle.slot, captured)[1] then return true end
  local ok, message, code = handle.session:query "begin immediate"
  if ok then ok, message, code = update_triggers(handle, captured.name, is_upgrade) end
  if not ok then handle.session:query "rollback" end
  return table_errors.check(handle.context, captured.name, ok, message, code)
end

--- Records the rows that have changed without a trigger, if the schema has changed since the last comparison.
---@param handle connectors.sqlite.changes
---@param part connectors.sqlite.changes.part
---@return any done
---@return string? message
---@return string? code
function M.compare_rows(handle, part)
  local name <const>, started_ms <const> = part.captured.name, loop.now_ms()
  local earlier <const> = handle.definitions[name] or { columns = {}, names = {} }
  local compared_version <const> = not part.is_new and earlier.schema_version
  local current <const>, has_new_values = compare_columns(earlier, part.captured.columns)
  has_new_values = has_new_values and not part.is_new and earlier.columns[1]
  local can_wait <const> = compared_version == handle.schema_version or started_ms < (part.next_comparison_ms or 0)
  if can_wait and not has_new_values then return true end -- The restore of a dump resets the version.
  local rows = compared_version and "changed" or "none"
  if has_new_values and not handle.options.copy then
    handle.context.log("warn", NOT_REPEATED:format(name))
    rows = "none"
  elseif has_new_values then
    handle.context.log("info", name .. ": all rows are delivered again, because its columns have changed")
    rows = "all"
  elseif not compared_version and not part.is_new then
    handle.context.log("info", name .. ": storing a hash of each row in the database; changes are delivered afterwards")
  end
  current.schema_version = handle.schema_version
  local ok, message, code = digests.record_differences(handle.session, part, rows, not compared_version)
  if ok then ok, message, code = M.remember(handle, merge_tables(handle.definitions, { [name] = current })) end
  if not ok then return nil, message, code end
  part.is_new = false
  part.next_comparison_ms = loop.now_ms() + PAUSE_PER_COMPARISON * (loop.now_ms() - started_ms)
  return true
end

return M
