-- Generates random tables, and random DML and DDL statements for them, from a seed.

local M <const> = {}

-- Each type has the columns NAME1 and NAME2, and an expression for a value. A destination table has all these columns.
local TYPES <const> = {
  { name = "n", sql = "bigint", value = "(random() * 1e12)::bigint" },
  { name = "d", sql = "numeric", value = "round((random() * 1000)::numeric, 3)" },
  { name = "s", sql = "text", value = [[nullif(substr(E'a"\\\t,é🍄', 1, (random() * 7)::int), 'a')]] },
  { name = "big", sql = "text", value = "repeat(md5(random()::text), 1 + (random() < 0.5)::int * 99)" },
  { name = "j", sql = "jsonb", value = "jsonb_build_object('a', array[random(), null])" },
  { name = "b", sql = "bytea", value = "sha256(random()::text::bytea)" },
  { name = "at", sql = "timestamptz", value = "'2026-01-01'::timestamptz + random() * interval '1 year'" },
  { name = "l", sql = "int[]", value = "array[(random() * 9)::int, null]" },
}
local KINDS <const> = { "plain", "keyless", "composite", "partitioned", "keyless partitioned", "inherited" }

---@class spec.random_table
---@field name string
---@field current string The name that the table has at the moment.
---@field kind string
---@field columns table<string, table> The type of each column besides the key.

---@class spec.random_tables
---@field tables spec.random_table[]
---@field is_matched boolean The workflow has a pattern, so tables may be created, and are followed by their names.
---@field private state integer
local Tables <const> = {}
Tables.__index = Tables

--- Returns a number from 1 to `limit`.
---@param limit integer
---@return integer
function Tables:random(limit)
  self.state = self.state * 6364136223846793005 + 1442695040888963407
  return (self.state >> 33) % limit + 1
end

