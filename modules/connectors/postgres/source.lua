-- Reads the rows of a PostgreSQL table or query: once, or continuously by polling an increasing column (`by`). It does
-- not see deletes, or updates that do not increase that column. The connector postgres-changes does.

local columns <const> = require "connectors.postgres.columns"
local connection_options <const> = require "connectors.postgres.connection_options"
local errors <const> = require "connectors.postgres.errors"
local native <const> = require "mycorrizal.modules.native"
local paging <const> = require "connectors.postgres.paging"
local postgres_session <const> = require "connectors.postgres.session"
local sql_reader <const> = require "mycorrizal.connector.sql_reader"
local sql_source <const> = require "mycorrizal.connector.sql_source"
local text <const> = require "mycorrizal.text"

local ROWS_INITIAL <const>, ROWS_MAX <const> = 16, 50000
-- Most pages in a row sized by estimated rows, before one is measured in bytes.
local ROW_ESTIMATE_REUSES_MAX <const> = 64
local ROW_ESTIMATE_MIN <const> = 64 -- Only a page with this many rows is used to estimate the next pages' row count.

local OPTIONS <const> = {
  margin = {
    type = "duration", default = "5s",
    doc = "safety margin for rows that are committed late. Set it to the longest expected delay from the moment a "
      .. "transaction computes a row's `by` value to the transaction's first write. The source also waits for open "
      .. "transactions",
  },
}

-- Selects the maximum of the column `by` and the range of open transactions, in one statement to share a snapshot.
-- A snapshot's xmax follows the highest ID that has ended, so age() adds the IDs that were assigned after that one.
local WATERMARK_SQL <const> = [[
select (select max(%s) from %s)::text, pg_snapshot_xmin(now)::text,
    pg_snapshot_xmax(now)::text::bigint + age(pg_snapshot_xmax(now)::xid)
  from pg_current_snapshot() now]]

-- Matches the subscription of a plain table. A view or a partitioned table may read any subscribed table.
local IS_SUBSCRIBED_SQL <const> = [[exists (select from pg_class
  where oid = to_regclass(%s) and (oid = srrelid or relkind <> 'r'))]]

-- Matches a table's unique indexes that have only certain columns. An index does not cover inheriting tables.
local UNIQUE_INDEX_SQL <const> = [[indrelid = to_regclass(%s) and indisunique and indisvalid and indpred is null
  and indexprs is null and not exists (select from pg_inherits join pg_class c on c.oid = inhrelid
    where inhparent = indrelid and not relispartition)
  and not exists (select from pg_attribute where attnum = any ((indkey::int2[])[:indnkeyatts - 1])
    and attrelid = indrelid and (attname not in (%s) or attcollation <> all (indcollation::oid[])))]]

---@class connectors.postgres.reader: myco.sql_reader.handle
---@field rows table? The query's connectors.postgres.pages, which is also the decoder's table definition.
---@field names string[] The columns by which the rows are ordered.
---@field row_limit integer The row limit of the next page.
---@field estimated_rows integer? The row count of the last page that was measured in bytes.
---@field estimate_size integer? The batch size for which `estimated_rows` was measured.
---@field estimates_left integer How many more pages may be read with `estimated_rows`.
---@field measured_pages integer The pages measured since the last wrong estimate.
---@field backoff_pages integer How many pages to measure after a wrong estimate.

-- Returns the largest value in column `by`, and the ID range of open transactions, which may yet commit lower ones.
local function sample_watermark(handle)
  local rows, err = handle.session:execute(WATERMARK_SQL:format(handle.session:quote_name(handle.options.by),
    handle.rows.from))
  if not rows then return nil, errors.explain(err) end
  return {
    largest = rows[1][1],
    oldest = math.tointeger(tonumber(rows[1][2])), next = math.tointeger(tonumber(rows[1][3])),
  }
end

local function has_null_in_by_column(handle)
  return sql_reader.exists(handle.session, handle.rows.from, handle.session:quote_name(handle.options.by) .. " is null")
end

