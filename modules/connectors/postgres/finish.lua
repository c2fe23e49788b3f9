-- PostgreSQL's statements for `mycorrizal workflow finish`. See workflow/finish/plan.lua.

local find_named <const> = require "mycorrizal.connector.find_named"
local finish_search_path <const> = require "connectors.postgres.finish_search_path"
local finish_sequences <const> = require "connectors.postgres.finish_sequences"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local type_mapping <const> = require "connectors.postgres.type_mapping"

local quote_name <const> = type_mapping.quote_name

local M <const> = {
  SESSION_SQL = "select 1", name_bytes_max = 63, type_of = type_mapping.type_of, plan_sequences = finish_sequences.plan,
  HOLD_BATCHES_SQL = "lock table mycorrizal_positions in exclusive mode; ", -- Each batch locks its position first.
  plan_search_path = finish_search_path.plan,
}

local INDEXED_CHARS_MAX <const> = 600 -- An entry of a B-tree has at most 2,704 bytes.
-- The types that the workflow gives to a column after the wanted type has rejected a value.
local RELAXED_TYPES <const> = { jsonb = "json", date = "text", timestamp = "text" }

--- Returns the source's type if the column has another type or collation, and the destination can have it.
function M.same_type(plan, pair, wanted)
  local source <const>, target <const> = wanted.source, wanted.target
  if source.type == target.type and source.collation == target.collation then return nil end
  local row <const> = plan.destination:query("select to_regtype(%s) is null, to_regcollation(%s) is null",
    source.type, source.collation or '"default"')[1]
  if row[1] == "t" or row[2] == "t" then
    return plan:note(pair, row[1] == "t" and "type" or "collation", source.name, ("create %s in the destination, and "
      .. "run the command again"):format(row[1] == "t" and source.type or source.collation))
  end
  return source.type .. (source.collation and " collate " .. source.collation or "")
end

function M.has_type(_, column, type) return sql_syntax.fingerprint(column.type) == sql_syntax.fingerprint(type) end

-- Converts through text where no cast may exist. The cast has no length, because an explicit one would cut values.
local function conversion_sql(wanted)
  local name <const>, old <const> = quote_name(wanted.source.name), wanted.target.unsized_type
  local new <const> = wanted.type:gsub(" collate .*", ""):gsub("%([%d,]+%)", ""):gsub("^character$", "bpchar")
    :gsub("^character%[", "bpchar["):gsub("^bit$", "varbit")
  local is_old_integer <const> = type_mapping.parse(old).type == "integer"
  if new == old then return name end
  if wanted.described.postgres == "interval" and (is_old_integer or old == "numeric") then
    return ("(%s || ' microseconds')::interval"):format(name)
  end
  if new == "bytea" then return ("convert_to(%s::text, 'UTF8')"):format(name) end
  if old == "bytea" then return ("convert_from(%s, 'UTF8')::%s"):format(name, new) end
  if old == "boolean" and type_mapping.parse(new).type == "integer" then return name .. "::integer" end
  -- A widened decimal column prints zeros after the point, which an integer type rejects.
  return ("%s::text::%s"):format(old == "numeric" and ("trim_scale(%s)"):format(name) or name, new)
end

local function plan_type(plan, pair, wanted, alter_sql)
  local keeps_default <const> = not wanted.target.default or wanted.target.default:find "^nextval%("
  local statement <const> = plan:add("column", pair,
    ("change the type of %s to %s"):format(wanted.source.name, wanted.type),
    ("%s%s type %s%s"):format(keeps_default and "" or alter_sql .. " drop default; ", alter_sql, wanted.type,
      wanted.target.generated and "" or " using " .. conversion_sql(wanted)))
  if not plan.is_same_engine and RELAXED_TYPES[wanted.type:match "^%a+"] == wanted.target.type then
    statement.fallback = ("column %s remains %s, because %s cannot store some of its values"):format(
      wanted.source.name, wanted.target.type, wanted.type)
  elseif wanted.target.type == "text" and (wanted.type:find "^jsonb?$" or wanted.type:find "%[%]") then
    local name <const> = quote_name(wanted.source.name)
    statement.remedy = (". If the column's type has changed in the source, run `alter table %s drop %s, add %s %s` in "
      .. "the destination, and then `mycorrizal workflow resync`"):format(pair.target.id, name, name, wanted.type)
  end
  return keeps_default
end

