-- What is said to the server for the rows of a group. Without a key COPY is all. With one they wait in a table that
-- only this session sees, each with its number, and one statement brings them from there to where they belong:
--
--     put       insert … on conflict … do update
--     update    the same of rows that must be there: a change does not say all that is in them
--     move      two rows for each, of which the first one has the old key
--     delete    only keys wait

local M <const> = {}

local NUMBER <const> = "mycorrizal_row"

-- A row that must be there and is not: the server would not say so by itself. This divides by 0.
local MISSING <const> = "22012"
local EXPECTED <const> = "with found as (%s returning 1) select 1 / (count(*) = %d)::int from found;"

local function expecting(group, count, sql)
  return group.may_miss and sql .. ";" or EXPECTED:format(sql, count)
end

local function names(session, group, prefix)
  local out = {}
  for i, column in ipairs(group.columns) do
    out[i] = (prefix or "") .. session:name(group.part.target.columns[column].name)
  end
  return out
end

--- Makes the table where rows of this target wait. In a pooled session, the table lasts for one transaction.
---@param session connectors.postgres.session
---@param target connectors.postgres.target
---@return string sql
function M.prepare(session, target)
  local columns = {}
  for i, column in ipairs(target.columns) do columns[i] = session:name(column.name) end
  return ([[drop table if exists %s; create temporary table %s on commit %s as select 0 as %s, %s from %s
    with no data;]]):format(target.waiting, target.waiting, session.is_pooled and "drop" or "delete rows", NUMBER,
    table.concat(columns, ", "), target.sql)
end

--- The COPY for the rows; nil: it takes none.
---@param session connectors.postgres.session
---@param group myco.workflow.tables.group
---@return string? sql
function M.copy(session, group)
  if group.what == "truncate" then return nil end
  local target, columns = group.part.target, table.concat(names(session, group), ", ")
  if #target.keys == 0 then return ("copy %s (%s) from stdin"):format(target.sql, columns) end
  return ("copy %s (%s, %s) from stdin"):format(target.waiting, NUMBER, columns)
end

-- The columns that change, "a = from.a"; all, where there are only keys.
local function changes(session, group, from, all)
  local set = {}
  for i, name in ipairs(names(session, group)) do
    local is_key = group.part.target.columns[group.columns[i]].key
    if all or not is_key then set[#set + 1] = ("%s = %s.%s"):format(name, from, name) end
  end
  return #set > 0 and table.concat(set, ", ") or changes(session, group, from, true)
end

local function same_key(target, waiting)
  local parts = {}
  for i, key in ipairs(target.keys) do parts[i] = ("t.%s = %s.%s"):format(key, waiting, key) end
  return table.concat(parts, " and ")
end

local finish <const> = {}

function finish.truncate(_, group)
  local target = group.part.target
  return (target.referenced and "delete from %s;" or "truncate %s;"):format(target.sql)
end

function finish.delete(_, group, from, to)
  local target = group.part.target
  return ("delete from %s t using %s r where %s and r.%s between %d and %d;"):format(
    target.sql, target.waiting, same_key(target, "r"), NUMBER, from, to)
end

function finish.update(session, group, from, to)
  local target = group.part.target
  return expecting(group, to - from + 1, ("update %s t set %s from %s r where %s and r.%s between %d and %d"):format(
    target.sql, changes(session, group, "r"), target.waiting, same_key(target, "r"), NUMBER, from, to))
end

function finish.move(session, group, from, to)
  local target = group.part.target
  return expecting(group, (to - from + 1) // 2, ([[update %s t set %s from %s old join %s r on r.%s = old.%s + 1
    where %s and old.%s between %d and %d and (old.%s - %d) %% 2 = 0]]):format(
    target.sql, changes(session, group, "r", true), target.waiting, target.waiting, NUMBER, NUMBER,
    same_key(target, "old"), NUMBER, from, to, NUMBER, from))
end

-- Of rows with the same key the last one; changes were looked through for that (connectors/sql/merge_changes.c).
function finish.put(session, group, from, to)
  local target, columns, overriding = group.part.target, names(session, group), ""
  if #target.keys == 0 then return "" end
  local only_keys = true
  for _, column in ipairs(group.columns) do
    only_keys = only_keys and target.columns[column].key
    if target.columns[column].identity then overriding = "overriding system value " end
  end
  local keys, all = table.concat(target.keys, ", "), table.concat(columns, ", ")
  local distinct, order = ("distinct on (%s) "):format(keys), ("%s, %s desc"):format(keys, NUMBER)
  if group.stage > 0 then distinct, order = "", NUMBER end
  return ([[insert into %s (%s) %sselect %s%s from %s where %s between %d and %d order by %s
    on conflict (%s) do %s;]]):format(
    target.sql, all, overriding, distinct, all, target.waiting, NUMBER, from, to, order, keys,
    only_keys and "nothing" or "update set " .. changes(session, group, "excluded"))
end

--- What brings the rows `from` … `to`, which were copied, to where they belong; "": they are there.
---@param session connectors.postgres.session
---@param group myco.workflow.tables.group
---@param from integer
---@param to integer
---@return string sql
function M.finish(session, group, from, to)
  return finish[group.what](session, group, from, to)
end

--- Why a row was refused, where that is our own way of asking.
---@param group myco.workflow.tables.group
---@param failed table
---@return string?
function M.reason(group, failed)
  if failed.state ~= MISSING or group.what ~= "update" and group.what ~= "move" then return nil end
  return "cannot apply the update: the row does not exist, and the change record lacks the columns needed to insert it"
end

return M
