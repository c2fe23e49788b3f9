-- Reads a source table through the workflow's steps, so that its rows can be compared with those of a destination.

local failure <const> = require "mycorrizal.workflow.verify.failure"
local field_lineage <const> = require "mycorrizal.workflow.engine.field_lineage"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local plan <const> = require "mycorrizal.workflow.definition.plan"
local sql_columns <const> = require "mycorrizal.workflow.engine.sql_columns"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

local IS_DETERMINISTIC <const> = {
  cast = true, clean = true, compute = true, drop = true, filter = true, format = true, hash = true, keep = true,
  mask = true, parse = true, rename = true, route = true, set = true, trim = true,
}

--- Returns why a transform's output is not a function of the row alone, or nil if it is.
---@param step myco.workflow.step
---@return string?
function M.reason_not_repeatable(step)
  if not IS_DETERMINISTIC[step.kind] and not (step.kind == "sample" and step.options.by) then
    return ("the step %s is not a built-in step that always gives one row the same result"):format(step.name)
  end
  local inputs <const> = step_inputs.of(step)
  local selects_operations <const> = inputs.reads._op and (step.kind ~= "filter" or step_inputs.mentions(step, "copy")
    or step_inputs.mentions(step, "insert") or step_inputs.mentions(step, "update"))
  if selects_operations or inputs.reads._time or inputs.reads._old or inputs.derives._op then
    return ("the step %s depends on the changes, and not only on the rows"):format(step.name)
  end
  return inputs.derives._table and ("the step %s sets _table"):format(step.name) or nil
end

---@class myco.verify.output_field
---@field name string
---@field column integer? The source column that it comes from.
---@field is_changed boolean? A step has changed the values.

-- Returns the fields after a step.
local function fields_after(step, fields)
  local effect <const>, result <const>, by_name <const> = step_effects.of(step), {}, {}
  local function put(name, field)
    by_name[name] = by_name[name] or #result + 1
    result[by_name[name]] = merge_tables(field, { name = name })
  end
  local is_edited <const>, is_kept <const> = {}, {}
  for path in pairs(effect.converted or effect.removed or effect.renamed or {}) do
    is_edited[step_inputs.root(path)] = true
  end
  for path in pairs(effect.kept or {}) do is_kept[path], is_kept[step_inputs.root(path)] = true, true end
  for _, field in ipairs(fields) do
    local name <const> = field.name
    local new_name <const> = (effect.renamed or {})[name]
    local is_changed <const> = not new_name and (is_edited[name] or effect.kept and not effect.kept[name])
    local remains <const> = (not effect.kept or is_kept[name]) and not (effect.removed or effect.consumed or {})[name]
    if remains and (new_name or not by_name[name]) then
      put(new_name or name, merge_tables(field, { is_changed = is_changed or nil }))
    end
  end
  for name in pairs(step_inputs.of(step).derives) do
    if not (effect.consumed or {})[name] then
      put(name, { column = by_name[name] and result[by_name[name]].column, is_changed = true })
    end
  end
  return result
end

---@class myco.verify.transformed_reader : myco.verify.reader
---@field private source myco.verify.reader
---@field private input string[] The fields of the source's columns.
---@field private steps any
---@field private step_names string[]
---@field private sql_columns myco.workflow.sql_columns[]
---@field private fields myco.verify.output_field[]
---@field private output string[]? The names of `fields`, once they are complete.
local Reader <const> = {}
Reader.__index = Reader