--- Returns a random element of a list, or nil if the list is empty.
---@param list any[]
---@return any
function Tables:pick(list) return list[self:random(math.max(1, #list))] end

local function names_of(each)
  local names = {}
  for name in pairs(each.columns) do names[#names + 1] = name end
  table.sort(names)
  return names
end

local function add_table(self, kind)
  local name = "t" .. #self.tables + 1
  local each = { name = name, current = name, kind = kind, columns = {} }
  for _, type in ipairs(TYPES) do
    if type.name == "big" or self:random(2) == 1 then each.columns[type.name .. "1"] = type end
  end
  table.insert(self.tables, each)
  return each
end

--- Creates the descriptions of three tables.
---@param seed integer
---@param is_matched boolean
---@return spec.random_tables
function M.new(seed, is_matched)
  local self = setmetatable({ state = seed, tables = {}, is_matched = is_matched }, Tables)
  local first = self:random(#KINDS)
  for i = 1, 3 do add_table(self, KINDS[(first + i) % #KINDS + 1]) end
  return self
end

local function key_of(each)
  if each.kind:find "keyless" then return "check (true)" end
  return each.kind == "composite" and "primary key (tenant, id)" or "primary key (id)"
end

local function insert(self, each, into, count, first)
  local names, values = names_of(each), {}
  for i, name in ipairs(names) do names[i], values[i] = ", " .. name, ", " .. each.columns[name].value end
  return ("insert into %s (id, tenant%s) select %d + i, i %% 3%s from generate_series(0, %d) i on conflict do nothing;")
    :format(into, table.concat(names), first or self:random(2000) - 1000, table.concat(values), count - 1)
end

local function create_table(self, each)
  local columns, name, is_partitioned = {}, each.current, each.kind:find "partitioned"
  for i, column in ipairs(names_of(each)) do columns[i] = ("%s %s, "):format(column, each.columns[column].sql) end
  local sql = { ("create table %s (id int, tenant int, %s%s) %s;"):format(
    name, table.concat(columns), key_of(each), is_partitioned and "partition by range (id)" or "") }
  if each.columns.big1 then table.insert(sql, ("alter table %s alter big1 set storage external;"):format(name)) end
  if is_partitioned then
    table.insert(sql, ([[create table %s_low partition of %s for values from (minvalue) to (0);
      create table %s_high partition of %s for values from (0) to (maxvalue);]])
      :format(each.name, name, each.name, name))
  elseif each.kind == "inherited" then
    table.insert(sql, ("create table %s_child (primary key (id)) inherits (%s);"):format(each.name, name))
    table.insert(sql, insert(self, each, each.name .. "_child", 100))
  end
  table.insert(sql, insert(self, each, name, 600, -300))
  return table.concat(sql, "\n")
end

--- Returns the SQL that creates and fills the source tables.
---@return string
function Tables:create_source()
  local sql = { "create sequence high start 10000; create sequence low start 10000;" }
  for _, each in ipairs(self.tables) do table.insert(sql, create_table(self, each)) end
  return table.concat(sql, "\n")
end

--- Returns the SQL that creates the destination tables.
---@return string
function Tables:create_destination()
  local columns, sql = {}, {}
  for i, type in ipairs(TYPES) do columns[i] = ("%s1 %s, %s2 %s, "):format(type.name, type.sql, type.name, type.sql) end
  for _, each in ipairs(self.tables) do
    for _, name in ipairs { each.name, each.kind == "inherited" and each.name .. "_child" or nil } do
      sql[#sql + 1] = ("create table %s (id int, tenant int, %s%s);"):format(name, table.concat(columns), key_of(each))
    end
  end
  return table.concat(sql, "\n")
end

--- Returns a random statement that changes rows.
---@return string
function Tables:dml()
  local each, choice = self:pick(self.tables), self:random(40)
  local some, column = ("where abs(id) %% 29 = %d"):format(self:random(29) - 1), self:pick(names_of(each))
  if choice == 1 then return ("truncate %s;"):format(each.current) end
  if choice <= 6 then return ("delete from %s %s;"):format(each.current, some) end
  if choice <= 16 then
    local key = self:pick { "-nextval('low')", "nextval('high')" }
    return ("update %s set id = %s %s;"):format(each.current, key, some)
  end
  if choice <= 28 and column then
    return ("update %s set %s = %s %s;"):format(each.current, column, each.columns[column].value, some)
  end
  if choice <= 32 and each.kind:find "keyless" then
    return ("insert into %s select * from %s %s limit 20;"):format(each.current, each.current, some)
  end
  local is_child = each.kind == "inherited" and self:random(2) == 1
  return insert(self, each, is_child and each.name .. "_child" or each.current, self:random(100))
end

local function change_column(self, each)
  local type, number = self:pick(TYPES), self:random(2)
  local name, other, change = type.name .. number, type.name .. 3 - number, self:random(3)
  local alter = "alter table " .. each.current
  if not each.columns[name] then
    each.columns[name] = type
    return ("%s add %s %s %s;"):format(alter, name, type.sql, change > 1 and "default " .. type.value or "")
  end
  if change == 1 then return ("%s alter %s type %s using %s;"):format(alter, name, type.sql, type.value) end
  each.columns[name] = nil
  if change == 2 or each.columns[other] then return ("%s drop %s;"):format(alter, name) end
  each.columns[other] = type
  return ("%s rename %s to %s;"):format(alter, name, other)
end

local function change_partition(self, each)
  local low = each.name .. "_low"
  local attach = ("alter table %s attach partition %s for values from (minvalue) to (0);"):format(each.current, low)
  return self:pick {
    ("truncate %s;"):format(low),
    ("alter table %s detach partition %s; delete from %s where id %% 2 = 0; %s"):format(each.current, low, low, attach),
    ("drop table %s; create table %s (like %s including all); %s %s"):format(
      low, low, each.current, insert(self, each, low, 50, -100), attach),
  }
end

--- Returns random statements that change a table's definition.
---@return string
function Tables:ddl()
  local each, choice = self:pick(self.tables), self:random(self.is_matched and 14 or 10)
  if choice > 12 then return create_table(self, add_table(self, self:pick(KINDS))) end
  if choice > 10 then return ("drop table %s cascade; %s"):format(each.current, create_table(self, each)) end
  if choice == 1 then return ("vacuum full %s;"):format(each.current) end
  if choice == 2 then
    local before = each.current
    each.current = before == each.name and each.name .. "_renamed" or each.name
    return ("alter table %s rename to %s;"):format(before, each.current)
  end
  if choice <= 6 and each.kind:find "partitioned" then return change_partition(self, each) end
  return change_column(self, each)
end

--- Returns the SQL that computes a row count and a checksum of the current columns for each table.
---@param is_source boolean
---@return string
function Tables:checksums(is_source)
  local sql = {}
  for _, each in ipairs(self.tables) do
    local columns = table.concat({ "id", "tenant", table.unpack(names_of(each)) }, ", ")
    local select = ("select '%s', count(*), sum(hashtextextended((%s)::text, 0)) from "):format(each.name, columns)
    local name = (is_source or self.is_matched) and each.current or each.name
    local from = each.kind == "inherited" and { "only " .. name, each.name .. "_child" } or { name }
    for _, source in ipairs(from) do sql[#sql + 1] = select .. source .. ";" end
  end
  return table.concat(sql, "\n")
end

return M
