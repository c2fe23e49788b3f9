-- What is said to the server for the rows of a group, as the parts that session:write() puts together:
--
--     put       insert into t (a, b) values (1,'x'),(2,'y') on duplicate key update b = values(b)
--     delete    delete from t where (a) in ((1),(2))
--     update    update t join (… union all select 1,'x' union all select 2,'y') r on t.a = r.c1 set t.b = r.c2
--     move      the same of two rows for each, of which the first one has the old key
--
-- The server takes a row for the same when any of its unique indexes says so. Where there are others than the key's,
-- it is made sure that it is the key: else it would change somebody else's row.

local sessions <const> = require "connectors.mysql.session"
local tables <const> = require "mycorrizal.connector.sql_destination"

local M <const> = {}

-- Of each column of a group: its name N, its place P, and whether it belongs to the key.
local function each_column(group, of_key, format, between, shift)
  local parts <const> = {}
  for i, at in ipairs(group.columns) do
    local column = group.part.target.columns[at]
    local words <const> = { N = sessions.name(column.name):gsub("%%", "%%%%"), P = tostring(i + (shift or 0)) }
    if of_key == nil or (column.key or false) == of_key then
      parts[#parts + 1] = format:gsub("%f[%u][NP]%f[%U]", words)
    end
  end
  return table.concat(parts, between or ", ")
end

local parts <const> = {}

function parts.put(group)
  local target <const>, tail = group.part.target, ""
  if #target.keys > 0 then
    local first <const> = sessions.name(target.keys[1])
    local set = each_column(group, false, "N = values(N)")
    if target.has_others then
      set = ("%s = if(%s, %s, 1 / 0)%s"):format(
        first, each_column(group, true, "N <=> values(N)", " and "), first, set ~= "" and ", " .. set or "")
    end
    tail = " on duplicate key update " .. (set ~= "" and set or ("%s = %s"):format(first, first))
  end
  return { ("insert into %s (%s) values "):format(target.sql, each_column(group, nil, "N")), "(", ",", ")", tail }
end

-- The values pass through a temporary table, so that they are compared in the types of their columns. Its one
-- row is replaced in place: InnoDB would retain deleted rows until the commit, and scan them for each comparison.
local OLD_ROW <const> = "mycorrizal_old_row"

--- The SQL that must run before a group that deletes by value.
---@param group myco.workflow.tables.group
---@return string
function M.prepare_delete(group)
  return ([[drop temporary table if exists %s;
    create temporary table %s (mycorrizal_row int default 1 primary key) select %s from %s where false]]):format(
    OLD_ROW, OLD_ROW, each_column(group, nil, "N"), group.part.target.sql)
end

-- This statement takes a single row. Strings are compared as bytes, because a collation may consider them equal.
local function delete_by_value(group)
  local target <const>, conditions <const> = group.part.target, {}
  for i, at in ipairs(group.columns) do
    local column <const> = target.columns[at]
    local name <const> = sessions.name(column.name)
    local format <const> = column.collation and "cast(%s.%s as binary) <=> cast(%s.%s as binary)" or "%s.%s <=> %s.%s"
    conditions[i] = format:format(target.sql, name, OLD_ROW, name)
  end
  return {
    ("replace into %s (%s) values "):format(OLD_ROW, each_column(group, nil, "N")),
    "(", ",", ")",
    ("; delete from %s where exists (select 1 from %s where %s) limit 1"):format(
      target.sql, OLD_ROW, table.concat(conditions, " and ")),
  }
end

function parts.delete(group)
  if tables.deletes_by_value(group) then return delete_by_value(group) end
  return {
    ("delete from %s where (%s) in ("):format(group.part.target.sql, each_column(group, true, "N")), "(", ",", ")", ")",
  }
end

-- The columns have their types from the table, of which no row is taken.
local function join(group, columns, set)
  local sql <const> = group.part.target.sql
  return {
    ("update %s t join (select %s from %s where false union all "):format(sql, columns, sql),
    "select ", " union all ", "", (") r on %s set %s"):format(each_column(group, true, "t.N = r.cP", " and "), set),
  }
end

function parts.update(group)
  local set <const> = each_column(group, false, "t.N = r.cP")
  return join(group, each_column(group, nil, "N as cP"), set ~= "" and set or each_column(group, true, "t.N = r.cP"))
end

function parts.move(group)
  local count <const> = #group.columns
  return join(group, each_column(group, nil, "N as cP") .. ", " .. each_column(group, nil, "N as cP", nil, count),
    each_column(group, nil, "t.N = r.cP", nil, count))
end

--- What is said for the rows of a group.
---@param group myco.workflow.tables.group
---@return string[] parts
function M.parts(group) return parts[group.what](group) end

return M
