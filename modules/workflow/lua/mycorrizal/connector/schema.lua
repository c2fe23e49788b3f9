-- The options of SQL destinations, and helpers for the names of their tables and columns.

local casts <const> = require "mycorrizal.connector.casts"
local core <const> = require "mycorrizal.core"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"

local M <const> = {}

M.OPTIONS = {
  table = {
    type = "string", essential = true,
    doc = "table to write to. It is optional only for change records (CDC), which by default go to a table named like "
      .. "their source table",
  },
  tables = {
    type = "table",
    doc = "map from source table names or patterns to destination table names for change records (CDC), such as { "
      .. '["shop.orders"] = "sales", ["shop.*"] = "public.*" }',
  },
  key = {
    type = "list",
    doc = "key columns for upserts; they must have a unique index. A record whose key already exists updates that row "
      .. "(default: ordinary records are inserted, and change records use the table's primary key)",
  },
  changes = {
    type = "boolean", default = true,
    doc = "apply records that have an _op field as inserts, updates and deletes (CDC); with false, write them as "
      .. "ordinary records",
  },
  failures = {
    type = "string", choices = { "wait", "keep" },
    doc = "what to do with a record that the table rejects. 'wait' pauses the workflow until you fix the table. 'keep' "
      .. "stores the record as a failed record and continues; later records with the same key are stored as failed "
      .. "too. Change records (CDC) always use 'wait' (default: 'wait' if there is a key, otherwise 'keep')",
  },
  create = {
    type = "boolean", default = false, essential = true,
    doc = "create tables that do not exist: from the source's schema if the source describes it, otherwise from the "
      .. "first records",
  },
  casts = casts.OPTION,
  columns = {
    type = "string", choices = { "stop", "add", "ignore" },
    doc = "what to do when the table has no column for a field, or the column is too narrow for the value (default: "
      .. "'add' if `create` is set, otherwise 'stop')",
  },
}

-- Returns whether a step is certain to output change records (CDC): a CDC source, or a `filter` after such steps.
local function outputs_change_records(step)
  if step.side then return step.side.tells_changes or false end
  if step.kind ~= "filter" then return false end
  for _, upstream in ipairs(step.after) do
    if not outputs_change_records(upstream) then return false end
  end
  return true
end

--- Rejects invalid casts and mappings, and failures = "keep" for change records. Returns the option and the reason.
---@param step myco.workflow.step
---@return string? option
---@return string? message
function M.check(step)
  local mistake = casts.check(step.options.casts, step.kind)
  if mistake then return "casts", mistake end
  mistake = table_mapping.check(step.options.tables)
  if mistake then return "tables", mistake end
  if step.options.failures ~= "keep" or not step.options.changes then return nil end
  for _, upstream in ipairs(step.after) do
    if outputs_change_records(upstream) then
      return "failures", ("%s produces change records (CDC), which must be applied in order and cannot be skipped: "
        .. "remove the `failures` option"):format(upstream.name)
    end
  end
end

--- Returns the error message for a field that has no column.
---@param target myco.table_adapter.target
---@param name string
---@return string
function M.no_column(target, name)
  local names = {}
  for i, column in ipairs(target.columns) do names[i] = column.name end
  local closest_name = core.nearest(names, name)
  return ("table %s has no column '%s'%s"):format(target.table, name,
    closest_name and (": did you mean '%s'?"):format(closest_name) or "; its columns are " .. table.concat(names, ", "))
end

--- Returns the error message for a table that does not exist.
---@param names string[] the names of the existing tables
---@param name string
---@return string
function M.no_table(names, name)
  local closest_name = core.nearest(names, name)
  return ("there is no table '%s': %s"):format(name,
    closest_name and ("did you mean '%s'?")
      :format(closest_name) or "create the table, or set create = true to have it created automatically")
end

--- Splits a name into schema and table. Both may contain dots, so it prefers a split whose table exists, and then one
--- whose schema exists. In a tie, "a.b" is table b in schema a, and "a.b.c" is one table name.
---@param name string
---@param rank fun(schema: string?, table: string): integer?, string?, string? Returns 2 if the table exists, 1 if only
--- the schema exists, and otherwise 0.
---@return { schema: string?, table: string }?
---@return string? message
---@return string? code
function M.split_name(name, rank)
  local candidates <const> = {}
  for dot in name:gmatch "()%." do
    if dot > 1 and dot < #name then
      candidates[#candidates + 1] = { schema = name:sub(1, dot - 1), table = name:sub(dot + 1) }
    end
  end
  if not candidates[1] then return { table = name } end
  table.insert(candidates, #candidates == 1 and 2 or 1, { table = name })
  local best_candidate, best_rank = nil, -1
  for _, candidate in ipairs(candidates) do
    local score <const>, message, code = rank(candidate.schema, candidate.table)
    if not score then return nil, message, code end
    if score == 2 then return candidate end
    if score > best_rank then best_candidate, best_rank = candidate, score end
  end
  return best_candidate
end

--- Returns the names of the fields whose type is known, in order of first appearance.
---@param types table<string|integer, string> Lists the names and maps each to its type: { "id", id = "integer" }
---@return string[]
function M.typed(types)
  local names = {}
  for _, name in ipairs(types) do
    if types[name] ~= "null" then names[#names + 1] = name end
  end
  return names
end

-- An alias for a name from earlier releases, which third-party connectors may still use.
M.new = function(fields) return require("mycorrizal.connector.table_adapter").new(fields) end

return M
