-- Repeats on a shadow (shadow_tables.lua) what the workflow or the user has altered in its destination table.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

local function definition_of(column) return column.declared .. (column.not_null and " not null" or "") end

--- Returns the names of a table's key columns, in the order of its columns.
---@param target myco.table_adapter.target
---@return string[]
function M.key_of(target)
  local key <const> = {}
  for _, column in ipairs(target.columns) do key[#key + 1] = column.key and column.name or nil end
  return key
end

--- Returns the definition of each column.
---@param target myco.table_adapter.target
---@return table<string, string>
function M.types_of(target)
  local types <const> = {}
  for _, column in ipairs(target.columns) do types[column.name] = definition_of(column) end
  return types
end

-- Returns the change that makes the shadow's column `old` like `column`, or false if it has already been changed. A
-- column becomes text through relax(), which converts its values as it did in the destination table.
local function change_column(adapter, old, column)
  if old.declared ~= column.declared and (column.declared == "text" or column.declared:find "^long") then
    local is_relaxed <const>, message, code = adapter.dialect.relax(adapter, old)
    if is_relaxed ~= false then return is_relaxed and false, message, code end
  end
  return { name = old.name, column = old, type = column.declared, drops_not_null = not (column.not_null or old.key) }
end

local function alter_table(tables, target, shadow, name, key)
  local adapter <const> = tables.new_adapter(merge_tables(tables.options, { table = name, key = key }))
  local ok <const>, message, code = adapter:load()
  if not ok then return nil, message, code end
  adapter.target.origin = name
  local old_columns <const>, changes <const> = {}, {}
  for _, column in ipairs(adapter.target.columns) do old_columns[column.name] = column end
  for _, column in ipairs(target.columns) do
    local old <const> = old_columns[column.name]
    local change, err, err_code = not old and { name = column.name, type = column.declared, source = column }, nil, nil
    if old and shadow.types[column.name] ~= definition_of(column) then
      change, err, err_code = change_column(adapter, old, column)
    end
    if change == nil then return nil, err, err_code end
    changes[#changes + 1], old_columns[column.name] = change or nil, nil
  end
  for _, old in pairs(old_columns) do -- The destination table no longer has these columns.
    if old.not_null and shadow.types[old.name] then
      changes[#changes + 1] = { name = old.name, column = old, drops_not_null = true }
    end
  end
  if not changes[1] then return true end
  return adapter.dialect.alter(adapter, changes)
end

--- Alters the tables of a shadow if the destination table has changed, and updates `shadow.types`.
---@param tables myco.workflow.tables
---@param target myco.table_adapter.target
---@param shadow myco.shadow
---@return true?
---@return string? message
---@return string? code
function M.follow(tables, target, shadow)
  if not deep_equal(M.key_of(target), shadow.key) then
    return nil, ("the key of table %s has changed during its copy: copy the table again with `mycorrizal workflow "
      .. "resync`"):format(shadow.table), "EINVAL"
  end
  local types <const> = M.types_of(target)
  if deep_equal(types, shadow.types) then return true end
  local ok, message, code = alter_table(tables, target, shadow, shadow.name, shadow.key)
  if ok and shadow.deleted then ok, message, code = alter_table(tables, target, shadow, shadow.deleted, {}) end
  if not ok then return nil, message, code end
  shadow.types = types
  return true
end

return M
