-- Maps a source's column types to PostgreSQL types, spelled as format_type() spells them, and back.

local M <const> = {}

local NUMERIC_PRECISION_MAX <const> = 1000
local SQL_TYPE_BY_PORTABLE_TYPE <const> = {
  boolean = "boolean", bytes = "bytea", date = "date", uuid = "uuid", duration = "interval",
}

local function quote_name(name) return '"' .. name:gsub('"', '""') .. '"' end

-- Returns the quoted name of an enum type, in the same form as the field `declared` in target_table.lua.
local function enum_name(enum) return ("%s.%s"):format(quote_name(enum.schema), quote_name(enum.name)) end

local function integer_type(column)
  local bits <const> = column.bits + (column.unsigned and 1 or 0)
  return bits <= 16 and "smallint" or bits <= 32 and "integer" or bits <= 64 and "bigint" or "numeric(20,0)"
end

---@param column myco.table_schema.column
---@param description myco.table_schema
---@return string
function M.type_of(column, description)
  local type <const> = column.type
  if description.engine == "postgres" and column.native then return column.native end
  if column.postgres then return column.postgres end
  if column.enum then return enum_name(column.enum) end
  if type == "array" then return M.type_of(column.element, description) .. "[]" end
  if type == "integer" then return integer_type(column) end
  if type == "float" then return column.bits == 32 and "real" or "double precision" end
  if type == "decimal" then
    local is_bounded <const> = column.precision and column.precision <= NUMERIC_PRECISION_MAX
    return is_bounded and ("numeric(%d,%d)"):format(column.precision, column.scale) or "numeric"
  end
  if type == "time" or type == "timestamp" then
    return ("%s(%d) %s time zone"):format(type, column.precision, column.zone and "with" or "without")
  end
  -- MariaDB keeps JSON as text, including key order and duplicates, which the type json preserves and jsonb does not.
  if type == "json" then return description.engine == "mariadb" and not column.is_cast and "json" or "jsonb" end
  if type == "text" and (column.length or 0) > 0 then return ("character varying(%d)"):format(column.length) end
  return SQL_TYPE_BY_PORTABLE_TYPE[type] or "text"
end

local PORTABLE_TYPE_BY_SQL_TYPE <const> = {
  smallint = { type = "integer", bits = 16 }, integer = { type = "integer", bits = 32 },
  bigint = { type = "integer", bits = 64 }, real = { type = "float", bits = 32 },
  ["double precision"] = { type = "float", bits = 64 }, numeric = { type = "decimal" }, text = { type = "text" },
  ["character varying"] = { type = "text" }, bytea = { type = "bytes" }, date = { type = "date" },
  json = { type = "json" }, jsonb = { type = "json" },
}

---@param sql string
---@return myco.described_table.type
function M.parse(sql)
  if PORTABLE_TYPE_BY_SQL_TYPE[sql] then return PORTABLE_TYPE_BY_SQL_TYPE[sql] end
  if sql:find "%[%]$" then return { type = "array", element = M.parse(sql:sub(1, -3)) } end
  local precision <const>, scale <const> = sql:match "^numeric%((%d+),(%-?%d+)%)$"
  if precision then return { type = "decimal", precision = tonumber(precision), scale = tonumber(scale) } end
  local length <const> = sql:match "^character varying%((%d+)%)$"
  if length then return { type = "text", length = tonumber(length) } end
  local time_type <const>, digits <const>, zone <const> = sql:match "^(time%a*)%(?(%d?)%)? (%a+) time zone$"
  if time_type then return { type = time_type, precision = tonumber(digits) or 6, zone = zone == "with" } end
  return { type = "text", is_special = true }
end

M.quote_name, M.enum_name = quote_name, enum_name

return M
