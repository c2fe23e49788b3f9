-- Reads a MySQL table for `mycorrizal workflow verify`. Each query is its own read-only transaction. The interface is
-- described in mycorrizal/workflow/verify/table_comparison.lua.

local columns <const> = require "connectors.mysql.columns"
local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local quote_name <const> = mysql_session.quote_name
local CHUNK_BYTES <const>, CHUNK_ROWS <const> = 1 << 20, 10000
local HASH_RANGE_BYTES <const>, RANGE_ROWS <const> = 16 << 20, 200000 -- Large: each hash range scans the table.
local LOOKUP_RESULT_BYTES_MAX <const> = 1 << 28
local CRC32_RANGE <const> = 1 << 32

local PRIMARY_KEY_SQL <const> = "show index from %s where key_name = 'PRIMARY'"

local COMPARISON_KINDS <const> = {
  tinyint = "number", smallint = "number", mediumint = "number", int = "number", bigint = "number", decimal = "number",
  year = "number", bit = "bits", float = "float32", double = "float64", char = "padded", varchar = "text",
  tinytext = "text", text = "text", mediumtext = "text", longtext = "text", binary = "bytes", varbinary = "bytes",
  tinyblob = "bytes", blob = "bytes", mediumblob = "bytes", longblob = "bytes", uuid = "uuid", json = "json",
  date = "moment", datetime = "moment", timestamp = "moment", time = "time",
}
local IS_NUMERIC_SORT <const> = { enum = true, set = true, bit = true }

---@class connectors.mysql.verify_reader : myco.verify.reader
---@field session connectors.mysql.session
---@field from string
---@field selected string
---@field floats table<integer, boolean>
---@field order string[] Expressions for the columns of the primary key.
local Reader <const> = {}
Reader.__index = Reader

--- Makes the session read-only, and raises its idle timeout, since it waits while the other database is being read.
---@param session connectors.mysql.session
---@return table?
---@return string? message
function M.prepare(session) return session:query("set session transaction read only; set wait_timeout = 86400") end

--- Returns the quoted name of a destination's table, for a FROM clause.
---@param target connectors.mysql.target
---@return string
function M.from(target) return target.sql end

-- Returns column types by lowercase name. MariaDB shows JSON as text, so it is recognised by its json_valid() check.
local function read_column_types(session, from)
  local rows, message = session:query("show columns from " .. from)
  local show_create_rows
  if rows then show_create_rows, message = session:query("show create table " .. from) end
  if not show_create_rows then return nil, message end
  local column_types <const> = {}
  for _, row in ipairs(rows) do
    local is_json <const> = show_create_rows[1][2]:find(("json_valid(%s)"):format(quote_name(row[1])), 1, true)
    column_types[row[1]:lower()] = is_json and "json" or row[2]:match "^%w+"
  end
  return column_types
end

-- Returns the SQL expression for a column. The server prints only six digits of a FLOAT, so it is converted to DOUBLE.
local function column_expression(name, type, for_ordering)
  return quote_name(name) .. (type == "float" and " + 0e0" or for_ordering and IS_NUMERIC_SORT[type] and " + 0" or "")
end

