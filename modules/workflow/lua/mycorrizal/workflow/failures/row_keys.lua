-- Identifies the rows that a record writes in a destination, as keys for key_set.lua. The keys are taken from the
-- record as its source read it, because a record that has failed in a step has no later form.

local core <const> = require "mycorrizal.core"
local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

---@class myco.workflow.row_keys
---@field keys string[] It is empty if the order of the record does not matter, or if its key is not known.
---@field operation string? The field `_op` of a change record.
---@field is_vague boolean? The change may concern any row of its table.

-- Returns the name that a field of a step's input has in the source's records, and whether a built-in step sets it.
local function name_in_source(step, field, is_derived)
  local previous <const> = step.after[1]
  if previous.role ~= "transform" then return field, is_derived end
  for old_name, new_name in pairs(previous.kind == "rename" and previous.options.fields or {}) do
    if new_name == field then return name_in_source(previous, old_name, is_derived) end
  end
  return name_in_source(previous, field, is_derived or step_inputs.of(previous).derives[field] ~= nil)
end

-- Returns the source's fields by which a destination replaces what it has stored. The list is empty if it only appends.
-- The further results are the destination's name of each, and whether a built-in step sets one.
local function destination_fields(step)
  local options <const>, fields <const>, final_names <const>, is_derived = step.options, {}, {}, false
  local key <const> = options.changes ~= nil and (options.key or options.id_field or options.name) or {}
  for i, field in ipairs(type(key) == "string" and { key } or key) do
    fields[i], is_derived = name_in_source(step, field, is_derived)
    final_names[fields[i]] = field
  end
  return fields, final_names, is_derived
end

--- Returns whether a destination applies change records, instead of storing them as they are.
---@param step myco.workflow.step
---@return boolean
function M.applies_changes(step)
  return step.options.changes == true and (step.side.options.tables or destination_fields(step)[1]) ~= nil
end

-- Returns the fields that identify a row in a source table. Without a key, all of its columns do.
local function source_fields(description)
  local fields <const>, key <const> = {}, description.source_key or description.key
  for i, name in ipairs(key) do fields[i] = table_schema.field(name) end
  for i, column in ipairs(key[1] and {} or description.columns) do fields[i] = table_schema.field(column.name) end
  return fields
end

-- Returns a function that reads a field of a batch's row as a string.
local function field_reader(batch)
  local columns <const> = {}
  return function(field, row)
    columns[field] = columns[field] or batch:column(field)
    return columns[field][row] or nil
  end
end

-- Returns the key of one row. It ignores case, as the destination may do.
local function row_key(table_key, read, row, fields, prefix, allows_null)
  local values <const> = {}
  for _, field in ipairs(fields) do
    local value <const> = read(prefix .. field, row)
    if not value and not allows_null then return nil end
    values[#values + 1] = value and field .. "=" .. value:lower()
  end
  return fields[1] and ("%s%s\n"):format(table_key, core.hash(table.concat(values, "\0")))
end

local function keys_of_change(read, row, step, key_fields, schemas)
  local operation <const>, table_name <const> = read("_op", row), read("_table", row) or ""
  local table_key <const>, keys <const> = table_name .. "\n", {}
  local in_source <const> = schemas[table_name] and schemas[table_name].table and source_fields(schemas[table_name])
  for _, prefix in ipairs { "", read("_old", row) and "_old." or nil } do
    keys[#keys + 1] = in_source and row_key(table_key, read, row, in_source, prefix, true)
    keys[#keys + 1] = row_key(table_key, read, row, key_fields, prefix)
  end
  if keys[1] and operation ~= "truncate" and operation ~= "cascade" then
    return { keys = keys, operation = operation }
  end
  local widest_key <const> = operation == "cascade" and "" or table_key
  local is_ordered <const> = in_source or M.applies_changes(step)
  return { keys = { is_ordered and widest_key or nil }, operation = operation, is_vague = true }
end

--- Returns the keys of each record.
---@param edge myco.workflow.edge
---@param range { to: table, schemas: table<string, myco.table_schema>? } The range of the records' batch.
---@param origins table[] Results of batch:origin() or batch:failures().
---@return myco.workflow.row_keys[]
function M.of(edge, range, origins)
  local step <const>, records <const>, result <const> = edge.step, {}, {}
  for i, origin in ipairs(origins) do
    result[i] = { keys = {} }
    records[i] = { record = origin.line, found = not origin.is_json and range.to.found or nil }
  end
  local batch <const> = not step.origin and records[1] and dead_letter_queue.parse_records(edge.run.engine, records)
  if not batch or batch:count() + #batch:failures() ~= #records then return result end
  local read <const>, key_fields <const>, _, is_derived <const> = field_reader(batch), destination_fields(step)
  for row in ipairs(records) do
    if step.options.changes ~= false and read("_op", row) then
      result[row] = keys_of_change(read, row, step, key_fields, range.schemas or {})
    elseif not is_derived then
      result[row].keys[1] = row_key("\n", read, row, key_fields, "")
    end
  end
  return result
end

--- Returns a function that gives the key of an ordinary record as the steps have left it.
---@param edge myco.workflow.edge
---@param batch myco.record.batch
---@return fun(row: integer): string?
function M.after_steps(edge, batch)
  if edge.step.origin then return function() end end
  local read <const>, key_fields <const>, final_names <const> = field_reader(batch), destination_fields(edge.step)
  local function read_final(field, row) return read(final_names[field], row) end
  return function(row) return row_key("\n", read_final, row, key_fields, "") end
end

return M
