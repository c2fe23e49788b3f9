-- Reads the rows of a MySQL or MariaDB table or query: once, or continuously by polling an increasing column (`by`). It
-- does not see deletes, or updates that do not increase that column.

local columns <const> = require "connectors.mysql.columns"
local connection_options <const> = require "connectors.mysql.connection_options"
local describe <const> = require "connectors.mysql.describe"
local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local open_transactions <const> = require "connectors.mysql.open_transactions"
local sql_reader <const> = require "mycorrizal.connector.sql_reader"
local sql_source <const> = require "mycorrizal.connector.sql_source"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local ROWS_INITIAL <const>, ROWS_MAX <const> = 64, 50000
local LATE_ROW_MARGIN_MIN_S <const> = 0.2 -- This limits how often the list of open transactions is read.

local OPTIONS <const> = {
  margin = {
    type = "duration", default = "5s",
    doc = "safety margin for rows that are committed late. Set it to the longest expected delay from the moment a "
      .. "transaction computes a row's `by` value to the transaction's first write. If the MySQL user has the PROCESS "
      .. "privilege, the source also waits for open transactions",
  },
}

---@class connectors.mysql.query The SQL fragments of the source's query, in which the rows have the alias `r`.
---@field from string The FROM clause.
---@field columns string The SELECT list.
---@field floats table<integer, boolean> Which columns are 4-byte floats.
---@field order string[] The expressions by which the rows are ordered.
---@field key string[] The same for a SELECT list, with a BIT as a number, because MariaDB cannot compare it with bytes.
---@field names string[] Their columns.

---@class connectors.mysql.reader: myco.sql_reader.handle
---@field query connectors.mysql.query?
---@field row_limit integer The row limit of the next page.
---@field lacks_privilege boolean? This user may not list open transactions.

local function quote_column(name) return "r." .. mysql_session.quote_name(name) end

-- Returns whether `by` is NULL in some row. Uses <=>, because IS NULL is also true for the date 0000-00-00.
local function order_column_has_nulls(handle)
  return sql_reader.exists(handle.session, handle.query.from, quote_column(handle.options.by) .. " <=> null")
end

