-- Reads an SQLite table for `mycorrizal workflow verify`. Each query is its own read-only transaction. The interface is
-- described in mycorrizal/workflow/verify/table_comparison.lua.

local sqlite_session <const> = require "connectors.sqlite.session"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local quote_name <const>, quote_text <const> = sqlite_session.quote_name, sqlite_session.quote_text
local CHUNK_BYTES <const>, CHUNK_ROWS <const>, LOOKUP_BYTES <const> = 1 << 20, 10000, 1 << 28

local COLUMNS_SQL <const> = [[select c.name, c.pk, t.wr from pragma_table_xinfo(%s) c, pragma_table_list(%s) t
  order by c.pk]]

---@class connectors.sqlite.verify_reader : myco.verify.reader
---@field session connectors.sqlite.session
---@field from string
---@field order string[] The row ID, or the primary key of a table WITHOUT ROWID.
local Reader <const> = {}
Reader.__index = Reader

--- Makes the session read-only.
---@param session connectors.sqlite.session
---@return table?
---@return string? message
function M.prepare(session) return session:query "pragma query_only = on" end

--- Returns the unquoted name of a destination's table. open() quotes it.
---@param target myco.table_adapter.target
---@return string
function M.from(target) return target.table end

-- Returns one of the row ID's three aliases that is not also the name of a column.
local function find_unused_rowid_alias(has_column)
  for _, name in ipairs { "rowid", "_rowid_", "oid" } do
    if not has_column[name] then return name end
  end
end

---@param session connectors.sqlite.session
---@param batch any
---@param wanted myco.verify.table
---@return myco.verify.reader?
---@return string? message
---@return string[]? missing The wanted columns that the table does not have.
function M.open(session, batch, wanted)
  local rows <const>, message = session:query(COLUMNS_SQL:format(quote_text(wanted.from), quote_text(wanted.from)))
  if not rows then return nil, message end
  local is_existing_column, missing_columns, primary_key, names, kinds = {}, {}, {}, {}, {}
  for _, row in ipairs(rows) do
    is_existing_column[row[1]:lower()] = true
    if row[2] > 0 then primary_key[#primary_key + 1] = quote_name(row[1]) end
  end
  for i, name in ipairs(wanted.columns) do
    if not is_existing_column[name:lower()] then missing_columns[#missing_columns + 1] = name end
    names[i], kinds[i] = quote_name(name), wanted.kinds and wanted.kinds[i] or "other"
  end
  if missing_columns[1] then return nil, nil, missing_columns end
  local order_columns <const> = rows[1][3] == 1 and primary_key or { find_unused_rowid_alias(is_existing_column) }
  if not order_columns[1] then return nil, "its columns rowid, _rowid_ and oid hide the row ID" end
  return (setmetatable({
    session = session, batch = batch, from = quote_name(wanted.from), names = names, kinds = kinds,
    order = order_columns,
  }, Reader))
end

---@param condition string
---@return integer? count
---@return string? message
function Reader:find(condition)
  self.batch:turn()
  local row_count <const>, message, has_more = self.session:page(("select %s from %s where %s"):format(
    table.concat(self.names, ", "), self.from, condition), LOOKUP_BYTES, self.batch, 0)
  if row_count and has_more then return nil, "the differing rows are too large to be read again" end
  return row_count, message --[[@as string]]
end

function Reader:scan()
  local order_by <const> = table.concat(self.order, ", ")
  local where_clause = ""
  return function()
    self.batch:turn()
    local row_count <const>, key = self.session:page(("select %s, %s from %s %s order by %s limit %d"):format(
      table.concat(self.names, ", "), order_by, self.from, where_clause, order_by, CHUNK_ROWS), CHUNK_BYTES, self.batch,
      #self.order)
    if not row_count then return nil, key end
    if row_count == 0 then return false end
    where_clause = ("where (%s) > (%s)"):format(order_by, table.concat(key --[[@as string[] ]], ", "))
    return row_count
  end
end

-- Returns a condition that matches a value, which any SQLite column can hold as text, as a blob or as a number.
function Reader:equals(column, value)
  local blob_literal <const> = ("x'%s'"):format(text.to_hex(value.text))
  return ("%s in (%s, cast(%s as text)%s)"):format(self.names[column], blob_literal, blob_literal,
    value.type == "number" and ", " .. value.text or "")
end

return M