local function prepare_query(handle)
  local session, options = handle.session, handle.options
  local from_clause, keys, code = columns.from_clause(session, options)
  if not from_clause then return nil, keys, code end
  keys = options.key or keys
  if not keys[1] then return nil, sql_reader.NO_KEY, "EINVAL" end
  local query, message
  query, message, code = columns.find_columns(session, from_clause)
  if not query then return nil, message, code end
  local column_names = {}
  for i, column in ipairs(query.columns) do column_names[i] = column.name end
  local names, is_key = sql_source.order(options.by, keys)
  local ok
  ok, message, code = sql_source.check_columns(column_names, names)
  if ok and options.key then
    ok, message, code = sql_reader.check_key(session, from_clause, options.key,
      function(name) return session:quote_name(name) end)
  end
  if not ok then return nil, message, code end
  handle.schemas, message, code = columns.schemas(session, query)
  if not handle.schemas then return nil, message, code end
  sql_reader.describe_collations(session, from_clause, handle.schemas[""].columns,
    function(name) return session:quote_name(name) end)
  local order_columns, literals = {}, {}
  for i, name in ipairs(names) do order_columns[i], literals[i] = session:quote_name(name), session:quote_text(name) end
  sql_reader.warn_of_replica(handle, "pg_subscription_rel",
    options.table and IS_SUBSCRIBED_SQL:format(session:quote_text(from_clause)) or "true")
  handle.is_unique = options.table and sql_reader.exists(session, "pg_index",
    UNIQUE_INDEX_SQL:format(session:quote_text(from_clause), table.concat(literals, ", ")))
  for _, column in ipairs(query.columns) do column.key = is_key[column.name] end
  query.from, query.order = from_clause, table.concat(order_columns, ", ")
  handle.rows, handle.names = query, names
  if not handle.decoder then
    handle.decoder = native.load("postgres").changes(handle.batch)
    handle.row_limit, handle.estimates_left, handle.measured_pages, handle.backoff_pages = ROWS_INITIAL, 0, 0, 0
  end
  return true
end

local function open_session(parameters, options)
  parameters.target_session_attrs = nil -- Reading does not need the primary server.
  local session <const>, message, code = postgres_session.open(parameters, options.patience)
  if not session then return nil, message, code end
  local ok <const>, err = session:forbid_writes()
  if ok then return session end
  session:close()
  return nil, errors.explain(err)
end

-- Returns the last row's key, or false if there is no row. `condition`, such as "< 5", filters on the `by` column.
local function find_last_key(handle, condition)
  local descending_terms = {}
  for i, name in ipairs(handle.names) do descending_terms[i] = handle.session:quote_name(name) .. " desc" end
  local where_clause <const> = condition
    and ("where %s %s"):format(handle.session:quote_name(handle.options.by), condition)
    or ""
  local last_rows, err = handle.session:execute(("select %s from %s %s order by %s limit 1"):format(
    handle.rows.order, handle.rows.from, where_clause, table.concat(descending_terms, ", ")))
  if not last_rows then return nil, errors.explain(err) end
  return last_rows[1] or false
end

-- Returns the last row's key. Without a `by` column, fails if it has a NULL, which may be inserted after startup.
local function find_highest_key(handle)
  if handle.options.by then return find_last_key(handle, "is not null") end
  local key <const>, message, code = find_last_key(handle)
  for i, name in ipairs(key and handle.names or {}) do
    if not key[i] then return nil, sql_reader.NULL_KEY:format(name), "EINVAL" end
  end
  return key, message, code
end

