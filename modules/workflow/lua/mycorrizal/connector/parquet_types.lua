-- Converts between column descriptions (table_schema.lua) and the packed types of modules/parquet/column_type.h.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

---@class myco.parquet_type
---@field id integer
---@field name string?
---@field flags integer?
---@field precision integer?
---@field scale integer?
---@field children myco.parquet_type[]?

-- These IDs and flags must match `enum duck_type` and the flags in modules/parquet/column_type.h.
local UNKNOWN_TYPE <const>, FLOAT_TYPE <const>, DOUBLE_TYPE <const>, TIMESTAMP_TYPE <const> = 0, 10, 11, 12
local TEXT_TYPE <const>, DECIMAL_TYPE <const>, LIST_TYPE <const>, STRUCT_TYPE <const> = 17, 19, 24, 25
local TIMESTAMP_MS_TYPE <const>, TIMESTAMP_NS_TYPE <const> = 21, 22
local TYPE_ID_BY_SIMPLE_KIND <const> = { boolean = 1, date = 13, time = 14, bytes = 18, uuid = 27 }
local SIGNED_TYPE_IDS <const> = { [8] = 2, [16] = 3, [24] = 4, [32] = 4, [64] = 5 }
local UNSIGNED_TYPE_ID_BY_BITS <const> = { [8] = 6, [16] = 7, [24] = 8, [32] = 8, [64] = 9 }
local UTC_FLAG <const>, JSON_FLAG <const>, ANY_ZONE_FLAG <const>, EXACT_FLAG <const> = 1, 2, 8, 16
local PUBLISHED_FLAG <const>, ASSUME_UTC_FLAG <const>, BASE64_FLAG <const> = 32, 64, 128
local DECIMAL_PRECISION_MAX <const> = 38
local PACKED_FORMAT <const> = ">BBBBs4I4"

--- The type of a column or a member whose values decide.
M.UNKNOWN = { id = UNKNOWN_TYPE }

