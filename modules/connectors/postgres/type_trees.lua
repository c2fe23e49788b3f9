-- Resolves the types of columns to the trees with which encode_value.c checks their values. A domain becomes its base
-- type. An array, a range, a composite type and a geometric shape have the types of their parts as children.

local M <const> = {}

---@class connectors.postgres.type_tree
---@field name string The name in pg_type if the type is built in or citext, or else "".
---@field category string pg_type.typcategory
---@field kind string See `enum pg_column_kind` in postgres.h.
---@field size integer?
---@field parts connectors.postgres.type_tree[]?

-- The encoder's kind and size for each type. Values of all other types are sent as text, which the server parses.
local ENCODING_BY_TYPE <const> = {
  int2 = { "integer", 2 }, int4 = { "integer", 4 }, int8 = { "integer", 8 }, numeric = { "numeric" },
  float4 = { "float", 4 }, float8 = { "float", 8 }, bytea = { "bytes" }, json = { "json" }, jsonb = { "json", 1 },
  date = { "date" }, time = { "time" }, timetz = { "time_zone" }, timestamp = { "timestamp" }, money = { "money" },
  timestamptz = { "timestamp_zone" }, interval = { "interval" }, name = { "name", 63 }, char = { "name", 1 },
}
local KIND_BY_CATEGORY <const> = { A = "array", R = "bounds", C = "composite" }
-- The bits of an interval's modifier for the fields from second to year.
local INTERVAL_FIELD_BITS <const> = { 28, 27, 26, 19, 17, 18 }

-- Selects the given types and all types inside them. The parts of a multirange are the bounds of its ranges.
local TYPES_SQL <const> = [[
with recursive parts(parent, place, id, modifier) as (select 0::oid, 0, unnest('{%s}'::oid[]), -1
  union select t.oid, p.* from parts join pg_type t on t.oid = id, lateral (
    select 0, typbasetype, typtypmod where typtype = 'd'
    union all select 0, typelem, null where typtype <> 'd' and typcategory = 'A'
    union all select 0, rngsubtype, -1 from pg_range r
      where typcategory = 'R' and (rngtypid = t.oid or to_jsonb(r) ->> 'rngmultitypid' = t.oid::text)
    union all select attnum, atttypid, atttypmod from pg_attribute
      where attrelid = typrelid and attnum > 0 and not attisdropped) p)
select parent, id, modifier, typcategory, typtype = 'd',
  case when typnamespace = 'pg_catalog'::regnamespace or typname = 'citext' then typname else '' end,
  case when typname = 'money' then scale(0::money::numeric)
    + 256 * ascii(case when 1000.5::money::text ~ ',5|1[.]00' then ',' else '.' end) end
from parts join pg_type on oid = id order by place]]

local function size_from_modifier(name, modifier)
  if name == "numeric" then return modifier < 4 and -1 or modifier - 4 end
  if name == "varchar" or name == "bpchar" then return modifier < 4 and 0 or modifier - 4 end
  if name:find "^time" then return modifier < 0 and 6 or modifier end
  for i, bit in ipairs(name == "interval" and INTERVAL_FIELD_BITS or {}) do
    if modifier >> bit & 1 == 1 then return i > 1 and 5 + i or math.max(0, 6 - (modifier & 0xffff)) end
  end
  return (ENCODING_BY_TYPE[name] or {})[2]
end

local function build_tree(types, parts, id, modifier)
  local category <const>, is_domain <const>, name <const>, money_format <const> = table.unpack(types[id], 4, 7)
  local children <const> = {}
  for i, part in ipairs(parts[id] or {}) do -- An array's modifier applies to its elements.
    children[i] = build_tree(types, parts, part[2], tonumber(part[3]) or modifier)
  end
  if is_domain == "t" then return children[1] end
  local kind = children[1] and KIND_BY_CATEGORY[category] or (ENCODING_BY_TYPE[name] or { "text" })[1]
  if category == "G" and name ~= "" then kind, children[1] = "bounds", { kind = "float", size = 8 } end
  return {
    name = name, category = category, kind = kind, parts = children[1] and children,
    size = tonumber(money_format) or size_from_modifier(name, modifier),
  }
end

--- Returns the tree of each column.
---@param session connectors.postgres.session
---@param columns string[][] Rows whose second and third values are the OID of a type and its modifier.
---@return connectors.postgres.type_tree[]?
---@return string? message
---@return string? code
function M.read(session, columns)
  local ids <const>, types <const>, parts <const>, trees <const> = {}, {}, {}, {}
  for i, column in ipairs(columns) do ids[i] = column[2] end
  local rows <const>, message, code = session:query(TYPES_SQL:format(table.concat(ids, ",")))
  if not rows then return nil, message, code end
  for _, row in ipairs(rows) do
    types[row[2]], parts[row[1]] = row, parts[row[1]] or {}
    table.insert(parts[row[1]], row)
  end
  for i, column in ipairs(columns) do
    if not types[column[2]] then return nil, ("the type of %s was dropped"):format(column[1]), "EUNAVAILABLE" end
    trees[i] = build_tree(types, parts, column[2], tonumber(column[3]))
  end
  return trees
end

return M
