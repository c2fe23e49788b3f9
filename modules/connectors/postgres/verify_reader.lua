-- Reads a PostgreSQL table for workflow/verify/table_comparison.lua. Each query is its own read-only transaction.

local columns <const> = require "connectors.postgres.columns"
local errors <const> = require "connectors.postgres.errors"
local native <const> = require "mycorrizal.modules.native"
local paging <const> = require "connectors.postgres.paging"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local CHUNK_BYTES <const>, CHUNK_ROWS <const>, CHUNK_PAGES <const> = 1 << 20, 10000, 128

local COMPARISON_BY_SQL_TYPE <const> = {
  smallint = "number", integer = "number", bigint = "number", numeric = "number", real = "float32",
  ["double precision"] = "float64", boolean = "boolean", text = "text", ["character varying"] = "text",
  character = "padded", bytea = "bytes", uuid = "uuid", json = "json", jsonb = "json", date = "moment",
  ["timestamp without time zone"] = "moment", ["timestamp with time zone"] = "moment",
  ["time without time zone"] = "time",
}

local PRIMARY_KEY_SQL <const> = [[select a.attname from pg_index i,
  unnest(i.indkey::int2[]) with ordinality k(number, place) join pg_attribute a on a.attnum = k.number
  where i.indrelid = %s and i.indisprimary and a.attrelid = i.indrelid and k.place <= i.indnkeyatts
  order by k.place]]

local HEAP_PAGE_COUNT_SQL <const> = [[select max(pg_relation_size(oid)) / current_setting('block_size')::int
  from (select relid from pg_partition_tree(%s) union select %s) parts(oid)]]

---@class connectors.postgres.verify_reader : myco.verify.reader
---@field session connectors.postgres.session
---@field relation string An SQL expression for the table's OID.
---@field conditions string[]
---@field primary string[]
---@field rows table The query's connectors.postgres.pages, which is also the decoder's table definition.
---@field decoder any
local Reader <const> = {}
Reader.__index = Reader

--- Makes the session read-only, and makes queries fail if row-level security would hide rows.
---@param session connectors.postgres.session
---@return true?
---@return string? message
function M.prepare(session)
  local ok, err = session:forbid_writes()
  if ok then ok, err = session:set("row_security", "off") end
  if not ok then return nil, (errors.explain(err)) end
  return true
end

--- Returns the SQL that selects from a destination's table.
---@param target connectors.postgres.target
---@return string
function M.from(target) return target.only_sql end

