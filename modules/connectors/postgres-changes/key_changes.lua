-- A table whose key changes is copied again, once the stream has reached the check of its definition. A SQL destination
-- can change its key only with that copy, and can apply no changes that have another key. Until the copy is scheduled,
-- the source therefore withholds the table's new description, and skips the changes that the copy will include.

local catalog <const> = require "connectors.postgres-changes.catalog"

local M <const> = {}

local SQL_ENGINES <const> = { postgres = true, mysql = true, sqlite = true }

local function key_text(schema)
  return (schema.key:gsub("%d+", function(number)
    return ("%s %q"):format(number, catalog.column_name(schema, tonumber(number)) or "")
  end))
end

--- Marks a stored definition if the table now has another key, or a key column has another name.
---@param handle connectors.changes.handle
---@param schema connectors.changes.schema
---@param current connectors.changes.schema?
function M.compare(handle, schema, current)
  if not current or schema.has_new_key or key_text(current) == key_text(schema) then return end
  schema.has_new_key, handle.is_unsaved, handle.next_check_ms = true, true, 0
end

--- Calls M.compare() for some tables, with their definitions in the catalog.
---@param handle connectors.changes.handle
---@param schemas connectors.changes.schema[]
---@return true?
---@return string? message
---@return string? code
function M.compare_with_catalog(handle, schemas)
  if not schemas[1] then return true end
  local current <const>, message, code = catalog.read_definitions(handle.control, handle.state.publication, schemas)
  if not current then return nil, message, code end
  for _, schema in ipairs(schemas) do M.compare(handle, schema, current[schema.oid]) end
  return true
end

--- Returns whether a table's key has changed, and its copy has not been scheduled yet.
---@param handle connectors.changes.handle
---@param name string
---@return boolean?
function M.is_pending(handle, name)
  local schema <const> = handle.state and handle.state.schemas[name]
  return schema and schema.has_new_key
end

--- Returns whether the copy after a key change takes the place of a table's changes.
---@param handle connectors.changes.handle
---@param name string
---@return boolean
function M.skips_changes(handle, name)
  local may_skip <const> = M.is_pending(handle, name) and handle.options.copy and handle.context.linked
  for _, step in ipairs(may_skip and handle.context.linked() or {}) do
    if SQL_ENGINES[step.kind] and step.options.changes then return true end
  end
  return false
end

return M
