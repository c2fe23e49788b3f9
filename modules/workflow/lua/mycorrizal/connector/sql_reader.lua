-- The source and the lookup of a SQL connector. Each owns a read-only session, and reconnects when necessary. A driver
-- provides the queries of one database. sql_source.lua and sql_lookup.lua decide which rows are read.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local sql_lookup <const> = require "mycorrizal.connector.sql_lookup"
local sql_source <const> = require "mycorrizal.connector.sql_source"
local watermark <const> = require "mycorrizal.connector.watermark"

local M <const> = {}

local BATCH_MAX <const> = 1 << 30
local SHARED_KEY <const> = "several rows have the same value in %s, so some would be skipped: set `key` to columns "
  .. "that are unique for each row under their collation, and use --from start"
local WRONG_ORDER <const> = "cannot read the rows in the order of %s, because the database compares these values "
  .. "differently than it sorts them: set `key` or `by` to columns of another type, and use --from start"
local VOLATILE_KEY <const> = "the values of %s change between queries, so rows can be skipped or repeated: do not "
  .. "compute `key` or `by` with a function such as now() or random()"
local KEY_CHECKS_MAX <const>, FIRST_ROWS <const> = 8, 3

--- The error for a key column that contains NULL.
M.NULL_KEY = "some rows have NULL in the column %s: the columns in `key` must not be null"

--- The error for a table or a query whose key is unknown.
M.NO_KEY = "cannot identify rows without a primary key: set `key` to columns that are unique for each row"

---@class myco.sql_reader.connection A connector's connection_options.lua, which defines how to reach its database.
---@field OPTIONS table<string, table>
---@field read fun(options: table, context: table): any, string?, string? Returns the address of the database.

---@class myco.sql_reader.driver The driver of a source. Its functions that return nil also return a message and a code.
---@field connection myco.sql_reader.connection
---@field options table<string, table> The options that add to or replace the common ones.
---@field near "machine"? Set if the database is a local file.
---@field margin_min number? The lower limit of the option `margin`, in seconds.
---@field open_session fun(address: any, options: table): any, string?, string? Opens a read-only session.
---@field prepare fun(handle: table): true?, string?, string? Examines the table or the query in a new session,
--- and sets `handle.schemas`.
---@field sample fun(handle: table, needs_transactions: boolean): table?, string?, string? See watermark.lua.
---@field rows_with (fun(handle: table, key: any[]): string, string)? Returns the FROM and WHERE of a key's rows.
---@field key_sql (fun(handle: table): string, string)? Returns the FROM clause, and the key as a SELECT list.
---@field shared_key_max integer? Set if a page with a `stop` has no size limit: how many rows may then share a key.
---@field page function This function and the next five are those of myco.workflow.rows.database, with the handle as
--- their first argument.
---@field highest function
---@field has_nulls function
---@field key_fields function?
---@field poll function? (default: that of the watermark)
---@field due_ms function? (default: that of the watermark)

---@class myco.sql_reader.handle A driver adds its own fields.
---@field driver myco.sql_reader.driver
---@field options table
---@field context table
---@field address any
---@field batch any
---@field session any
---@field source myco.workflow.rows
---@field is_unique boolean? An index ensures that no two rows have the same key.
---@field first_rows any[][]? A few rows from the start of a scan, each followed by its key.
---@field has_read boolean?
---@field last_key any[]? The key at which the last page ended.
---@field schemas table<string, myco.table_schema>? The types of the columns.
---@field is_replica boolean?
---@field watermark myco.watermark The value of the increasing column (`by`) up to which reading cannot miss a row.

---@param session any
---@param from string
---@param condition string
---@return boolean?
---@return string? message
---@return string? code
function M.exists(session, from, condition)
  local rows <const>, message, code = session:query(("select 1 from %s where %s limit 1"):format(from, condition))
  return rows and rows[1] ~= nil, message, code
end