---@param session connectors.postgres.session
---@param batch any
---@param wanted_table myco.verify.table
---@return myco.verify.reader?
---@return string? message
---@return string[]? missing The wanted columns that the table does not have.
function M.open(session, batch, wanted_table)
  local regclass_sql <const> = session:quote_text((wanted_table.from:gsub("^only ", ""))) .. "::regclass"
  local column_rows, message = session:query(("select attname from pg_attribute where attrelid = %s and attnum > 0")
    :format(regclass_sql))
  local primary_key
  if column_rows then primary_key, message = session:query(PRIMARY_KEY_SQL:format(regclass_sql)) end
  if not primary_key then return nil, message end
  local has_column, missing_columns, selected, is_selected = {}, {}, {}, {}
  for _, row in ipairs(column_rows) do has_column[row[1]] = true end
  for i, name in ipairs(wanted_table.columns) do
    if not has_column[name] then missing_columns[#missing_columns + 1] = name end
    selected[i], is_selected[name] = session:quote_name(name), true
  end
  if missing_columns[1] then return nil, nil, missing_columns end
  local order_columns, is_key = {}, {}
  for i, row in ipairs(primary_key) do
    primary_key[i], order_columns[i], is_key[row[1]] = row[1], session:quote_name(row[1]), true
    if not is_selected[row[1]] then selected[#selected + 1] = order_columns[i] end
  end
  local row_query
  row_query, message = columns.find_columns(session,
    ("(select %s from %s) t"):format(table.concat(selected, ", "), wanted_table.from))
  if not row_query then return nil, message end
  local kinds <const> = {}
  for i, column in ipairs(row_query.columns) do
    column.key, kinds[i] = is_key[column.name], column.list and "json" or COMPARISON_BY_SQL_TYPE[column.type] or "other"
  end
  row_query.from, row_query.order = wanted_table.from, table.concat(order_columns, ", ")
  return (setmetatable({
    session = session, batch = batch, kinds = kinds, names = selected, relation = regclass_sql, primary = primary_key,
    rows = row_query, conditions = { wanted_table.filter and ("(%s)"):format(wanted_table.filter) },
    decoder = native.load("postgres").changes(batch),
  }, Reader))
end

-- Fills the batch. Returns the number of rows and the key of the last one.
local function read_rows(self, sql)
  local row_count <const>, message = self.session:query_keeping_rows(sql)
  if not row_count then return nil, message end
  return columns.decode_rows(self)
end

---@param condition string
---@return integer? count
---@return string? message
function Reader:find(condition)
  return read_rows(self, ("select %s from %s where %s"):format(table.concat(self.names, ", "), self.rows.from,
    table.concat({ ("(%s)"):format(condition), self.conditions[1] }, " and ")))
end

local function scan_by_key(self)
  local last_key, limit = nil, 16
  return function()
    local conditions <const> = { self.conditions[1] }
    if last_key then
      conditions[#conditions + 1] = paging.key_condition(self.session, self.rows.order, ">", last_key)
    end
    local row_count <const>, key = read_rows(self,
      paging.sized_page_sql(self.session, self.rows, conditions, limit, CHUNK_BYTES))
    if not row_count then return nil, key end
    last_key, limit = paging.to_key_order(self.rows.columns, self.primary, key),
      math.min(CHUNK_ROWS, 16 + row_count * 4)
    return row_count > 0 and row_count
  end
end

-- Scans a table without a key by ranges of pages (ctid). Reads the size again at the end, as updates can add pages.
local function scan_by_ctid(self)
  local start_page, page_count, chunk_pages, size_check_count = 0, 0, 1, 0
  return function()
    while start_page >= page_count do
      if size_check_count == 2 then return false end
      local rows <const>, message = self.session:query(HEAP_PAGE_COUNT_SQL:format(self.relation, self.relation))
      if not rows then return nil, message end
      page_count, size_check_count = math.tointeger(tonumber(rows[1][1])) or 0, size_check_count + 1
    end
    local end_page <const> = math.min(start_page + chunk_pages, page_count)
    local row_count <const>, message = self:find(("ctid >= '(%d,0)' and ctid < '(%d,0)'"):format(start_page, end_page))
    if not row_count then return nil, message end
    start_page = end_page
    chunk_pages = row_count < CHUNK_ROWS and math.min(CHUNK_PAGES, chunk_pages * 2) or math.max(1, chunk_pages // 2)
    return row_count
  end
end

function Reader:scan() return self.primary[1] and scan_by_key(self) or scan_by_ctid(self) end

function Reader:equals(column, value)
  local kind <const>, name <const> = self.kinds[column], self.names[column]
  if kind == "number" then return value.type == "number" and ("%s = %s"):format(name, value.text) or nil end
  if kind == "bytes" then return ("%s = decode('%s', 'hex')"):format(name, text.to_hex(value.text)) end
  local is_valid <const> = (kind == "text" or kind == "padded") and value.type ~= "bytes" and not value.text:find "%z"
    or kind == "uuid" and #value.text == 36 and value.text:find "^%x+%-%x%x%x%x%-%x%x%x%x%-%x%x%x%x%-%x+$"
    or kind == "moment" and text.read_time(value.text:sub(1, 10) .. "T00:00:00Z")
  return is_valid and ("%s = %s"):format(name, self.session:quote_text(value.text)) or nil
end

return M
