-- Describes the columns of a SQLite result by their declared types (connector/table_schema.lua). Every type is loose,
-- because SQLite can store any value in any column.

local M <const> = {}

-- The first pattern that matches decides, as in https://www.sqlite.org/datatype3.html. Dates have no entry, because
-- applications store them as strings or as numbers.
local TYPE_PATTERNS <const> = {
  { "^bool", "boolean" }, { "int", "integer" }, { "char", "text" }, { "clob", "text" }, { "text", "text" },
  { "blob", "bytes" }, { "real", "float" }, { "floa", "float" }, { "doub", "float" }, { "^numeric", "float" },
  { "^decimal", "float" },
}

local function describe_column(name, declared_type)
  for _, entry in ipairs(TYPE_PATTERNS) do
    if declared_type:lower():find(entry[1]) then return { name = name, type = entry[2], bits = 64, is_loose = true } end
  end
  return nil
end

--- Returns the columns whose declared types are known.
---@param columns table<integer|string, string> A result of Session:columns().
---@return myco.table_schema.column[]
function M.describe_columns(columns)
  local described <const> = {}
  for _, name in ipairs(columns) do described[#described + 1] = describe_column(name, columns[name]) end
  return described
end

return M
