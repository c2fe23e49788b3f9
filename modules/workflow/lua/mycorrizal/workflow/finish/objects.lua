-- Plans the indexes, check constraints and foreign keys of a destination. An object of the source is present if the
-- destination table has an equal one, or, across engines, one with its name: users may translate it by hand.

local core <const> = require "mycorrizal.core"
local find_named <const> = require "mycorrizal.connector.find_named"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"

local M <const> = {}

local KINDS <const> = { "index", "check", "foreign_key" }
local LABELS <const> = { index = "index", check = "check constraint", foreign_key = "foreign key" }
local HASH_LENGTH <const> = 8

local function with_hash(name, bytes_max)
  local stop <const> = math.min(#name, (bytes_max or math.huge) - HASH_LENGTH - 1)
  return ("%s_%s"):format(name:sub(1, utf8.offset(name, 0, stop + 1) - 1), core.hash(name):sub(1, HASH_LENGTH):lower())
end

-- Returns the names that an object may get, in order of preference. They do not depend on other objects.
local function candidate_names(plan, pair, object)
  local bytes_max <const>, prefixed <const> = plan.dialect.name_bytes_max, pair.target.name .. "_" .. object.name
  local function fit(name) return #name > (bytes_max or math.huge) and with_hash(name, bytes_max) or name end
  local is_legal <const> = plan.is_same_engine and plan.destination.connector == "mysql" -- It counts characters.
  return {
    is_legal and object.name or fit(object.name), fit(prefixed), with_hash(prefixed .. "_" .. pair.name, bytes_max),
  }
end

local function take_name(plan, taken, pair, kind, object)
  local namespaces <const>, names <const> = plan.dialect.namespaces(plan, pair.target, kind, object), object.candidates
  for i, name in ipairs(names) do
    local is_free = true
    for _, namespace in ipairs(namespaces) do is_free = is_free and not taken[namespace .. " " .. name:lower()] end
    if is_free or i == #names then
      for _, namespace in ipairs(namespaces) do taken[namespace .. " " .. name:lower()] = true end
      return name
    end
  end
end

local function translate_index(plan, pair, index)
  for i, part in ipairs(index.parts) do
    if part.column and not find_named(pair.target.columns, part.column) then
      return nil, ("the destination lacks the column %s"):format(part.column)
    elseif part.expression then
      local sql <const>, reason = plan:translate(pair, part.expression)
      if not sql then return nil, reason end
      index.parts[i] = merge_tables(part, { expression = sql })
    end
  end
  if not index.where then return index end
  local reason
  index.where, reason = plan:translate(pair, index.where)
  return index.where and index, reason
end

local function is_unique(source_table, columns)
  for _, index in ipairs(source_table.index) do
    local count = 0
    for _, part in ipairs(index.parts) do
      for _, name in ipairs(columns) do count = count + (part.column == name and 1 or 0) end
    end
    if index.is_unique and count == #index.parts and count == #columns then return true end
  end
  return false
end

-- Returns an object in the destination's terms, or nil and the reason.
local function translate(plan, pair, kind, source_object)
  local object <const> = merge_tables(source_object)
  object.parts = object.parts and merge_tables(object.parts)
  if object.special and not plan.is_same_engine then return nil, object.special .. " cannot be translated" end
  if kind == "index" then return translate_index(plan, pair, object) end
  if kind == "check" then
    object.expression, object.remark = plan:translate(pair, object.expression, true)
    return object.expression and object, object.remark
  end
  local parent <const> = plan.by_source[object.parent]
  if not parent then return nil, "the workflow does not copy its parent table " .. object.parent end
  if not plan.is_same_engine and not is_unique(parent.source, object.referenced) then
    return nil, "the columns that it refers to are not unique"
  end
  object.parent, object.parent_pair = parent.target.id, parent
  return object
end

-- Returns what makes two objects equal. Across engines, that is only what all of them can express.
local function signature(plan, kind, object)
  if kind == "foreign_key" then
    return table.concat({ table.concat(object.columns, "\0"), object.parent, table.concat(object.referenced, "\0"),
      plan.is_same_engine and object.options or object.actions }, "\n")
  end
  if plan.is_same_engine then return sql_syntax.fingerprint(object.definition) end
  if kind == "check" then return sql_syntax.fingerprint(object.expression) end
  local parts <const> = { tostring(object.is_unique == true), sql_syntax.fingerprint(object.where) }
  for _, part in ipairs(object.parts) do
    parts[#parts + 1] = (part.column or sql_syntax.fingerprint(part.expression)) .. (part.is_descending and "\0" or "")
  end
  return table.concat(parts, "\n")
end

local function key_of(index)
  local names <const> = {}
  for i, part in ipairs(index.parts) do names[i] = part.column or "" end
  return table.concat(names, "\0")
end

local function find_primary_key(indexes)
  for _, index in ipairs(indexes) do
    if index.is_primary then return index end
  end
end

local function find_by_name(list, names, is_matched)
  for _, name in ipairs(names) do
    local existing <const> = find_named(list, name)
    if existing and not is_matched[existing] then return existing end
  end
end

-- Between equal engines, an object that has the name of one in `reserved` is left for that one.
local function find_equal(plan, list, kind, object, is_matched, reserved)
  local wanted <const> = signature(plan, kind, object)
  for _, existing in ipairs(list) do
    local is_taken <const> = plan.is_same_engine and (is_matched[existing] or find_named(reserved, existing.name))
    local is_available <const> = not is_taken and not existing.name:find "^mycorrizal_cascade_"
    if is_available and signature(plan, kind, existing) == wanted then return existing end
  end
end

local function replaces_index_on(pair, column)
  for _, index in ipairs(pair.target.index) do
    if index.is_replaced and index.parts[1].column == column then return true end
  end
  return false
end

-- Servers refuse to change the type of a column that a foreign key uses, and to drop an index that it needs.
local function is_in_the_way(plan, pair, object)
  for i, name in ipairs(object.columns or {}) do
    local parent <const>, referenced <const> = object.parent_pair, object.referenced[i]
    if pair.retyped[name] or parent.retyped[referenced] or replaces_index_on(parent, referenced) then return true end
    if plan.destination.connector == "mysql" and replaces_index_on(pair, name) then return true end
  end
  return false
end

local function is_on_columns(pair, index)
  for _, part in ipairs(index.parts) do
    local column <const> = part.column and find_named(pair.target.columns, part.column)
    if not column or column.generated then return false end
  end
  return not index.where
end

-- Returns whether an index or a check of another engine is certainly not a translation of the source's: it uses a
-- column that the source has renamed or dropped, or it indexes other columns.
local function is_stale(pair, existing, object)
  if existing.parts and is_on_columns(pair, existing) and is_on_columns(pair, object) then
    return key_of(existing) ~= key_of(object) or not existing.is_unique ~= not object.is_unique
  end
  local words <const> = { "", sql_syntax.fingerprint(existing.expression or existing.where) }
  for _, part in ipairs(existing.parts or {}) do
    words[#words + 1] = part.column or sql_syntax.fingerprint(part.expression)
  end
  local text <const> = table.concat(words, " ") .. " "
  for _, column in ipairs(pair.target.columns) do
    local is_left_over <const> = not column.generated and not find_named(pair.source.columns, column.name)
    if is_left_over and text:find((" %s "):format(column.name), 1, true) then return true end
  end
  return false
end

local function create(plan, state, pair, kind, object, replaced)
  local source_name <const> = object.name
  object.name = replaced and replaced.name or take_name(plan, state.taken, pair, kind, object)
  local sql <const>, reason = plan.dialect.create(plan, pair, kind, object)
  if sql == nil then return plan:note(pair, LABELS[kind], source_name, reason) end
  if replaced then
    replaced.is_replaced = true
    plan:add(kind == "foreign_key" and "drop_foreign_key" or "drop", pair,
      ("drop the %s %s, to create it again"):format(LABELS[kind], replaced.name),
      plan.dialect.drop(plan, pair, kind, replaced))
  end
  if sql then plan:add(kind, pair, ("create the %s %s"):format(LABELS[kind], object.name), sql) end
  if reason then plan:note(pair, LABELS[kind], source_name, reason) end
  if object.name ~= source_name and not object.is_primary then
    plan:note(pair, "name", source_name, ("the %s is named %s, because the name is %s"):format(LABELS[kind],
      object.name, object.name == object.candidates[1] and "too long" or "in use"),
      { message = "these names are too long or in use", detail = ("%s is now %s"):format(source_name, object.name) })
  end
  if not plan.is_same_engine then
    object.name = source_name
    table.insert(state.planned, object)
  end
end

local function rename(plan, state, pair, kind, existing, source_object)
  local name <const> = source_object.name
  local sql <const> = plan.dialect.rename(pair, kind, existing, name)
  local choice <const> = merge_tables(existing, { candidates = { name, existing.name } })
  if sql and take_name(plan, state.taken, pair, kind, choice) == name then
    plan:add(kind, pair, ("rename the %s %s to %s"):format(LABELS[kind], existing.name, name), sql)
  else
    plan:note(pair, "name", name, ("the %s is named %s, because %s"):format(LABELS[kind], existing.name,
      sql and "the name is in use" or "the database cannot rename it"))
  end
end

-- Returns whether the source's primary key is present. Otherwise, it becomes a unique index beside any other key.
local function match_primary_key(plan, state, pair, object)
  local existing <const> = find_primary_key(pair.target.index)
  if not plan.is_same_engine then
    object.candidates = candidate_names(plan, pair, { name = pair.target.name .. "_pkey" })
  end
  if not existing then return false end
  if existing.is_hashed or key_of(existing) == key_of(object) then
    state.is_matched[existing] = true
    if plan.is_same_engine then plan.dialect.adjust_primary_key(plan, pair, existing, object, state.taken) end
    return true
  end
  plan:note(pair, "primary key", nil, "the destination has another one, so the source's key is a unique index there")
  object.name = pair.target.name .. "_source_key"
  object.candidates, object.is_primary = candidate_names(plan, pair, object), false
  object.definition = object.definition:gsub("^PRIMARY KEY", "UNIQUE")
  return false
end

-- A check of another engine is not replaced, because the user may have written it.
local function note_different_check(plan, pair, existing, source_object, translated)
  local wanted <const> = translated and plan.dialect.normalize_condition(plan, pair, translated.expression)
  if wanted and wanted == plan.dialect.normalize_condition(plan, pair, existing.expression) then return end
  plan:note(pair, LABELS.check, source_object.name, ("the destination has %s, but the source has %s. If it is "
    .. "outdated, run the command again after: %s"):format(existing.expression, source_object.expression,
    plan.dialect.drop(plan, pair, "check", existing)))
end

local function plan_object(plan, state, pair, kind, source_object)
  local list <const> = pair.target[kind]
  local object <const>, reason = translate(plan, pair, kind, source_object)
  local candidates <const> = candidate_names(plan, pair, source_object)
  if object then object.candidates = candidates end
  if object and object.is_primary and match_primary_key(plan, state, pair, object) then return end
  local named <const> = find_by_name(list, object and object.candidates or candidates, state.is_matched)
  if not object then
    if named then state.is_matched[named] = true else plan:note(pair, LABELS[kind], source_object.name, reason) end
    if named and kind == "check" then note_different_check(plan, pair, named, source_object) end
    return
  end
  if object.remark then plan:note(pair, "collation", "of the check constraint " .. object.name, object.remark) end
  local is_comparable <const> = plan.is_same_engine or kind == "foreign_key" and pair.is_created
  local is_outdated = named and is_comparable and signature(plan, kind, named) ~= signature(plan, kind, object)
  if named and pair.is_created and not is_comparable then is_outdated = is_stale(pair, named, object) end
  if named and kind == "check" and not is_comparable and not is_outdated then
    note_different_check(plan, pair, named, source_object, object)
  end
  local existing <const> = named or find_equal(plan, list, kind, object, state.is_matched, pair.source[kind])
  if existing then state.is_matched[existing], is_outdated = true, is_outdated or is_in_the_way(plan, pair, object) end
  if is_outdated or not existing and not find_equal(plan, state.planned, kind, object, {}, {}) then
    create(plan, state, pair, kind, object, existing)
  end
  if existing and not named and plan.is_same_engine then rename(plan, state, pair, kind, existing, source_object) end
end

local function plan_unmatched(plan, state, pair, kind)
  for _, existing in ipairs(pair.target[kind]) do
    local is_implied <const> = existing.is_primary
      or kind == "index" and find_named(pair.target.foreign_key, existing.name)
    if existing.name:find "^mycorrizal_cascade_" then
      plan:add("position", pair, "drop the workflow's index " .. existing.name,
        plan.dialect.drop(plan, pair, kind, existing))
    elseif not (state.is_matched[existing] or is_implied or existing.name:find "^mycorrizal_") then
      plan:note(pair, LABELS[kind], existing.name, ("only the destination has it. To remove it: %s")
        :format(plan.dialect.drop(plan, pair, kind, existing)))
    end
  end
end

---@param plan myco.finish.plan
function M.plan(plan)
  local state <const> = { taken = {}, is_matched = {} }
  for _, row in ipairs(plan.destination.reader.list_names(plan.destination, plan.target_schemas)) do
    state.taken[row[1] .. " " .. row[2]:lower()] = true
  end
  for _, kind in ipairs(KINDS) do
    for _, pair in ipairs(plan.pairs) do
      state.planned = {}
      for _, object in ipairs(pair.source[kind]) do plan_object(plan, state, pair, kind, object) end
      plan_unmatched(plan, state, pair, kind)
    end
  end
  for _, pair in ipairs(plan.dialect.complete and plan.pairs or {}) do plan.dialect.complete(plan, pair) end
end

return M
