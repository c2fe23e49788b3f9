-- Resets the columns for which a step has omitted the field from a whole row, as `parse` does if the text no longer has
-- it. An update then leaves the same row as an insert. A step such as a function does not name its fields, and a table
-- may have columns of its own, so a note in mycorrizal_positions lists the columns that have received a value:
--
--     part "\tfills orders"     source { "city": true, "total": "named" }
--
-- A "named" column counts only as long as a step names it. Where the omission may be deliberate, or another row of the
-- source may have written the value, the column keeps it, with a warning.

local json <const> = require "mycorrizal.json"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

M.NOTE_PREFIX = "\tfills "

local UNSURE <const> = "a record lacks the field %s, so its column retains any earlier value. To clear the column, "
  .. "give the field a null value, for example with a `compute` step that sets it to itself"

local function load_filled(handle, adapter)
  local rows <const>, message, code = handle.session:query(
    ("select source from mycorrizal_positions where %s and part = %s"):format(handle.owner.where,
      handle.driver.shadows.quote_text(handle.session, M.NOTE_PREFIX .. adapter.options.table)))
  if not rows then return nil, message, code end
  return rows[1] and rows[1][1] and json.decode(rows[1][1]) or {}
end

-- Returns the columns that have received a value, after adding those of `groups` to the note.
local function update_filled(handle, adapter, groups)
  local replica <const>, target <const> = handle.tables.at.replica, adapter.target
  local filled, message, code = target.filled, nil, nil
  if not filled then filled, message, code = load_filled(handle, adapter) end
  if not filled then return nil, message, code end
  local has_changed = false
  for name, how in pairs(not target.filled and filled or {}) do
    if how == "named" and not replica:mentions(name) then filled[name], has_changed = nil, true end
  end
  for _, group in ipairs(groups) do
    for _, index in ipairs(group.columns) do
      local name <const> = target.columns[index].name
      if not filled[name] and replica:lineage(table_schema.field(name)).omission then
        local is_column <const> = adapter.types and table_schema.only(adapter.types, { [name] = true }).columns[1]
        filled[name], has_changed = not is_column and replica:mentions(name) and "named" or true, true
      end
    end
  end
  if has_changed then
    local ok <const>, err, err_code = handle.session:query(handle.driver.positions.note_sql(handle.session,
      handle.owner, M.NOTE_PREFIX .. adapter.options.table, json.encode(filled)))
    if not ok then return nil, err, err_code end
  end
  target.filled = filled
  return filled
end