--- Warns once if the source polls a replica, which a row of `from` shows, or if the server cannot tell.
---@param handle myco.sql_reader.handle
---@param from string
---@param condition string
function M.warn_of_replica(handle, from, condition)
  if not handle.options.by or handle.is_replica or M.exists(handle.session, from, condition) == false then return end
  handle.is_replica = true
  handle.context.log("warn", "the source may be a replica, which cannot see the open transactions of its primary. Rows "
    .. "of a transaction that lasts longer than `margin` may be skipped: read from the primary, or raise `margin`")
end

--- Sets `ignores_case` in the descriptions of text columns. A collation that the database cannot apply counts as such.
---@param session any
---@param from string
---@param columns myco.table_schema.column[]
---@param quote fun(name: string): string Returns the SQL for a column.
function M.describe_collations(session, from, columns, quote)
  for _, column in ipairs(columns) do
    local native <const> = column.native or not column.custom and "text" or ""
    if column.type == "text" and (native == "text" or native:find "^character varying") then
      local probe <const> = ("(select %s as v from %s where 1 = 0 union all select 'a') probe"):format(
        quote(column.name), from)
      column.ignores_case = M.exists(session, probe, "v = 'A'") ~= false or nil
    end
  end
end

--- Fails if a key column contains NULL. Every comparison with NULL is false, so such a row would be skipped.
---@param session any
---@param from string
---@param names string[]
---@param quote fun(name: string): string Returns the SQL for a column.
---@return true?
---@return string? message
---@return string? code
function M.check_key(session, from, names, quote)
  local null_checks <const> = {}
  for i, name in ipairs(names) do null_checks[i] = quote(name) .. " is null" end
  local has_nulls <const>, message, code = M.exists(session, from, table.concat(null_checks, " or "))
  if has_nulls then return nil, M.NULL_KEY:format(table.concat(names, " or ")), "EINVAL" end
  return has_nulls == false or nil, message, code
end

local function has_key(handle, key) return M.exists(handle.session, handle.driver.rows_with(handle, key)) ~= false end

local function key_problem(handle) return VOLATILE_KEY:format(table.concat(handle.driver.key_fields(handle), ", ")) end

local function read_first_rows(handle)
  local from <const>, key <const> = handle.driver.key_sql(handle)
  return handle.session:query(("select *, %s from %s limit %d"):format(key, from, FIRST_ROWS))
end

-- Returns whether two results of read_first_rows() are the same rows with other keys: every key has changed, and the
-- columns that have changed in no row tell the rows apart.
local function have_new_keys(before, after, key_count)
  if #before < 2 or #before ~= #after then return false end
  local width, is_changed <const>, seen <const> = 0, {}, {}
  for column in pairs(before[1]) do width = math.max(width, column) end -- A NULL leaves a hole, but no key is NULL.
  for i, row in ipairs(before) do
    local has_new_key = false
    for column = 1, width do
      if row[column] ~= after[i][column] then is_changed[column], has_new_key = true, column > width - key_count end
    end
    if not has_new_key then return false end
  end
  for _, row in ipairs(before) do
    local identity = ""
    for column = 1, width do identity = ("%s %q"):format(identity, not is_changed[column] and row[column]) end
    if seen[identity] then return false end
    seen[identity] = true
  end
  return true
end

-- Returns the highest key. Fails if every query finds another one, and no longer finds the previous one.
local function find_stable_highest(handle)
  local previous
  if not (handle.options.by or handle.is_unique) then
    local rows <const>, message, code = read_first_rows(handle)
    if not rows then return nil, message, code end
    handle.first_rows = rows
  end
  for _ = 1, KEY_CHECKS_MAX do
    local key <const>, message, code = handle.driver.highest(handle)
    if not key or handle.is_unique or deep_equal(key, previous) then return key, message, code end
    if previous and has_key(handle, previous) then return key end
    previous = key
  end
  if not handle.options.by then -- The last rows may be short-lived, as in a queue. An earlier key then still exists.
    local row_count <const>, key <const>, code <const> = handle.driver.page(handle, nil, nil, nil, previous)
    if not row_count then return nil, key, code end
    if row_count > 0 and has_key(handle, key) then
      handle.context.log("warn", key_problem(handle)) -- The key may also be volatile in only some rows.
      return previous
    end
  end
  return nil, key_problem(handle), "EINVAL"
