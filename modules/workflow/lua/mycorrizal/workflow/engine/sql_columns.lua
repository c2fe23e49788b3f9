-- Makes a step read the columns of a SQL source as the source does. Expressions compare a marked value by the rules of
-- SQL (REC_SQL_COLUMN in record/batch.h). Other differences cause a warning, and a column without values is an error.

local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local sql_differences <const> = require "mycorrizal.workflow.definition.sql_differences"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

local GENERATED <const> = "PostgreSQL does not send the generated column %s, so the step would read null: add an "
  .. "earlier `compute` step that sets the field as the source does, to %s"
local MISSING <const> = "the condition or formula reads the field %s, which is null because the source does not send "
  .. "such a column%s"
local MATCHES_NULL <const> = "the condition can be true where the column %s is null, unlike in SQL: add `%s is not "
  .. "null and`, or `%s is null or` if you want these rows"

local IS_ENGINE <const> = { postgres = true, mysql = true, sqlite = true }

local function engine_of(source)
  local engine <const> = source.kind:match "^%a+"
  return IS_ENGINE[engine] and engine or nil
end

-- Adds to `origins`, for each SQL source from which a field reaches `step`, the field's name there. It is uncertain if
-- a step in between may have changed the values.
local function trace(step, field, is_certain, origins)
  for _, earlier in ipairs(step.after) do
    if earlier.role == "source" then
      local is_column <const> = table_schema.field(field) == field
      if is_column and (engine_of(earlier) or earlier.options.as == "debezium") then
        origins[earlier] = { name = field, is_certain = is_certain }
      end
    elseif replica_paths.passes_records(earlier) and not step_inputs.of(earlier).derives[field] then
      local effect <const>, old_name = step_effects.of(earlier), field
      for from, to in pairs(effect.renamed or {}) do old_name = to == field and from or old_name end
      local may_change <const> = (effect.converted or {})[field] ~= nil
        or effect.is_unknown and (not earlier.fn or step_inputs.mentions(earlier, field))
      trace(earlier, old_name, is_certain and not may_change, origins)
    end
  end
  return origins
end

local function find_column(description, field, fold)
  for _, column in ipairs(description.columns) do
    local name <const> = table_schema.field_in(description, column.name)
    if name == field or fold and name:lower() == field:lower() then return column end
  end
end

--- What a step must observe for the records of one source.
---@class myco.workflow.sql_columns
---@field marked table<string, table<string, true>|false> For each field, the tables in which it is a char(n).
---@field nullable table<string, true> Fields in which a null can satisfy a condition.
---@field problems table<string, string> Why the step cannot run, by table.
---@field warnings string[]