-- Returns the columns that a group lacks because of a step. The note is incomplete if the table was loaded by other
-- means, so the source's columns and the results of built-in steps count too.
local function find_omitted(replica, target, group, source_columns)
  local is_present <const>, omitted <const> = {}, {}
  for _, index in ipairs(group.columns) do is_present[index] = true end
  for index, column in ipairs(target.columns) do
    local lineage <const> = not (is_present[index] or column.key or column.is_counter or column.is_identity
      or column.is_computed) and replica:lineage(table_schema.field(column.name)) or {}
    local is_ours <const> = target.filled[column.name]
      or target.keys[1] and (lineage.is_assigned or source_columns[lineage.name])
    omitted[#omitted + 1] = lineage.omission and is_ours and column or nil
  end
  return omitted
end

-- Returns whether a step has removed a field that it names, and that is null in the source's record.
local function was_null(replica, batch, row, field)
  local name <const> = replica:lineage(field).name
  return name and batch:origin(row).line:find(json.encode(name) .. ":null", 1, true) and replica:mentions(name)
end

local function select_resets(replica, batch, row, omitted, unchanged, is_mirror, filled)
  local resets <const> = { names = "" }
  for _, column in ipairs(unchanged and omitted or {}) do
    local field <const> = table_schema.field(column.name)
    if unchanged == "" or not unchanged:find(json.encode(field), 1, true) then
      local is_sure <const> = is_mirror
        and (replica:lineage(field).omission == "empty" or filled[column.name] and was_null(replica, batch, row, field))
      if not is_sure then replica.warn(UNSURE:format(field)) end
      if is_sure then resets[#resets + 1], resets.names = column, resets.names .. field .. "\0" end
    end
  end
  return resets
end

-- Returns a record's `_unchanged`, or false if it is unknown which values the source has left out.
local function unchanged_of(replica, batch, row, columns)
  local unchanged <const> = columns.unchanged[row]
  if not replica.may_change_metadata or columns.operations[row] == "copy" then return unchanged or "" end
  local operation <const>, _, was_partial <const> = replica.original(batch, row)
  return operation ~= "delete" and (unchanged or not was_partial and "")
end

-- Returns whether a group may replace earlier versions of its rows. Mere inserts can be partial, as in an outbox.
local function has_updates(range, adapter, group, operations)
  for number = group.from, group.to do
    local operation <const> = operations[adapter.rows:row(number)]
    if not operation or operation == "update" or operation == range.replaces or not range.from then return true end
  end
  return false
end

-- Appends a group to `result`, divided into runs of rows for which `resets_of` returns the same columns.
local function add_runs(result, adapter, group, resets_of)
  local step <const>, run = group.what == "move" and 2 or 1, nil
  for number = group.from, group.to, step do
    local row <const> = adapter.rows:row(number)
    local resets <const> = resets_of(row)
    if not run or resets.names ~= run.resets.names then
      run = merge_tables(group, { from = number, row = row, resets = resets })
      result[#result + 1] = run
    end
    run.to = number + step - 1
  end
end

-- Without a key, a delete matches rows by the fields that it has, so it gets nulls for the omitted ones. Returns
-- whether it has got any.
local function add_nulls(replica, adapter, batch, group, omitted)
  local nulls <const>, rows <const> = {}, {}
  for _, column in ipairs(omitted) do
    local has_default <const> = (column.default or "null"):lower() ~= "null"
      or column.full_type and not column.null_clause
    nulls[#nulls + 1] = not has_default and table_schema.field(column.name) or nil
  end
  if not nulls[1] then return false end
  local source <const> = replica.engine:rows { { _op = "delete" } }
  source:arrange(nulls)
  for number = group.from, group.to do rows[adapter.rows:row(number)] = 1 end
  batch:take(source, rows)
  return true
end

--- Returns a table's groups with their field `resets`, or false if the batch has changed and must be encoded again.
---@param handle myco.sql_writer.handle
---@param adapter myco.table_adapter
---@param batch myco.record.batch
---@param is_mirror boolean Each row of the table is written by only one row of the source.
---@return myco.workflow.tables.group[]|false|nil
---@return string? message
---@return string? code
function M.add_resets(handle, adapter, batch, is_mirror)
  local groups <const> = adapter.rows:groups()
  local at <const>, has_key <const> = handle.tables.at, adapter.target.keys[1] ~= nil
  local replica <const>, schemas <const> = at.replica, at.source_range.schemas
  local source_table <const> = replica.source_table(schemas, adapter.source)
  if not has_key and not source_table.is_keyless then return groups end
  local filled <const>, message, code = update_filled(handle, adapter, groups)
  if not filled then return nil, message, code end
  local result <const>, has_changed = {}, false
  local columns <const> = { operations = batch:column "_op", unchanged = batch:column "_unchanged" }
  for _, group in ipairs(groups) do
    local applies <const> = group.what ~= "truncate" and (group.what == "delete") ~= has_key
    local omitted <const> = applies and find_omitted(replica, adapter.target, group, source_table.columns) or {}
    if omitted[1] and has_key and has_updates(at.source_range, adapter, group, columns.operations) then
      add_runs(result, adapter, group, function(row)
        local unchanged <const> = unchanged_of(replica, batch, row, columns)
        return select_resets(replica, batch, row, omitted, unchanged, is_mirror, filled)
      end)
    else
      has_changed = omitted[1] and not has_key and add_nulls(replica, adapter, batch, group, omitted) or has_changed
      result[#result + 1] = group
    end
  end
  return not has_changed and result
end

return M