end

-- Returns whether the database confirms that the highest key still exists, and is not `after` in another spelling.
local function is_highest_unread(handle, after, highest)
  local current, message, code = handle.driver.highest(handle)
  local has_moved <const> = current and not handle.is_unique and not deep_equal(current, highest)
  if has_moved and not has_key(handle, highest) and not (after and has_key(handle, after)) then
    local rows <const>, err, err_code = read_first_rows(handle)
    if not rows then return nil, err, err_code end
    if have_new_keys(handle.first_rows or {}, rows, #handle.driver.key_fields(handle)) then
      return nil, key_problem(handle) .. ", and use --from start", "EINVAL"
    end
    handle.context.log("warn", key_problem(handle)) -- The rows may also have been replaced.
  end
  if not deep_equal(current, highest) or not after then return deep_equal(current, highest), message, code end
  local from <const>, condition <const> = handle.driver.rows_with(handle, highest)
  local _, after_condition <const> = handle.driver.rows_with(handle, after)
  local is_read
  is_read, message, code = M.exists(handle.session, from, condition .. " and " .. after_condition)
  return is_read == false, message, code
end

-- Reads a page, and fails instead of skipping or repeating rows. Each page must advance, and must have all rows with
-- its last key. A scan must reach the highest key.
local function read_checked_page(handle, after, stop, bound, highest)
  local driver <const>, fields <const> = handle.driver, handle.driver.key_fields(handle)
  if after and handle.first_rows and not handle.has_read and not has_key(handle, after) then
    handle.context.log("warn", key_problem(handle)) -- The scan resumes, so the row may also have been deleted.
  end
  handle.has_read = true
  local row_count, key, has_more = driver.page(handle, after, stop, bound, highest)
  local ends_early, rows, message, code
  if row_count == 0 and highest and not handle.options.by and after == handle.last_key then
    ends_early, message, code = is_highest_unread(handle, after, highest)
    if message then return nil, message, code end
  end
  if ends_early then row_count, key, has_more = driver.page(handle, after, stop, bound, highest) end -- Avoids a race.
  if ends_early and row_count == 0 or row_count and row_count > 0 and deep_equal(key, after) then
    return nil, WRONG_ORDER:format(table.concat(fields, ", ")), "EINVAL"
  end
  handle.last_key = key
  if not row_count or row_count == 0 or handle.is_unique or has_more == false then return row_count, key, has_more end
  rows, message, code = handle.session:query(("select count(*) from %s where %s"):format(driver.rows_with(handle, key)))
  if not rows then return nil, message, code end
  local count <const> = math.max(1, tonumber(rows[1][1]))
  local first_row <const> = row_count - count + 1 -- The page has all these rows if they begin here.
  if first_row > 0 and handle.batch:hashes(first_row, fields) == handle.batch:hashes(row_count, fields) then
    return row_count, key, has_more
  end
  if count > (driver.shared_key_max or 0) then return nil, SHARED_KEY:format(table.concat(fields, ", ")), "EINVAL" end
  row_count, key, has_more = driver.page(handle, after, { key = key })
  if row_count == 0 then return read_checked_page(handle, after, stop, bound, highest) end -- The rows were deleted.
  return row_count, key, has_more
end

local function new_handle(driver, options, context)
  local ok, message, code = sql_source.check(options)
  if not ok then return nil, message, code end
  local address
  address, message, code = driver.connection.read(options, context)
  if not address then return nil, message, code end
  return {
    driver = driver, options = options, context = context, address = address, batch = context.engine:batch(BATCH_MAX),
  }
end

local function close_session(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
end

local function ensure_connected(handle, prepare, ...)
  if handle.session and handle.session:is_alive() then return true end
  close_session(handle)
  local ok, message, code
  handle.session, message, code = handle.driver.open_session(handle.address, handle.options)
  if handle.session then ok, message, code = prepare(handle, ...) end
  if not ok then close_session(handle) end
  return ok, message, code
end

-- Returns a read's results. Closes the session on ENOTCONN: a SQLite session looks alive after its file is replaced.
local function close_if_disconnected(handle, batch, message, code)
  if not batch and code == "ENOTCONN" then close_session(handle) end
  return batch, message, code
end

local function open_source(driver, options, context)
  local handle, message, code = new_handle(driver, options, context)
  if not handle then return nil, message, code end
  local function bind_handle(method) return method and function(...) return method(handle, ...) end end
  handle.watermark = watermark.new(math.max(options.margin, driver.margin_min or 0), context.log,
    bind_handle(driver.sample))
  handle.source, message, code = sql_source.new(options, context, handle.batch, {
    page = bind_handle(driver.rows_with and read_checked_page or driver.page),
    highest = bind_handle(driver.rows_with and find_stable_highest or driver.highest),
    has_nulls = bind_handle(driver.has_nulls), key_fields = bind_handle(driver.key_fields),
    poll = bind_handle(driver.poll) or function() return handle.watermark:poll() end,
    due_ms = bind_handle(driver.due_ms) or function() return handle.watermark:due_ms() end,
  })
  if not handle.source then return nil, message, code end
  local ok
  ok, message, code = ensure_connected(handle, driver.prepare)
  if not ok then return nil, message, code end
  if options.by and options.query and driver.rows_with and not next(context.positions) then -- It may sort all rows.
    message = select(2, find_stable_highest(handle)) -- A busy row can also cause this, so it is not an error.
    if message then context.log("warn", message) end
  end
  if not handle.source:begins_now() then return handle end
  local key
  key, message, code = driver.highest(handle)
  if key == nil then
    close_session(handle)
    return nil, message, code
  end
  handle.source:skip(key or nil)
  return handle
end

--- Builds a connector's source (its options, open, read and close) from a database's `driver`.
---@param driver myco.sql_reader.driver
---@return table
function M.source(driver)
  local options <const> = merge_tables(driver.connection.OPTIONS, sql_source.OPTIONS, driver.options)
  return {
    options = options, near = driver.near, before = sql_source.before, close = close_session, driver = driver,
    open = function(...) return open_source(driver, ...) end,
    schemas = function(handle) return handle.schemas end,
    lag = function(handle) return handle.source:lag() end,
    read = function(handle)
      local ok <const>, message, code = ensure_connected(handle, driver.prepare)
      if not ok then return nil, message, code end
      return close_if_disconnected(handle, handle.source:read())
    end,
  }
end

--- Builds a connector's `lookup` (see lookup_cache.lua), which uses the same options and driver as its source.
---@param source table A result of M.source().
---@param prepare fun(handle: table, wanted: myco.sql_lookup.spec): true?, string?, string? Builds the query in a
--- new session.
---@param read fun(handle: table, keys: string[]): any, any, string? See myco.sql_lookup.database.
---@return table
function M.lookup(source, prepare, read)
  local function open(options, context, lookup_spec)
    local handle <const>, message, code = new_handle(source.driver, options, context)
    if not handle then return nil, message, code end
    return sql_lookup.open({
      connect = function() return ensure_connected(handle, prepare, lookup_spec) end,
      read = function(keys) return close_if_disconnected(handle, read(handle, keys)) end,
      close = function() close_session(handle) end,
    }, lookup_spec, context)
  end
  return { options = source.options, near = source.near, open = open, find = sql_lookup.find, close = sql_lookup.close }
end

return M