local function describe_columns(column_set)
  local described <const> = {}
  for _, name in ipairs(column_set.names) do
    local type <const> = column_set.by_name[name].type
    local column <const> = type ~= "" and describe.describe_column(name, type)
    if column then described[#described + 1], column.native = column, nil end
  end
  return table_schema.of_columns("mysql", described)
end

local IS_REPLICA_SQL <const> = [[@@read_only
  or exists (select 1 from information_schema.processlist where user = 'system user' and command <> 'Daemon')]]

local function prepare_query(handle)
  local session, options = handle.session, handle.options
  local from_clause, message, code = columns.from_clause(session, options)
  if not from_clause then return nil, message, code end
  local from_sql <const>, keys <const> = from_clause.sql, options.key or from_clause.keys
  if not keys[1] then return nil, sql_reader.NO_KEY, "EINVAL" end
  local column_set
  column_set, message, code = columns.find_columns(session, from_clause)
  if not column_set then return nil, message, code end
  local order_columns <const> = sql_source.order(options.by, keys)
  local ok
  ok, message, code = sql_source.check_columns(column_set.names, order_columns)
  if ok and options.key then ok, message, code = sql_reader.check_key(session, from_sql, options.key, quote_column) end
  if not ok then return nil, message, code end
  local order_sql <const>, key_sql <const> = {}, {}
  for i, name in ipairs(order_columns) do
    order_sql[i] = columns.column_sql(column_set.by_name[name], true)
    key_sql[i] = order_sql[i] .. (column_set.by_name[name].type:find "^bit" and " + 0" or "")
  end
  handle.is_unique = false
  for _, index in ipairs(from_clause.unique or {}) do
    handle.is_unique = handle.is_unique or sql_source.check_columns(order_columns, index)
  end
  sql_reader.warn_of_replica(handle, "dual", IS_REPLICA_SQL)
  local select_list <const>, is_float <const> = columns.select_list(column_set)
  handle.query = {
    from = from_sql, columns = select_list, floats = is_float, order = order_sql, key = key_sql, names = order_columns,
  }
  handle.schemas, handle.row_limit = describe_columns(column_set), handle.row_limit or ROWS_INITIAL
  return true
end

local function open_session(address)
  local session, message, code = mysql_session.open(address, true)
  if not session then return nil, message, code end
  local ok
  ok, message, code = session:query "set session transaction read only"
  if not ok then session:close() end
  return ok and session, message, code
end

local function select_sql(handle, after_key, end_position, by_max, highest_key)
  local query <const>, where <const> = handle.query, {}
  if handle.options.by then where[1] = query.order[1] .. " is not null" end
  if after_key then
    where[#where + 1] = after_key.with_ties and ("%s >= %s"):format(query.order[1], after_key[1])
      or columns.key_condition(query.order, ">", after_key)
  end
  if end_position then
    where[#where + 1] = end_position.key and columns.key_condition(query.order, "<=", end_position.key) or "false"
  elseif highest_key then
    where[#where + 1] = columns.key_condition(query.order, "<=", highest_key)
  elseif by_max then
    where[#where + 1] = ("%s <= %s"):format(query.order[1], by_max)
  end
  return ("select %s, %s from %s %s order by %s limit %d"):format(query.columns, table.concat(query.key, ", "),
    query.from, where[1] and "where " .. table.concat(where, " and ") or "",
    table.concat(query.order, ", "), handle.row_limit)
end

-- Reads the next page into the batch. See myco.workflow.rows.database.
local function read_page(handle, after_key, end_position, by_max, highest_key)
  local query <const>, row_limit <const> = handle.query, handle.row_limit
  handle.batch:turn()
  local row_count, key, has_more = handle.session:page(select_sql(handle, after_key, end_position, by_max, highest_key),
    handle.context.batch_size, handle.batch, #query.order, query.floats, query)
  if not row_count then return nil, errors.explain(key) end
  handle.row_limit = math.min(ROWS_MAX, math.max(ROWS_INITIAL, row_count * (has_more and 2 or 4)))
  return row_count, key, has_more or row_count == row_limit
end

-- Returns the highest value of the `by` column, and the ID range of open transactions, which may commit lower values.
local function sample_max_and_open_transactions(handle, needs_transactions)
  local query <const> = handle.query
  local row_count, key = handle.session:page(("select max(%s) from %s"):format(query.key[1], query.from), 1,
    handle.context.engine:batch(), 1, {})
  if not row_count then return nil, errors.explain(key) end
  local largest <const> = key[1] ~= "null" and key[1] or nil
  if not needs_transactions then return { largest = largest, lacks_transactions = true } end
  local ids <const>, message, code = open_transactions.read(handle)
  if not ids then return nil, message, code end
  return { largest = largest, oldest = ids.lowest or math.maxinteger, next = (ids.highest or 0) + 1 }
end

-- Returns the key of the last row, or false if there are no rows.
local function find_highest_key(handle)
  local query <const>, descending <const> = handle.query, {}
  for i, name in ipairs(query.order) do descending[i] = name .. " desc" end
  local row_count, key = handle.session:page(("select %s from %s where %s is not null order by %s limit 1"):format(
    table.concat(query.key, ", "), query.from, query.order[1], table.concat(descending, ", ")), 1,
    handle.context.engine:batch(), #query.order, {}, query)
  if not row_count then return nil, errors.explain(key) end
  return row_count > 0 and key
end

return sql_reader.source {
  connection = connection_options, options = OPTIONS, margin_min = LATE_ROW_MARGIN_MIN_S, open_session = open_session,
  prepare = prepare_query, sample = sample_max_and_open_transactions, page = read_page, highest = find_highest_key,
  has_nulls = order_column_has_nulls, key_fields = function(handle) return handle.query.names end,
  key_sql = function(handle) return handle.query.from, table.concat(handle.query.order, ", ") end,
  rows_with = function(handle, key) return handle.query.from, columns.key_condition(handle.query.order, "=", key) end,
}
