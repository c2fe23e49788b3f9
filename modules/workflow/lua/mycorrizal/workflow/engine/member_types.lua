-- Follows the Parquet types inside structs and lists through the steps that change or extract their members. They are
-- only preferences: a destination infers the type of each part whose values do not fit, and of each further member.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local parquet_types <const> = require "mycorrizal.connector.parquet_types"

local M <const> = {}

---@alias myco.workflow.member_types table<string, myco.parquet_type> By the name of a top-level field.

local function find_member(type, name)
  for i, member in ipairs(parquet_types.members(type)) do
    if member.name == name then return member, i end
  end
  return nil
end

-- A name that contains dots takes precedence over a path, as it does in records.
local function member_at(type, path)
  local member <const>, first <const>, rest <const> = find_member(type, path), path:match "^(.-)%.(.+)$"
  return member or first and member_at(find_member(type, first), rest)
end

-- Returns a copy of a struct's type in which the member at `path` is replaced, added or (with nil) removed.
local function with_member(type, path, member)
  local name, rest = path:match "^(.-)%.(.+)$"
  if not name or find_member(type, path) then name, rest = path, nil end
  local members <const>, old <const>, index <const> = merge_tables(parquet_types.members(type)), find_member(type, name)
  if rest then member = with_member(old, rest, member) end
  if member then
    members[index or #members + 1] = merge_tables(member, { name = name })
  elseif index then
    table.remove(members, index)
  end
  return parquet_types.struct(members)
end

-- Returns the type that a path refers to and, if that is inside a field, the field's name and the rest of the path.
local function resolve(types, path)
  local field <const>, rest <const> = path:match "^(.-)%.(.+)$"
  if types[path] or not field then return types[path] end
  return member_at(types[field], rest), field, rest
end

--- Returns the types of the fields whose members a step changes, and of those that it makes from members.
---@param effect myco.workflow.step_effect
---@param types myco.workflow.member_types The types before the step.
---@return myco.workflow.member_types
function M.changed_by(effect, types)
  local changed <const> = {}

  local function replace(path, member)
    local old <const>, field <const>, rest <const> = resolve(types, path)
    if field and old then changed[field] = with_member(changed[field] or types[field], rest, member) end
  end

  local function extract(name, type) changed[name] = type and parquet_types.as_field(type) end

  -- A step that writes to a path adds a top-level field, and leaves the struct as it is.
  for _, paths in pairs { effect.assigned, effect.removed, effect.renamed } do
    for path in pairs(paths) do
      local field <const> = select(2, resolve(types, path))
      if field then changed[field] = types[field] end
    end
  end
  for path in pairs(effect.converted or {}) do replace(path, parquet_types.UNKNOWN) end
  for path in pairs(effect.removed or effect.renamed or effect.consumed or {}) do replace(path, nil) end
  for path, name in pairs(effect.renamed or {}) do
    local member <const>, field <const> = resolve(types, path)
    if field then extract(name, member) end
  end

  local split <const> = effect.split
  local list <const>, parent <const> = resolve(types, split and split.field or "")
  local element <const> = split and parquet_types.element(list)
  if not element then return changed end
  local spread <const> = split.spread and parquet_types.members(element) or {}
  if spread[1] or split.into then replace(split.field, nil) end
  for _, member in ipairs(spread) do extract(member.name, member) end
  if spread[1] then return changed end
  if parent and not split.into then replace(split.field, element) else extract(split.into or split.field, element) end
  return changed
end

--- Adds a declaration whose name is a path to the type of the field that contains it, if that can be a struct.
---@param type myco.parquet_type? The type of the field, if it is known.
---@param path string The path inside the field.
---@param column myco.table_schema.column
---@return myco.parquet_type
function M.declare(type, path, column)
  if type and type.id ~= parquet_types.UNKNOWN.id and not parquet_types.members(type)[1] then return type end
  return with_member(type, path, parquet_types.of_column(column))
end

return M