local function note_upper_case(plan, pair, columns)
  local names <const> = { pair.target.name:find "%u" and pair.target.name or nil }
  for _, wanted in ipairs(columns) do names[#names + 1] = wanted.target.name:find "%u" and wanted.target.name or nil end
  if not names[1] then return end
  local message <const>, list <const> = "PostgreSQL finds these names only in double quotes", table.concat(names, ", ")
  plan:note(pair, "upper case", nil, ("%s: %s"):format(message, list), { message = message, detail = list })
end

---@param plan myco.finish.plan
---@param pair myco.finish.pair
---@param columns myco.finish.wanted_column[]
function M.plan_columns(plan, pair, columns)
  if not plan.is_same_engine then note_upper_case(plan, pair, columns) end
  for _, wanted in ipairs(columns) do
    local source <const>, target <const>, default = wanted.source, wanted.target, wanted.default
    local alter_sql <const> = ("alter table %s alter %s"):format(pair.target.id, quote_name(source.name))
    local old_default <const> = (not wanted.type or plan_type(plan, pair, wanted, alter_sql)) and target.default or nil
    if source.not_null ~= target.not_null and (source.not_null or plan.is_same_engine) then
      plan:add("column", pair, ("%s NOT NULL on %s"):format(source.not_null and "set" or "drop", source.name),
        alter_sql .. (source.not_null and " set not null" or " drop not null"))
    end
    if default and plan.is_same_engine then
      default = default:gsub("nextval%('(.-)'::regclass%)", function(id) return plan.next_value[id:gsub("''", "'")] end)
    end
    if default and sql_syntax.fingerprint(default) ~= sql_syntax.fingerprint(old_default) then
      plan:add("default", pair, "set the default of " .. source.name, ("%s set default %s"):format(alter_sql, default))
    elseif default == false and old_default and not source.identity then
      plan:add("default", pair, "drop the default of " .. source.name, alter_sql .. " drop default")
    end
    if not plan.is_same_engine and wanted.described.identity then finish_sequences.plan_counter(plan, pair, wanted) end
    if not plan.is_same_engine and wanted.described.type == "enum" then
      plan:note(pair, "enum", source.name, "the column is text, so it accepts other values and sorts alphabetically")
    end
  end
end

local function is_plain_unique(index)
  for _, part in ipairs(index.parts) do
    if not part.column or part.prefix or part.is_descending then return false end
  end
  return index.is_unique and not index.where and not index.is_hash
end

--- Returns the namespaces in which an object's name must be unique.
function M.namespaces(plan, target, kind, object)
  if kind ~= "index" then return { "table " .. target.id } end
  local is_constraint <const> = object.is_constraint or not plan.is_same_engine and is_plain_unique(object)
  return { "schema " .. target.schema, is_constraint and "table " .. target.id or nil }
end

-- A prefix index becomes one on the whole value if that is short, because queries can then use it.
local function part_sql(pair, index, part)
  if part.expression then return ("(%s)"):format(part.expression) end
  local column <const>, name <const> = find_named(pair.description.columns, part.column), quote_name(part.column)
  local is_string <const> = column.type == "text" or column.type == "bytes"
  local is_long <const> = is_string and (column.length or math.huge) * #index.parts > INDEXED_CHARS_MAX
  if part.prefix and is_string and (index.is_unique or is_long) then
    return ("substr(%s, 1, %d)"):format(name, part.prefix),
      not index.is_unique and "it indexes only the start of the values, so a query must use the same substr()" or nil
  end
  return index.is_hash and is_long and ("md5(%s)"):format(name) or name
end

local function translated_index_definition(pair, index)
  local parts <const>, remark = {}, nil
  for i, part in ipairs(index.parts) do
    local sql <const>, part_remark = part_sql(pair, index, part)
    parts[i], remark = sql .. (part.is_descending and " desc" or ""), remark or part_remark
  end
  index.is_constraint = is_plain_unique(index)
  local prefix <const> = index.is_primary and index.is_constraint and "PRIMARY KEY " or index.is_unique and "UNIQUE "
  return ("%s(%s)"):format(prefix or "", table.concat(parts, ", ")), remark
end

--- Returns the statement that creates an object, and a remark if it differs from the source's.
function M.create(plan, pair, kind, object)
  local db <const>, id <const>, name <const> = plan.destination, pair.target.id, quote_name(object.name)
  local definition, remark = object.definition, nil
  if kind == "foreign_key" then
    definition = ("foreign key (%s) references %s (%s)%s"):format(db:quote_names(object.columns), object.parent,
      db:quote_names(object.referenced), plan.is_same_engine and object.options or object.actions)
  elseif not plan.is_same_engine and kind == "check" then
    definition = ("check (%s)"):format(object.expression)
  elseif not plan.is_same_engine then
    definition, remark = translated_index_definition(pair, object)
  end
  if kind ~= "index" or object.is_constraint then
    return ("alter table %s add constraint %s %s"):format(id, name, definition), remark
  end
  return ("create %sindex %s on %s %s"):format(object.is_unique and "unique " or "", name, id,
    (definition:gsub("^UNIQUE ", ""))), remark
end

--- Returns a condition in the server's spelling, or nil if the server rejects it.
function M.normalize_condition(plan, pair, sql)
  local rows <const> = plan.destination.session:query(
    ("explain (verbose, costs off) select %s from %s where false"):format(sql, pair.target.id))
  return rows and rows[2][1]
end

function M.drop(_, pair, kind, object)
  if kind == "index" and not object.is_constraint then
    return ("drop index %s.%s"):format(quote_name(pair.target.schema), quote_name(object.name))
  end
  return ("alter table %s drop constraint %s"):format(pair.target.id, quote_name(object.name))
end

function M.rename(pair, kind, object, name)
  local old <const>, new <const> = quote_name(object.name), quote_name(name)
  if kind == "index" then return ("alter index %s.%s rename to %s"):format(quote_name(pair.target.schema), old, new) end
  return ("alter table %s rename constraint %s to %s"):format(pair.target.id, old, new)
end

--- Gives a primary key the name that it has in the source, unless the table has another name.
function M.adjust_primary_key(plan, pair, existing, wanted, taken)
  local key <const> = ("schema %s %s"):format(pair.target.schema, wanted.name:lower())
  if taken[key] or pair.source.name ~= pair.target.name then return end
  taken[key] = true
  plan:add("index", pair, "name the primary key " .. wanted.name, M.rename(pair, "index", existing, wanted.name))
end

return M