local function examine_use(result, use, source, origin, schemas)
  local field <const>, engine <const> = step_inputs.root(use.field), engine_of(source)
  local is_missing, spelling = origin.is_certain and not use.field:find(".", 1, true), nil
  local is_complete = next(schemas) ~= nil
  result.marked[field] = result.marked[field] or false
  for name, description in pairs(schemas) do
    local column <const> = find_column(description, origin.name)
    local native <const> = column and column.native or ""
    if native == "bpchar" or native:find "^character%(%d+%)$" then
      result.marked[field] = result.marked[field] or {}
      result.marked[field][name] = true
    end
    if origin.is_certain and field == use.field then
      result.warnings[#result.warnings + 1] = column and sql_differences.of(use, engine, column) or nil
      result.nullable[field] = result.nullable[field] or use.matches_null and not (column or {}).not_null or nil
    end
    is_missing, is_complete = is_missing and not column, is_complete and not description.is_partial
    spelling = spelling or find_column(description, origin.name, true)
  end
  if is_missing and (is_complete or spelling) then
    table.insert(result.warnings, MISSING:format(field, spelling and ". The column is spelled " .. spelling.name or ""))
  end
end

-- A function that names a generated column may compute it, and a renamed one may be generated in the destination.
local function examine_generated(result, step, source, schemas)
  local inputs <const>, effect <const> = step_inputs.of(step), step_effects.of(step)
  for name, description in pairs(schemas) do
    for field in pairs(inputs.reads) do
      local origin <const> = trace(step, field, true, {})[source]
      local column <const> = origin and find_column(description, origin.name)
      local problem <const> = column and column.generated and GENERATED:format(column.name, column.generated)
      if problem and origin.is_certain then result.problems[name] = problem end
    end
    for _, column in ipairs((step.fn or effect.renamed) and description.columns or {}) do
      local origin <const> = column.generated and step_inputs.mentions(step, column.name)
        and trace(step, column.name, true, {})[source]
      if origin and origin.is_certain then
        table.insert(result.warnings, GENERATED:format(column.name, column.generated))
      end
    end
  end
end

--- Compares what a step reads with the descriptions of a source's tables.
---@param step myco.workflow.step
---@param source myco.workflow.step
---@param schemas table<string, myco.table_schema>
---@return myco.workflow.sql_columns
function M.examine(step, source, schemas)
  local result <const> = { marked = {}, nullable = {}, problems = {}, warnings = {} }
  for _, use in ipairs(sql_differences.uses(step)) do
    local origin <const> = trace(step, step_inputs.root(use.field), true, {})[source]
    if origin then examine_use(result, use, source, origin, schemas) end
  end
  examine_generated(result, step, source, schemas)
  return result
end

--- Marks the columns of a batch that is about to enter the step.
---@param columns myco.workflow.sql_columns
---@param batch myco.record.batch|any
function M.mark(columns, batch)
  for field, padded in pairs(columns.marked) do batch:mark_column(field, padded) end
end

--- Returns the first warning about a step that needs no description of the tables, or nil.
---@param step myco.workflow.step
---@return string?
function M.warning(step)
  for _, use in ipairs(step.role == "transform" and sql_differences.uses(step) or {}) do
    for source, origin in pairs(trace(step, use.field, true, {})) do
      local message <const> = origin.is_certain and not use.field:find(".", 1, true)
        and sql_differences.of(use, engine_of(source))
      if message then return message end
    end
  end
end

local function warn_of_nulls(columns, batch, pass)
  for field in pairs(columns.nullable) do
    for row, value in pairs(batch:column(field)) do
      if not value and pass.operations[row] ~= "delete" and pass.operations[row] ~= "truncate" then
        pass.warn(MATCHES_NULL:format(field, field, field))
        columns.nullable[field] = nil
      end
    end
  end
end

local function reads_columns(step)
  local is_relevant <const> = step.fn or step.kind == "rename"
  for source in pairs(is_relevant and trace(step, "", true, {}) or {}) do
    if source.kind == "postgres-changes" then return true end
  end
  for field in pairs(step_inputs.of(step).reads) do
    if next(trace(step, field, true, {})) then return true end
  end
  return false
end

--- Returns the guard of a step that reads columns of a SQL source, or nil for other steps.
---@param step myco.workflow.step
---@return myco.workflow.change_guard?
function M.guard(step)
  if not reads_columns(step) then return nil end
  local latest <const> = {}
  return function(batch, pass)
    if not pass.source then return nil end
    if not latest[pass.source] or latest[pass.source].schemas ~= pass.schemas then
      latest[pass.source] = { schemas = pass.schemas, columns = M.examine(step, pass.source, pass.schemas or {}) }
      for _, message in ipairs(latest[pass.source].columns.warnings) do pass.warn(message) end
    end
    local columns <const>, problems <const> = latest[pass.source].columns, {}
    M.mark(columns, batch)
    warn_of_nulls(columns, batch, pass)
    for row, name in pairs(next(columns.problems) and batch:column "_table" or {}) do
      problems[row] = columns.problems[name]
    end
    return nil, problems
  end
end

return M
