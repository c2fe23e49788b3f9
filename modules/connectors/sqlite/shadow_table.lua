-- SQLite's statements for shadow tables. Implements myco.shadow_tables.dialect.

local sqlite_session <const> = require "connectors.sqlite.session"

local quote_name <const> = sqlite_session.quote_name

local M <const> = {
  delete = "delete from $table as t",
  update = "update or abort $table as t set $assignments from $shadow s where $same and $differs",
  assignment = "$name = s.$name",
  insert = "insert or abort into $table ($names)",
}

function M.quote_name(_, name) return quote_name(name) end

function M.quote_text(_, text) return sqlite_session.quote_text(text) end

function M.is_equal() return "t.$name is s.$name collate binary and typeof(t.$name) = typeof(s.$name)" end

---@param adapter myco.table_adapter
---@param shadow myco.shadow
---@return any ok
---@return string? message
---@return string? code
function M.create(adapter, shadow)
  local parts <const>, key <const> = {}, {}
  for i, column in ipairs(adapter.target.columns) do
    parts[i] = ("%s %s%s"):format(quote_name(column.name), column.kind == "json" and "text" or column.kind,
      column.default and (" default (%s)"):format(column.default) or "")
  end
  for i, name in ipairs(adapter.target.keys) do key[i] = quote_name(name) end
  if key[1] then parts[#parts + 1] = ("primary key (%s)"):format(table.concat(key, ", ")) end
  -- In a table with a rowid, a key of type INTEGER would reject the values that a key of type INT accepts.
  local definition <const> = ("(%s)%s;"):format(table.concat(parts, ", "), key[1] and " without rowid" or "")
  return adapter.session():query(("create table %s %s"):format(shadow.name, definition)
    .. (shadow.deleted and ("create table %s %s"):format(shadow.deleted, definition) or ""))
end

return M