-- Transforms the rows that the source's reader has read, and takes the results of that read.
local function transform(self, count, message)
  if not count then return count, message end
  local batch <const> = self.batch
  if count == 0 then batch:turn() end
  batch:arrange(self.input, true)
  for i, columns in ipairs(self.sql_columns) do
    self.steps:run(batch, i, i) -- The first of `steps` is an additional one.
    sql_columns.mark(columns, batch)
  end
  self.steps:run(batch, #self.sql_columns + 1)
  local failed <const> = batch:failures()[1]
  if failed then return nil, ("the step %s fails on a row: %s"):format(self.step_names[failed.step], failed.reason) end
  if self.output then batch:arrange(self.output) end
  return batch:count()
end

function Reader:scan()
  local next_chunk <const> = self.source:scan()
  return function() return transform(self, next_chunk()) end
end

function Reader:find(condition) return transform(self, self.source:find(condition)) end

function Reader:equals(column, value)
  local field <const> = self.fields[column]
  return not field.is_changed and self.source:equals(field.column, value) or nil
end

--- Returns whether any row passes the steps.
---@param field string? The row must also have a value in this field.
---@return boolean
function Reader:has_rows(field)
  local next_chunk <const> = self:scan()
  while failure.check(next_chunk()) do
    if field and next(self.batch:keyed { field }) or not field and self.batch:count() > 0 then return true end
  end
  return false
end

-- Returns the fields that the rows have after the steps, for steps whose options do not tell. They include those of
-- `filled` that an earlier version of a row had.
local function discover_fields(self, steps, filled)
  local known <const>, fields <const>, next_chunk <const> = {}, {}, self:scan()
  for _, field in ipairs(self.fields) do known[field.name] = field end
  while failure.check(next_chunk()) do
    for _, name in ipairs(self.batch:names()) do
      if known[name] ~= false then fields[#fields + 1] = known[name] or { name = name, is_changed = true } end
      known[name] = false
    end
  end
  local path <const> = { false, table.unpack(steps) } ---@type any[] The source comes first, and is not read.
  for name, how in pairs(fields[1] and filled or {}) do
    local may_remain <const> = known[name] == nil and how == true and field_lineage.trace(path, name).omission
    fields[#fields + 1] = may_remain and { name = name, is_changed = true } or nil
  end
  return fields[1] and fields or self.fields
end

local function has_open_result(step)
  local effect <const> = step_effects.of(step)
  for path in pairs(effect.assigned or effect.kept or {}) do
    if path:find(".", 1, true) then return true end
  end
  return effect.is_unknown
end

--- Returns a table and its reader as they are after some steps. It must run inside failure.catch().
---@param engine myco.record.engine
---@param steps myco.workflow.step[]
---@param columns myco.workflow.sql_columns[] One for each step.
---@param source_table myco.verify.table
---@param source myco.verify.reader
---@param omitted table<string, true>? Fields that are not compared.
---@param filled table<string, any>? The columns that have received a value. See omitted_columns.lua.
---@return myco.verify.table
---@return myco.verify.transformed_reader
function M.open(engine, steps, columns, source_table, source, omitted, filled)
  local self <const> = setmetatable({
    source = source, batch = source.batch, input = {}, fields = {}, step_names = { "" }, kinds = {}, names = {},
    sql_columns = columns,
  }, Reader)
  for i, column in ipairs(source_table.columns) do
    self.input[i] = table_schema.field(column)
    self.fields[i] = { name = self.input[i], column = i }
  end
  local specs <const>, must_discover = { { "set", fields = { _op = "copy", _table = source_table.name } } }, false
  for i, step in ipairs(steps) do
    specs[i + 1], self.step_names[i + 1] = plan.to_engine_step(step), step.name
    self.fields, must_discover = fields_after(step, self.fields), must_discover or has_open_result(step)
  end
  specs[#specs + 1] = { "drop", fields = { "_op", "_table" } }
  self.steps = failure.check(engine:steps(specs))
  if must_discover then self.fields = discover_fields(self, steps, filled) end
  for i = #self.fields, 1, -1 do
    if omitted and omitted[self.fields[i].name] then table.remove(self.fields, i) end
  end
  local result <const>, by_column <const> = merge_tables(source_table, { columns = {}, keys = {} }), {}
  self.output = {}
  for i, field in ipairs(self.fields) do
    local column <const> = field.name == self.input[field.column] and source_table.columns[field.column] or field.name
    self.output[i], result.columns[i], self.names[i] = field.name, column, source.names[field.column] or "null"
    self.kinds[i] = field.is_changed and "computed" or source.kinds[field.column]
    if field.column then by_column[source_table.columns[field.column]] = column end
  end
  for i, key in ipairs(source_table.keys) do result.keys[i] = by_column[key] or false end
  for _, key in ipairs(result.keys) do
    if not key then result.keys = {} end -- Without its key, the table is compared as a set of whole rows.
  end
  return result, self
end

return M