---@param session connectors.mysql.session
---@param batch any
---@param wanted myco.verify.table
---@return myco.verify.reader?
---@return string? message
---@return string[]? missing The wanted columns that the table does not have.
function M.open(session, batch, wanted)
  local column_types, message = read_column_types(session, wanted.from)
  local primary_key_rows
  if column_types then primary_key_rows, message = session:query(PRIMARY_KEY_SQL:format(wanted.from)) end
  if not primary_key_rows then return nil, message end
  local self <const> = { session = session, batch = batch, from = wanted.from, kinds = {}, names = {}, floats = {} }
  local missing_columns, selected = {}, {}
  for i, name in ipairs(wanted.columns) do
    local type <const> = column_types[name:lower()]
    if not type then missing_columns[#missing_columns + 1] = name end
    self.kinds[i], self.names[i], self.floats[i] = COMPARISON_KINDS[type] or "other", quote_name(name), type == "float"
    selected[i] = ("%s as mycorrizal_%d"):format(column_expression(name, type), i)
  end
  if missing_columns[1] then return nil, nil, missing_columns end
  self.selected, self.order = table.concat(selected, ", "), {}
  for _, row in ipairs(primary_key_rows) do
    self.order[tonumber(row[4])] = column_expression(row[5], column_types[row[5]:lower()], true)
  end
  return (setmetatable(self, Reader))
end

local function read_page(self, sql, size, key_count)
  self.batch:turn()
  local row_count <const>, key, has_more = self.session:page(sql, size, self.batch, key_count, self.floats, self)
  if not row_count then return nil, (errors.explain(key)) end
  return row_count, key, has_more
end

---@param condition string
---@return integer? count
---@return string? message
function Reader:find(condition)
  local row_count <const>, message, has_more = read_page(self,
    ("select %s from %s where %s"):format(self.selected, self.from, condition), LOOKUP_RESULT_BYTES_MAX, 0)
  if has_more then return nil, "the differing rows are too large to be read again" end
  return row_count, message
end

local function scan_by_key(self)
  local order_sql <const> = table.concat(self.order, ", ")
  local condition, limit = "", 64
  return function()
    local row_count <const>, key = read_page(self, ("select %s, %s from %s %s order by %s limit %d"):format(
      self.selected, order_sql, self.from, condition, order_sql, limit), CHUNK_BYTES, #self.order)
    if not row_count then return nil, key end
    if row_count == 0 then return false end
    condition, limit = "where " .. columns.key_condition(self.order, ">", key), math.min(CHUNK_ROWS, 16 + row_count * 2)
    return row_count
  end
end

-- Scans a table without a key, one range of row hashes at a time. OFFSET would shift under concurrent writes, so it is
-- used only to page through rows with the same hash, which are normally identical.
local function scan_by_hash(self)
  local hash_sqls <const> = {}
  for i, name in ipairs(self.names) do hash_sqls[i] = ("crc32(cast(%s as binary))"):format(name) end
  local sql <const> = ("select %s from %s where crc32(concat_ws(',', %s))"):format(
    self.selected, self.from, table.concat(hash_sqls, ", "))
  local range_start, width, offset = 0, CRC32_RANGE, 0
  return function()
    while range_start < CRC32_RANGE do
      local row_count <const>, message, has_more = read_page(self,
        ("%s between %d and %d limit %d, %d"):format(sql, range_start, range_start + width - 1, offset, RANGE_ROWS),
          HASH_RANGE_BYTES, 0)
      if not row_count then return nil, message end
      if not has_more and row_count < RANGE_ROWS then
        local is_sparse <const> = row_count < RANGE_ROWS // 4
        range_start, width, offset = range_start + width, math.min(CRC32_RANGE, is_sparse and width * 2 or width), 0
        return row_count
      elseif width == 1 then
        offset = offset + row_count
        return row_count
      end
      width = math.max(1, width // 4)
    end
    return false
  end
end

function Reader:scan() return self.order[1] and scan_by_key(self) or scan_by_hash(self) end

function Reader:equals(column, value)
  local kind <const> = self.kinds[column]
  local literal
  if kind == "number" then
    literal = value.type == "number" and value.text
  elseif kind == "bytes" then
    literal = ("x'%s'"):format(text.to_hex(value.text))
  elseif kind == "moment" then
    literal = value.text:find "^%d%d%d%d%-[%d:.TZ-]+$" and self.session:quote_text((value.text:gsub("Z$", "")))
  elseif kind == "text" or kind == "padded" or kind == "uuid" then
    literal = value.type ~= "bytes" and self.session:quote_text(value.text)
  end
  return literal and ("%s = %s"):format(self.names[column], literal) or nil
end

return M
