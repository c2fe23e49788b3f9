-- SQLite's statements for `mycorrizal workflow finish` (workflow/finish/plan.lua). SQLite cannot alter a column or add
-- a constraint, so the definition of a table is collected, and the table is rebuilt if it has another one.

local create_table <const> = require "connectors.sqlite.create_table"
local find_named <const> = require "mycorrizal.connector.find_named"
local sqlite_session <const> = require "connectors.sqlite.session"

local quote_name <const> = sqlite_session.quote_name

-- Without the legacy setting, renaming the rebuilt table fails if a view uses it.
local M <const> = { SESSION_SQL = "pragma legacy_alter_table = on", type_of = create_table.type_of }

local DEPENDENT_SQL <const> = [[select sql, name from sqlite_schema where tbl_name = %s collate nocase
  and type in ('index', 'trigger') and sql is not null]]
local ADVANCE_SQL <const> = [[insert into sqlite_sequence select $name, 0
  where not exists (select 1 from sqlite_sequence where name = $name);
  update sqlite_sequence set seq = max(seq, $value) where name = $name]]

---@class connectors.sqlite.finish_pair: myco.finish.pair
---@field clauses string[] The definition of each column in the rebuilt table.
---@field values string[] The expression that fills each column.
---@field constraints string[]
---@field counter string? The position of AUTOINCREMENT.

function M.has_type(_, column, type) return column.type == type end

function M.namespaces(_, target, kind) return { kind == "index" and "main" or target.id } end

---@param plan myco.finish.plan
function M.plan_sequences(plan)
  for _, sequence in ipairs(plan.sequences) do
    if not sequence.table or #(sequence.users or {}) > 1 then
      plan:note(nil, "sequence", sequence.id, "SQLite has no sequences; its position is " .. sequence.last_value)
    end
  end
end

---@param plan myco.finish.plan
---@param pair connectors.sqlite.finish_pair
---@param columns myco.finish.wanted_column[]
function M.plan_columns(plan, pair, columns)
  local key <const>, by_name <const> = pair.target.key, {}
  pair.clauses, pair.values, pair.constraints = {}, {}, {}
  for _, wanted in ipairs(columns) do by_name[wanted.source.name] = wanted end
  for i, target in ipairs(pair.target.columns) do
    local wanted <const> = by_name[target.name] or { source = target, described = {} }
    local name <const> = quote_name(target.name)
    local type <const>, default <const> = wanted.type or target.type, wanted.default or target.own_default
    pair.clauses[i] = ("%s %s%s%s"):format(name, type,
      (wanted.source.not_null or target.not_null) and " not null" or "",
      default and (" default (%s)"):format(default) or "")
    -- SQLite's own conversion of a real to text keeps only 15 digits.
    pair.values[i] = wanted.type == "text" and ("iif(typeof(N) = 'real', quote(N), N)"):gsub("N", { N = name }) or name
    if wanted.described.identity and #key == 1 and key[1].column == target.name and type == "integer" then
      pair.counter = wanted.described.last_value or "0"
    elseif wanted.described.identity then
      plan:note(pair, "sequence", target.name, "SQLite numbers only a primary key that is a single integer")
    end
  end
end

function M.create(plan, pair, kind, object)
  local db <const>, name <const>, parts <const> = plan.destination, quote_name(object.name), {}
  if object.is_unvalidated then return nil, "it is NOT VALID in the source, so existing rows may violate it" end
  if kind ~= "index" then
    table.insert(pair.constraints, kind == "check" and ("constraint %s check (%s)"):format(name, object.expression)
      or ("constraint %s foreign key (%s) references %s (%s)%s%s"):format(name, db:quote_names(object.columns),
        object.parent, db:quote_names(object.referenced), object.actions,
        object.options:match " DEFERRABLE INITIALLY DEFERRED" or ""))
    return false
  end
  for i, part in ipairs(object.parts) do
    local sql <const> = part.column and quote_name(part.column) or ("(%s)"):format(part.expression)
    parts[i] = (part.prefix and object.is_unique and ("substr(%s, 1, %d)"):format(sql, part.prefix) or sql)
      .. (part.is_descending and " desc" or "")
  end
  return ("create %sindex %s on %s (%s)%s"):format(object.is_unique and "unique " or "", name, pair.target.id,
    table.concat(parts, ", "), object.where and " where " .. object.where or "")
end

function M.drop(_, _, _, object) return "drop index " .. quote_name(object.name) end

local function table_body(pair)
  local clauses <const>, key <const> = table.move(pair.clauses, 1, #pair.clauses, 1, {}), {}
  for i, part in ipairs(pair.target.key) do key[i] = quote_name(part.column) end
  if key[1] then
    clauses[#clauses + 1] =
      ("primary key (%s%s)"):format(table.concat(key, ", "), pair.counter and " autoincrement" or "")
  end
  table.move(pair.constraints, 1, #pair.constraints, #clauses + 1, clauses)
  return ("%s %s)"):format(pair.target.definition:match "%(/%* [^*]* %*/", table.concat(clauses, ", "))
end

local function plan_rebuild(plan, pair, body)
  local id <const> = pair.target.id
  local statements <const> = {
    "begin immediate", "create table mycorrizal_rebuilt " .. body,
    ("insert into mycorrizal_rebuilt select %s from %s"):format(table.concat(pair.values, ", "), id),
    "drop table " .. id, "alter table mycorrizal_rebuilt rename to " .. id,
  }
  for _, row in ipairs(plan.destination:query(DEPENDENT_SQL, pair.target.name)) do
    local index <const> = find_named(pair.target.index, row[2])
    if not (index and index.is_replaced) then
      table.insert(statements, row[1] .. "\n") -- The statement may end with a comment.
    end
  end
  plan:add("column", pair, "rebuild the table with its defaults and constraints",
    table.concat(statements, "; ") .. "; commit")
end

--- Called after all objects have been planned.
---@param plan myco.finish.plan
---@param pair connectors.sqlite.finish_pair
function M.complete(plan, pair)
  local db <const> = plan.destination
  local generated ---@type string?
  for _, column in ipairs(pair.target.columns) do generated = generated or column.generated end
  if not pair.is_created or generated then
    return plan:note(pair, "table", nil, "its columns, defaults, checks and foreign keys stay as you defined them")
  end
  local body <const> = table_body(pair)
  local is_current <const> = pair.target.definition:sub(-#body) == body
  if not is_current then plan_rebuild(plan, pair, body) end
  if pair.counter and not (is_current and db:query("select 1 from sqlite_sequence where name = %s and seq >= "
    .. pair.counter, pair.target.name)[1]) then
    plan:add("position", pair, "advance AUTOINCREMENT",
      (ADVANCE_SQL:gsub("\n ", ""):gsub("%$(%l+)", { name = db:quote_text(pair.target.name), value = pair.counter })))
  end
  if pair.source.foreign_key[1] then
    plan:add("position", pair, "confirm the foreign keys", ("select 1 from pragma_foreign_key_check(%s) limit 1")
      :format(db:quote_text(pair.target.name))).violation = "a row refers to a row that does not exist"
  end
end

return M
