-- Traces the fields of change records (CDC) back to the source, to tell which of them an update can change. A source
-- sends only the key of a row's previous version, so the previous values of other fields are unknown.

local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

--- Where a field's value is from, in the order of decreasing stability. UNSURE is a field of a function or program that
--- may depend on nothing but the table's name, as a constant does, or else on columns.
---@alias myco.workflow.field_origin integer
M.CONSTANT, M.UNSURE, M.KEY, M.FROM_KEY, M.COLUMN, M.FROM_COLUMNS = 1, 2, 3, 4, 5, 6

local DERIVED <const> = { M.CONSTANT, M.UNSURE, M.FROM_KEY, M.FROM_KEY, M.FROM_COLUMNS, M.FROM_COLUMNS }
local IS_METADATA <const> = { _op = true, _table = true, _time = true, _old = true, _unchanged = true, _copying = true }

---@class myco.workflow.source_table
---@field key table<string, true>? The key fields. Without a description, they are those that the replicas name.
---@field columns table<string, string> The type of each described field.
---@field is_keyless boolean? The changes have all values of the row's previous version.
---@field has_siblings boolean The source reads other tables too.

--- Returns what is known about the table of a change.
---@param schemas table<string, myco.table_schema>? The source's descriptions.
---@param name string|false|nil The record's `_table`.
---@return myco.workflow.source_table
function M.source_table(schemas, name)
  local first_name <const>, first <const> = next(schemas or {})
  local result <const> = { columns = {}, has_siblings = first ~= nil and next(schemas or {}, first_name) ~= nil }
  local description <const> = schemas and schemas[name] or not result.has_siblings and first
  if not description or not description.table then return result end
  for _, column in ipairs(description.columns) do result.columns[table_schema.field(column.name)] = column.type end
  result.is_keyless = not description.key[1] and not description.is_partial
  for _, column in ipairs(description.source_key or description.key) do
    result.key = result.key or {}
    result.key[table_schema.field(column)] = true
  end
  return result
end

local function origin_in_source(source, field, source_table)
  if IS_METADATA[field] then return M.CONSTANT end
  local key <const> = source_table.key or replica_paths.keys_after(source) or {}
  return (source_table.is_keyless or key[field]) and M.KEY or M.COLUMN
end

local function origin_after_unknown_step(step, field, source_table)
  local origin <const> = M.before(step, field, source_table)
  if origin < M.COLUMN then return origin end
  local may_use_table <const> = step_inputs.mentions(step, "_table")
    or step.kind == "exec" and source_table.has_siblings
  return may_use_table and not source_table.columns[field] and M.UNSURE or M.FROM_COLUMNS
end

--- Returns the origin of a top-level field in the output of a step.
---@param step myco.workflow.step
---@param field string
---@param source_table myco.workflow.source_table
---@return myco.workflow.field_origin
function M.after(step, field, source_table)
  if step.role == "source" then return origin_in_source(step, field, source_table) end
  local effect <const>, inputs <const> = step_effects.of(step), step_inputs.of(step).derives[step_inputs.root(field)]
  if effect.is_unknown then return origin_after_unknown_step(step, field, source_table) end
  local origin = M.CONSTANT
  for input in pairs(inputs or {}) do origin = math.max(origin, DERIVED[M.before(step, input, source_table)]) end
  if inputs then return origin end
  for old_name, new_name in pairs(effect.renamed or {}) do
    if new_name == field then return M.before(step, old_name, source_table) end
  end
  return M.before(step, field, source_table)
end

--- Returns the origin of a top-level field in the input of a step.
---@param step myco.workflow.step
---@param field string
---@param source_table myco.workflow.source_table
---@return myco.workflow.field_origin
function M.before(step, field, source_table)
  local origin = M.CONSTANT
  for _, earlier in ipairs(step.after) do origin = math.max(origin, M.after(earlier, field, source_table)) end
  return origin
end

return M