local function page_conditions(handle, after_key, stop, bound)
  local session, query, conditions = handle.session, handle.rows, {}
  if handle.options.by then conditions[1] = session:quote_name(handle.options.by) .. " is not null" end
  if after_key and after_key.with_ties then
    conditions[1] = ("%s >= %s"):format(session:quote_name(handle.options.by), session:quote_text(after_key[1]))
  elseif after_key then
    conditions[#conditions + 1] = paging.key_condition(session, query.order, ">", after_key)
  end
  if stop then
    conditions[#conditions + 1] = stop.key and paging.key_condition(session, query.order, "<=", stop.key) or "false"
  elseif bound then
    conditions[#conditions + 1] = ("%s <= %s"):format(session:quote_name(handle.options.by), session:quote_text(bound))
  end
  return conditions
end

-- Fetches the next page. A query limited by row count is cheaper than one limited by bytes, so one page's row count is
-- reused for the next pages. After each wrong estimate, more pages are limited by bytes before the next estimate.
local function fetch_next_page(handle, conditions, highest_key)
  local session <const>, page_bytes <const> = handle.session, handle.context.batch_size
  if handle.estimates_left > 0 and page_bytes == handle.estimate_size then
    handle.estimates_left = handle.estimates_left - 1
    local row_count <const>, message, code = session:query_keeping_rows(
      paging.counted_page_sql(session, handle.rows, conditions, handle.estimated_rows, page_bytes, highest_key))
    if row_count == handle.estimated_rows then handle.backoff_pages = 0 end
    if not row_count or row_count == handle.estimated_rows then return row_count, message, code end
    session:discard_results()
    handle.backoff_pages = math.min(ROW_ESTIMATE_REUSES_MAX, 2 * handle.backoff_pages + 1)
    handle.measured_pages = 0
  end
  local row_count <const>, message, code = session:query_keeping_rows(
    paging.sized_page_sql(session, handle.rows, conditions, handle.row_limit, page_bytes, highest_key))
  if not row_count then return nil, message, code end
  local is_full <const> = row_count >= ROW_ESTIMATE_MIN and (row_count < handle.row_limit or row_count == ROWS_MAX)
  handle.measured_pages, handle.estimated_rows, handle.estimate_size = handle.measured_pages + 1, row_count, page_bytes
  handle.estimates_left = is_full and handle.measured_pages > handle.backoff_pages and ROW_ESTIMATE_REUSES_MAX or 0
  handle.row_limit = math.min(ROWS_MAX, math.max(ROWS_INITIAL, row_count * (row_count == handle.row_limit and 4 or 2)))
  return row_count
end

-- Reads the next page into the batch. See myco.workflow.rows.database.
local function read_page(handle, after_key, stop, by_limit, highest_key)
  local session <const>, conditions <const> = handle.session, page_conditions(handle, after_key, stop, by_limit)
  local row_count, key, code
  if stop then
    row_count, key, code = session:query_keeping_rows(paging.all_rows_sql(session, handle.rows, conditions))
  else
    row_count, key, code = fetch_next_page(handle, conditions, highest_key)
  end
  if not row_count then return nil, key, code end
  row_count, key = columns.decode_rows(handle)
  return row_count, paging.to_key_order(handle.rows.columns, handle.names, key)
end

local source <const> = sql_reader.source {
  connection = connection_options, options = OPTIONS, open_session = open_session, prepare = prepare_query,
  sample = sample_watermark, page = read_page, highest = find_highest_key, has_nulls = has_null_in_by_column,
  key_fields = function(handle) return handle.names end, shared_key_max = ROWS_MAX,
  key_sql = function(handle) return handle.rows.from, handle.rows.order end,
  rows_with = function(handle, key)
    return handle.rows.from, paging.key_condition(handle.session, handle.rows.order, "=", key)
  end,
}

-- Returns the position from which the rows with `by` >= `time_ms` are read. The column `by` must hold times.
function source.since(options, context, time_ms)
  if not options.by then
    return nil, "starting from a time requires the `by` option: set it to a timestamp column, or omit the start time "
      .. "to read all rows", "EINVAL"
  end
  local handle, message, code = source.open(options, context)
  if not handle then return nil, message, code end
  local key
  key, message, code = find_last_key(handle, ("< %s"):format(handle.session:quote_text(text.show_time(time_ms))))
  source.close(handle)
  if key == nil then return nil, ("cannot compare the column %s with a time: %s"):format(options.by, message), code end
  return key and handle.source:behind(key) or {}
end

return source
