-- Builds the FROM clause for reading a PostgreSQL table or query, finds its column types, and decodes its rows.

local describe <const> = require "connectors.postgres.describe"
local table_name <const> = require "connectors.postgres.table_name"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

-- Returns the quoted name and the primary key columns of a table. A view has no key.
local function find_table(session, name)
  local relation, message, code = tables.read_definition(session, name)
  if relation then
    local keys = {}
    for i, column in ipairs(relation.keys) do keys[i] = column.name end
    return relation.sql, keys
  end
  if code ~= "EINVAL" then return nil, message, code end
  local view <const>, reason, err_code = table_name.resolve(session, name)
  if not view then return nil, reason, err_code end
  return view.sql, {}
end

--- Returns the FROM clause for the option `table` or `query`, and the columns of the table's primary key.
---@param session connectors.postgres.session
---@param options { table: string?, query: string? }
---@return string?
---@return string[]|string keys_or_message
---@return string? code
function M.from_clause(session, options)
  if options.query then return ("(%s\n) rows"):format((options.query:gsub("[;%s]+$", ""))), {} end
  return find_table(session, options.table)
end

--- Returns the columns of a FROM clause, in the form that the decoder needs.
---@param session connectors.postgres.session
---@param from string
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.find_columns(session, from)
  local row_count <const>, message, code = session:query_keeping_rows(("select * from %s limit 0"):format(from))
  if not row_count then return nil, message, code end
  local columns <const> = session.pq:columns()
  session:discard_results()
  return tables.resolve_columns(session, { oid = 0, name = "", columns = columns, plain = true })
end

--- Returns the result of `schemas()` for the rows of a query.
---@param session connectors.postgres.session
---@param query connectors.changes.table A result of find_columns().
---@return table<string, myco.table_schema>?
---@return string? message
---@return string? code
function M.schemas(session, query)
  local description <const>, message, code =
    describe.describe_streamed_table(session, { schema = "", name = "", columns = query.columns, keyless = true })
  if not description then return nil, message, code end
  for _, column in ipairs(description.columns) do
    if (column.native or ""):find "^record" then column.native = nil end -- A table cannot have this type.
  end
  return table_schema.of_columns("postgres", description.columns)
end

--- Replaces the content of a batch with the rows that Session:query_keeping_rows() has left in the session.
---@param reader { session: connectors.postgres.session, decoder: any, rows: table, batch: any }
---@return integer count
---@return any key The key of the last row.
function M.decode_rows(reader)
  local row_count <const>, key <const> = reader.decoder:hold(reader.session.pq, reader.rows, "", "", true)
  reader.session:discard_results()
  reader.batch:turn()
  reader.decoder:rows(reader.batch)
  return row_count, key
end

return M
