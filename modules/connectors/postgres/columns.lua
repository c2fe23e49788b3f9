-- What is read of a server, as SQL: a table or a query, and the types of its columns.

local table_names <const> = require "connectors.postgres.table_name"
local tables <const> = require "connectors.postgres-changes.tables"
local trouble <const> = require "connectors.postgres.errors"

local M <const> = {}

-- Of a table its quoted name and its primary key; a view has none.
local function find_table(session, name)
  local found, message, code = tables.find(session, name)
  if found then
    local keys = {}
    for i, column in ipairs(found.keys) do keys[i] = column.name end
    return found.sql, keys
  end
  if code ~= "EINVAL" then return nil, message, code end
  local view <const>, why, which = table_names.resolve(session, name)
  if not view then return nil, why, which end
  return view.sql, {}
end

--- What stands behind `from`, and the columns of the table's primary key.
---@param session connectors.postgres.session
---@param options { table: string?, query: string? }
---@return string?
---@return string[]|string keys or message
---@return string? code
function M.from(session, options)
  if options.query then return ("(%s\n) rows"):format((options.query:gsub("[;%s]+$", ""))), {} end
  return find_table(session, options.table)
end

--- Its columns, as the decoder wants them.
---@param session connectors.postgres.session
---@param from string
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.find(session, from)
  session:send(("select * from %s limit 0"):format(from))
  local kind, value = session:answer(true)
  local columns = kind == "rows" and session.pq:columns()
  session:rest()
  if not columns then return nil, trouble.explain(value or { message = "the database connection was closed" }) end
  return tables.complete(session, { oid = 0, name = "", columns = columns, plain = true })
end

return M
