-- Writes groups of rows to MySQL tables. One bad row makes a multi-row statement fail without any effect, so the
-- statement is retried with fewer rows until the bad row is isolated.

local core <const> = require "mycorrizal.core"
local described_table <const> = require "mycorrizal.connector.described_table"
local errors <const> = require "connectors.mysql.errors"
local keyless_delete <const> = require "connectors.mysql.keyless_delete"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"
local statement <const> = require "connectors.mysql.statement"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

-- The error for an update of a row that does not exist. The server reports no error, only fewer matched rows.
local MISSING_ROW_ERROR <const> = {
  code = 0, state = "23000",
  message = "cannot apply the update: the row does not exist, and the change record lacks the columns needed to insert "
    .. "it: set `replica identity full` on the source table, and copy the table again",
}
local ER_DIVISION_BY_ZERO <const> = 1365 -- statement.lua raises it on purpose, for a conflict in another unique index.
local ER_DATA_TRUNCATED <const>, ER_DEPRECATED_SYNTAX <const> = 1265, 1287
local WARNINGS_MAX <const> = 65535

-- Runs one statement. Returns the number of the first unsent row, or nil and an error if the statement had no effect.
local function run_statement(session, group, parts, from, to, rows_per_item)
  local must_match <const> = not group.may_miss and (group.what == "move" or group.what == "update")
  if must_match then
    local ok, err = session:execute "savepoint piece"
    if not ok then return nil, err end
  end
  local next_row, matched = session:write(parts, group.part.rows, from, to, rows_per_item)
  if not next_row or not must_match or matched == (next_row - from) // rows_per_item then return next_row, matched end
  local ok, err = session:execute "rollback to piece"
  if not ok then return nil, err end
  return nil, MISSING_ROW_ERROR
end

-- Counts the empty strings that the rows `from` to `to` have for enum columns without such a label.
local function count_empty_enums(batch, group, from, to)
  local count = 0
  for _, index in ipairs(group.columns) do
    local column <const> = group.part.target.columns[index]
    if column.type == "enum" and not column.full_type:find "[(,]''[,)]" then
      local values <const> = batch:column(table_schema.field(column.name))
      for number = from, to do count = count + (values[group.part.rows:row(number)] == "" and 1 or 0) end
    end
  end
  return count
end

-- Outside strict mode, a source stores an invalid enum value as "". Only that mode can store it here, so this uses it,
-- and undoes the statement unless those values explain all of its warnings. Returns false in that case.
local function put_empty_enums(session, batch, group, parts, from, to)
  if count_empty_enums(batch, group, from, to) == 0 then return false end
  local rows, err = session:execute("savepoint lenient; set @strict = @@sql_mode; "
    .. "set sql_mode = replace(@strict, 'STRICT_ALL_TABLES', ''), max_error_count = " .. WARNINGS_MAX)
  if not rows then return nil, err end
  local next_row <const> = session:write(parts, group.part.rows, from, to, 1)
  rows, err = session:execute "show warnings; set sql_mode = @strict"
  if not rows then session:close() end
  if not rows then return nil, err end
  local unexplained = next_row and #rows < WARNINGS_MAX and -count_empty_enums(batch, group, from, next_row - 1)
  for _, warning in ipairs(unexplained and rows or {}) do
    if tonumber(warning[2]) ~= ER_DEPRECATED_SYNTAX then unexplained = unexplained + 1 end
  end
  if unexplained == 0 then return next_row end
  rows, err = session:execute "rollback to lenient"
  return rows and false, err
end

local function rejection_reason(group, err)
  if err.code == ER_DIVISION_BY_ZERO and group.part.target.has_other_unique then
    return "another row has the same value in a unique column"
  end
  return errors.message_of(err)
end

-- Returns how many rows to try after `count` rows failed: those before the row that the error names, or half of them.
local function reduced_row_count(err, count, rows_per_item)
  local row <const> = math.tointeger(tonumber(err.message:match " at row (%d+)$"))
  if row and rows_per_item == 1 and row <= count then return math.max(1, row - 1) end
  return math.max(1, count // rows_per_item // 2) * rows_per_item
end

local function delete_by_value(session, group, failures)
  local remaining_rows <const>, err = keyless_delete.bulk_delete(session, group)
  if not remaining_rows then return nil, err end
  if not remaining_rows[1] then return true end
  local ok <const>, prepare_error = session:execute(statement.old_row_table_sql(group))
  if not ok then return nil, prepare_error end
  local rows <const>, parts <const> = group.part.rows, statement.build_sql_fragments(group)
  local converted <const> = statement.build_fallback_delete(group)
  for _, number in ipairs(remaining_rows) do
    local next_row, matched = session:write(parts, rows, number, number, 1)
    if matched == 0 and converted then next_row, matched = session:write(converted, rows, number, number, 1) end
    if not next_row and not errors.is_data_error(matched) then return nil, matched end
    if matched ~= 1 and not (next_row and group.may_miss) then
      local reason <const> = next_row and sql_destination.NO_EQUAL_ROW or errors.message_of(matched)
      failures[#failures + 1] = { row = rows:row(number), reason = reason }
      return true
    end
  end
  return true
end

--- Writes the rows of a group, and appends those that the server rejects to `failures`.
---@param session connectors.mysql.session
---@param group myco.workflow.tables.group
---@param failures table[]
---@param stop_at_failure boolean Stop at the first rejected row.
---@param batch any
---@return true?
---@return table? error An error that was not caused by the rows.
function M.write_group(session, group, failures, stop_at_failure, batch)
  if group.stage > 0 and group.part.target.triggers then
    described_table.warn_once(group.part, ("the triggers of table %s (%s) run for change records. If the source has "
      .. "them too, their effects are applied twice: drop them in the destination until the cut-over")
      :format(group.part.options.table, group.part.target.triggers))
  end
  if group.what == "truncate" then
    local ok, err = session:execute("delete from " .. group.part.target.sql)
    return ok and true, err
  end
  if sql_destination.deletes_by_value(group) then return delete_by_value(session, group, failures) end
  local rows <const>, parts <const> = group.part.rows, statement.build_sql_fragments(group)
  local rows_per_item <const> = group.what == "move" and 2 or 1
  local first_row, row_count = group.from, group.to - group.from + 1
  while first_row <= group.to do
    row_count = math.min(row_count, group.to - first_row + 1)
    local next_row, err = run_statement(session, group, parts, first_row, first_row + row_count - 1, rows_per_item)
    if not next_row and err.code == ER_DATA_TRUNCATED and group.what == "put" and group.stage > 0 then
      local after, problem = put_empty_enums(session, batch, group, parts, first_row, first_row + row_count - 1)
      if after ~= false then next_row, err = after, problem end
    end
    if next_row then
      first_row, row_count = next_row, row_count * 2
    elseif not errors.is_data_error(err) then
      return nil, err
    elseif row_count > rows_per_item and not errors.is_too_large(err) then
      row_count = reduced_row_count(err, row_count, rows_per_item)
    else
      failures[#failures + 1] = { row = rows:row(first_row), reason = rejection_reason(group, err) }
      if stop_at_failure then return true end
      first_row = first_row + rows_per_item
    end
  end
  core.fault "mysql.rows"
  return true
end

return M