-- Packs a type with its own children, or with the given packed ones.
local function pack_type(name, type, children)
  children = children or {}
  for i, child in ipairs(type.children or {}) do children[i] = pack_type(child.name, child) end
  return PACKED_FORMAT:pack(type.id, type.flags or 0, type.precision or 0, type.scale or 0, name, #children)
    .. table.concat(children)
end

--- Returns the type for a column that is not an array.
---@param column myco.table_schema.column
---@return myco.parquet_type
function M.of_column(column)
  local kind <const> = column.type
  if kind == "integer" then
    return { id = (column.unsigned and UNSIGNED_TYPE_ID_BY_BITS or SIGNED_TYPE_IDS)[column.bits or 64] or UNKNOWN_TYPE }
  end
  if kind == "float" then return { id = column.bits == 32 and FLOAT_TYPE or DOUBLE_TYPE } end
  if kind == "timestamp" then
    local any_zone <const> = ANY_ZONE_FLAG | (column.is_declared and ASSUME_UTC_FLAG or 0)
    return { id = TIMESTAMP_TYPE, flags = column.is_loose and any_zone or column.zone and UTC_FLAG or nil }
  end
  if kind == "json" then return { id = TEXT_TYPE, flags = JSON_FLAG } end
  if kind ~= "decimal" then return { id = TYPE_ID_BY_SIMPLE_KIND[kind] or TEXT_TYPE } end
  -- If the precision is unknown or too large, it is left out, and the values decide the scale.
  if not column.precision or column.precision > DECIMAL_PRECISION_MAX then return { id = DECIMAL_TYPE } end
  return { id = DECIMAL_TYPE, precision = column.precision, scale = column.scale }
end

--- Packs the type of a column. Without a description, the type is unknown.
---@param name string
---@param column myco.table_schema.column?
---@return string
function M.pack_column(name, column)
  if not column then return pack_type(name, M.UNKNOWN) end
  if column.parquet then return pack_type(name, column.parquet) end
  if column.type == "array" then
    local element <const> = M.of_column(column.element)
    if element.id == DECIMAL_TYPE and not element.precision then return M.pack_column(name) end
    return pack_type(name, { id = LIST_TYPE }, { pack_type("", element) })
  end
  local type <const> = M.of_column(column)
  if column.is_declared and not column.is_loose then type.flags = (type.flags or 0) | EXACT_FLAG end
  return pack_type(name, type)
end

--- Packs the type of a file.
---@param columns string[] Results of pack_column().
---@return string
function M.pack_file(columns) return pack_type("", { id = STRUCT_TYPE }, columns) end

--- Returns the type of a struct, which is unknown if it has no members.
---@param members myco.parquet_type[]
---@return myco.parquet_type
function M.struct(members) return members[1] and { id = STRUCT_TYPE, children = members } or M.UNKNOWN end

--- Returns the members of a struct. Other types have none.
---@param type myco.parquet_type?
---@return myco.parquet_type[]
function M.members(type) return type and type.id == STRUCT_TYPE and type.children or {} end

--- Returns the type of the elements of a list, or nil for any other type.
---@param type myco.parquet_type?
---@return myco.parquet_type?
function M.element(type) return type and type.id == LIST_TYPE and type.children[1] or nil end

--- Returns the type of a member that has become a field. Its values still have their JSON form.
---@param type myco.parquet_type
---@return myco.parquet_type
function M.as_field(type)
  return type.id == TYPE_ID_BY_SIMPLE_KIND.bytes and merge_tables(type, { flags = BASE64_FLAG }) or type
end

-- Returns the type at `pos`, and the position after it.
local function unpack_type(packed, pos)
  local type <const> = { children = {} }
  local count
  type.id, type.flags, type.precision, type.scale, type.name, count, pos = PACKED_FORMAT:unpack(packed, pos)
  for i = 1, count do type.children[i], pos = unpack_type(packed, pos) end
  return type, pos
end

local function has_struct(type)
  for _, child in ipairs(type.children) do
    if has_struct(child) then return true end
  end
  return type.id == STRUCT_TYPE
end

--- Returns the declaration that binds later files to the types of an existing one. It omits structs, because a further
--- key can be told from a change of type only with the statistics of the earlier values.
---@param packed string The file's type, from the Parquet reader.
---@param is_optional boolean? The types apply only if the values fit them.
---@return string
function M.as_published(packed, is_optional)
  local columns <const> = {}
  for _, type in ipairs(unpack_type(packed, 1).children) do
    type.flags = type.flags | (is_optional and 0 or PUBLISHED_FLAG)
    if not has_struct(type) then columns[#columns + 1] = pack_type(type.name, type) end
  end
  return M.pack_file(columns)
end

--- Returns the name of a column that has different types in two files, apart from the members of structs.
---@param packed string
---@param other_packed string
---@return string?
function M.find_conflict(packed, other_packed)
  local others <const> = {}
  for _, type in ipairs(unpack_type(other_packed, 1).children) do others[type.name] = type end
  for _, type in ipairs(unpack_type(packed, 1).children) do
    local other <const> = others[type.name]
    if other and other.id ~= UNKNOWN_TYPE and type.id ~= UNKNOWN_TYPE and not (has_struct(type) and has_struct(other))
      and pack_type("", type) ~= pack_type("", other) then return type.name end
  end
  return nil
end

local function portable_type(type)
  local id <const> = type.id
  if type.children[1] or type.flags & JSON_FLAG ~= 0 then return { type = "json" } end
  if id >= SIGNED_TYPE_IDS[8] and id <= UNSIGNED_TYPE_ID_BY_BITS[64] then
    return { type = "integer", bits = 8 << (id - SIGNED_TYPE_IDS[8]) % 4, unsigned = id > SIGNED_TYPE_IDS[64] or nil }
  end
  if id == FLOAT_TYPE or id == DOUBLE_TYPE then return { type = "float", bits = id == FLOAT_TYPE and 32 or 64 } end
  if id == DECIMAL_TYPE then return { type = "decimal", precision = type.precision, scale = type.scale } end
  if id == TIMESTAMP_TYPE or id == TIMESTAMP_MS_TYPE or id == TIMESTAMP_NS_TYPE then
    return { type = "timestamp", precision = 6, zone = type.flags & UTC_FLAG ~= 0 or nil }
  end
  for kind, simple_id in pairs(TYPE_ID_BY_SIMPLE_KIND) do
    if id == simple_id then return { type = kind, precision = kind == "time" and 6 or nil } end
  end
  return { type = "text", is_loose = id ~= TEXT_TYPE or nil }
end

--- Describes the columns of a Parquet file.
---@param packed string The file's type, from the Parquet reader.
---@return myco.table_schema.column[]
function M.describe(packed)
  local columns <const> = {}
  for i, type in ipairs(unpack_type(packed, 1).children) do
    columns[i] = portable_type(type)
    columns[i].name, columns[i].parquet = type.name, type
  end
  return columns
end

return M
