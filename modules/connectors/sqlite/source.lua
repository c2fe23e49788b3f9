-- Reads the rows of an SQLite table or query: once, or continuously by polling an increasing column (`by`). Each page
-- is read in its own transaction, which ends before the rows are delivered, so that a writer can always reset the WAL
-- file (https://www.sqlite.org/wal.html, "Avoiding Excessively Large WAL Files").

local describe <const> = require "connectors.sqlite.describe"
local sql_reader <const> = require "mycorrizal.connector.sql_reader"
local sql_source <const> = require "mycorrizal.connector.sql_source"
local sqlite_session <const> = require "connectors.sqlite.session"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local target_table <const> = require "connectors.sqlite.target_table"

local ROWID_NAMES <const> = { rowid = true, _rowid_ = true, oid = true }
-- Selects the schema version. VACUUM changes it, so a new value warns that rowids may have been renumbered.
local SCHEMA_VERSION_SQL <const> = "(select schema_version from pragma_schema_version)"
-- Matches a table's unique indexes that have only certain columns, unless a column may have another collation.
local UNIQUE_INDEX_SQL <const> = [["unique" and not partial and not exists (select 1 from pragma_index_xinfo(i.name)
  where key and (coalesce(name, '') not in (%s) or coll = 'BINARY' and %s))]]

local OPTIONS <const> = {
  by = { type = "string", doc = sql_source.OPTIONS.by.doc .. '; "rowid" is also accepted' },
  every = { type = "duration", default = "1s", doc = sql_source.OPTIONS.every.doc },
  margin = {
    type = "duration", default = "5s",
    doc = "how long to wait for rows that are written late, with a lower value in the `by` column than rows already "
      .. "read. No wait is needed if `by` is the rowid, which always increases",
  },
}

---@class connectors.sqlite.query The SQL fragments of the source's query, in which the rows have the alias `r`.
---@field from string The FROM clause.
---@field order string[] The columns by which the rows are ordered.
---@field names string[] Their names, without an implicit rowid.
---@field latest_rowid_sql string? If `by` is the rowid: the query for the latest rowid that was assigned.
---@field has_unstable_rowid boolean? The order uses an implicit rowid, which VACUUM can renumber.

---@class connectors.sqlite.reader: myco.sql_reader.handle
---@field query connectors.sqlite.query?
---@field data_version any The database's data_version at the last poll.
---@field largest string? The largest `by` value at the last poll, as an SQL literal.

local function quote_column(name) return "r." .. sqlite_session.quote_name(name) end

-- Returns a table's keys, whether it has a rowid, and its INTEGER PRIMARY KEY column (`rowid_column`), if any.
local function find_table(session, name)
  local target, message, code = target_table.find(session, name)
  if not target then return nil, message, code end
  local rows
  rows, message, code = session:query(([[select type, sql, (select type from pragma_table_xinfo(%s) where pk = 1)
    from sqlite_schema where name = %s collate nocase and type in ('table', 'view')]]):format(
    sqlite_session.quote_text(name), sqlite_session.quote_text(name)))
  if not rows then return nil, message, code end
  local row = rows[1] or {}
  local sql = (row[2] or ""):upper()
  local has_rowid = row[1] == "table" and not sql:find("WITHOUT%s+ROWID")
  local has_rowid_column = has_rowid and #target.keys == 1 and (row[3] or ""):upper() == "INTEGER"
  return {
    name = name, keys = target.keys, has_rowid = has_rowid, rowid_column = has_rowid_column and target.keys[1] or nil,
    has_autoincrement = sql:find "AUTOINCREMENT" ~= nil, has_collation = sql:find "COLLATE" ~= nil,
  }
end

-- Returns one of the rowid's three aliases that is not also the name of a column.
local function find_rowid_name(column_names)
  local used_names = {}
  for _, name in ipairs(column_names) do used_names[name:lower()] = true end
  for _, name in ipairs { "rowid", "_rowid_", "oid" } do
    if not used_names[name] then return name end
  end
end

-- Returns the query for the latest assigned rowid. Without AUTOINCREMENT, the IDs of deleted last rows are reused.
local function latest_rowid_sql(table_info, from, id)
  if not table_info.has_autoincrement then return ("select max(%s) from %s"):format(id, from) end
  return ("select seq from sqlite_sequence where name = %s collate nocase")
    :format(sqlite_session.quote_text(table_info.name))
end

-- Chooses and checks the columns by which the rows are ordered, and returns the query's fragments.
local function build_query(handle, table_info, from, column_names)
  local by_column, keys, rowid = handle.options.by, handle.options.key or table_info.keys, nil
  if table_info.has_rowid then rowid = find_rowid_name(column_names) end
  if by_column and rowid and ROWID_NAMES[by_column:lower()] then by_column = table_info.rowid_column or rowid end
  if not keys[1] and rowid then keys = { rowid } end
  if not keys[1] then return nil, sql_reader.NO_KEY, "EINVAL" end
  local is_by_rowid = by_column ~= nil and (by_column == table_info.rowid_column or by_column == rowid)
  local order_column_names, is_ordered = sql_source.order(by_column, is_by_rowid and {} or keys)
  local named_columns, order, literals = {}, {}, {}
  for i, name in ipairs(order_column_names) do
    order[i], literals[i] = name == rowid and "r." .. name or quote_column(name), sqlite_session.quote_text(name)
    if name ~= rowid then named_columns[#named_columns + 1] = name end
  end
  local ok, message, code = sql_source.check_columns(column_names, named_columns)
  if ok and keys[1] ~= rowid and not is_by_rowid then
    ok, message, code = sql_reader.check_key(handle.session, from, keys, quote_column)
  end
  if not ok then return nil, message, code end
  handle.is_unique = is_ordered[rowid] or is_ordered[table_info.rowid_column] or table_info.name and sql_reader.exists(
    handle.session, ("pragma_index_list(%s) i"):format(sqlite_session.quote_text(table_info.name)),
    UNIQUE_INDEX_SQL:format(table.concat(literals, ", "), table_info.has_collation))
  return {
    from = from, order = order, names = named_columns,
    latest_rowid_sql = is_by_rowid and latest_rowid_sql(table_info, from, order[1]) or nil,
    has_unstable_rowid = order_column_names[#order_column_names] == rowid and table_info.rowid_column == nil,
  }
end

-- Logs a warning if the order has no index, because each page then sorts the whole table.
local function warn_if_unindexed(handle)
  local plan_rows = handle.session:query(("explain query plan select * from %s order by %s"):format(
    handle.query.from, table.concat(handle.query.order, ", ")))
  for _, row in ipairs(plan_rows or {}) do
    if tostring(row[4]):find("TEMP B-TREE", 1, true) and handle.options.table then
      handle.context.log("warn", ("table %s has no index on its `by` columns, so reading each page sorts the whole "
        .. "table. Run: create index NAME on %s (%s)"):format(handle.options.table, handle.options.table,
        table.concat(handle.query.order, ", "):gsub("r%.", "")))
    end
  end
end

local function prepare_query(handle)
  local session, options = handle.session, handle.options
  local table_info = { keys = {} }
  local from_clause, message, code
  if options.query then
    from_clause = ("(%s\n) as r"):format((options.query:gsub("[;%s]+$", "")))
  else
    table_info, message, code = find_table(session, options.table)
    if not table_info then return nil, message, code end
    from_clause = sqlite_session.quote_name(options.table) .. " as r"
  end
  local column_names
  column_names, message, code = session:columns("select * from " .. from_clause)
  if not column_names then return nil, message, code end
  handle.query, message, code = build_query(handle, table_info, from_clause, column_names)
  if not handle.query then return nil, message, code end
  warn_if_unindexed(handle)
  handle.schemas = table_schema.of_columns("sqlite", describe.describe_columns(column_names))
  sql_reader.describe_collations(session, from_clause, handle.schemas[""].columns, quote_column)
  handle.data_version = nil -- Data versions of different sessions cannot be compared.
  return true
end

-- Returns the key of the last row, or false if there are no rows.
local function find_highest_key(handle)
  local query, descending_terms = handle.query, {}
  for i, name in ipairs(query.order) do descending_terms[i] = name .. " desc" end
  local batch = handle.context.engine:batch()
  local columns = table.concat(query.order, ", ") .. (query.has_unstable_rowid and ", " .. SCHEMA_VERSION_SQL or "")
  local sql = ("select %s from %s where %s is not null order by %s limit 1"):format(
    columns, query.from, query.order[1], table.concat(descending_terms, ", "))
  local row_count, key, code = handle.session:page(sql, 1, batch, #query.order + (query.has_unstable_rowid and 1 or 0))
  if not row_count then return nil, key, code end
  return row_count > 0 and key
end

local function key_condition(query, operator, key)
  return ("(%s) %s (%s)"):format(table.concat(query.order, ", "), operator, table.concat(key, ", ", 1, #query.order))
end

local function select_sql(handle, after_key, stop_position, by_limit, highest_key)
  local query, where = handle.query, {}
  local columns = table.concat(query.order, ", ")
  if handle.options.by then where[1] = query.order[1] .. " is not null" end
  if after_key then
    where[#where + 1] = after_key.with_ties and ("%s >= %s"):format(query.order[1], after_key[1])
      or key_condition(query, ">", after_key)
  end
  if after_key and query.has_unstable_rowid then
    where[#where + 1] = ("%s = %s"):format(SCHEMA_VERSION_SQL, after_key[#query.order + 1])
  end
  if stop_position then
    where[#where + 1] = stop_position.key and key_condition(query, "<=", stop_position.key) or "false"
  elseif highest_key then
    where[#where + 1] = key_condition(query, "<=", highest_key)
  elseif type(by_limit) == "string" then
    where[#where + 1] = ("%s <= %s"):format(query.order[1], by_limit)
  end
  local where_clause = where[1] and "where " .. table.concat(where, " and ") or ""
  return ("select r.*, %s%s from %s %s order by %s"):format(
    columns, query.has_unstable_rowid and ", " .. SCHEMA_VERSION_SQL or "", query.from, where_clause, columns)
end

-- Fails if the rowids may have been renumbered since the position's key was read.
local function check_rowids_unchanged(handle, after_key)
  local query = handle.query
  if not after_key or not query.has_unstable_rowid then return true end
  local version_rows, message, code = handle.session:query("pragma schema_version")
  if not version_rows then return nil, message, code end
  if tostring(version_rows[1][1]) == after_key[#query.order + 1] then return true end
  return nil, ("%s has no `integer primary key`, so a VACUUM or schema change may have renumbered its rows. Use --from "
    .. "start to read all rows again, or --from now to read only new rows"):format(
    handle.options.table), "EINVAL"
end

-- Reads the next page of rows into the batch. For the arguments, see the class myco.workflow.rows.database.
local function read_page(handle, after_key, stop, by_limit, highest_key)
  local query = handle.query
  handle.batch:turn()
  local row_count, key, has_more = handle.session:page(select_sql(handle, after_key, stop, by_limit, highest_key),
    handle.context.batch_size, handle.batch, #query.order + (query.has_unstable_rowid and 1 or 0))
  if row_count ~= 0 then return row_count, key, has_more end
  local ok, message, code = check_rowids_unchanged(handle, after_key)
  if not ok then return nil, message, code end
  return 0, key, has_more
end

-- Returns the highest rowid if there are new rows, or else nil. Fails if new rows could reuse rowids already read.
local function poll_rowid_limit(handle)
  local rows, message, code = check_rowids_unchanged(handle, handle.source.at.key)
  if rows then rows, message, code = handle.session:query(handle.query.latest_rowid_sql) end
  if not rows then return nil, message, code end
  local key, latest_rowid = handle.source.at.key, rows[1] and rows[1][1]
  local last_read_rowid = key and math.tointeger(tonumber(key[1]))
  if not latest_rowid then
    if last_read_rowid then handle.source:restart() end
    return nil
  end
  if not last_read_rowid or latest_rowid > last_read_rowid then return tostring(latest_rowid) end
  if latest_rowid == last_read_rowid then return nil end
  return nil, ("rows up to rowid %d were read, but the highest rowid is now %d, so new rows may reuse IDs and be "
    .. "skipped. Use --from start to read all rows again, or --from now to read only new rows. To prevent reuse, "
    .. "declare the column `integer primary key autoincrement`"):format(last_read_rowid, latest_rowid), "EINVAL"
end

local function refresh_max_value(handle)
  local query = handle.query
  local row_count, key, code = handle.session:page(("select max(%s) from %s"):format(query.order[1], query.from), 1,
    handle.context.engine:batch(), 1)
  if not row_count then return nil, key, code end
  handle.largest = key[1] ~= "null" and key[1] or nil
  return true
end

local function has_nulls(handle)
  if handle.query.latest_rowid_sql then return false end
  return sql_reader.exists(handle.session, handle.query.from, handle.query.order[1] .. " is null")
end

-- Returns the value of the column `by` up to which rows may be read. Queries the table only if the database changed.
local function poll_read_limit(handle)
  local version, message, code = handle.session:query("pragma data_version")
  if not version then return nil, message, code end
  if version[1][1] ~= handle.data_version then
    handle.data_version = version[1][1]
    if handle.query.latest_rowid_sql then return poll_rowid_limit(handle) end
    local ok
    ok, message, code = refresh_max_value(handle)
    if not ok then return nil, message, code end
  end
  if handle.query.latest_rowid_sql then return nil end
  return handle.watermark:poll()
end

return sql_reader.source {
  connection = require "connectors.sqlite.connection_options", options = OPTIONS, near = "machine",
  prepare = prepare_query, page = read_page, highest = find_highest_key, has_nulls = has_nulls, poll = poll_read_limit,
  key_fields = function(handle) return handle.query.names end,
  key_sql = function(handle) return handle.query.from, table.concat(handle.query.order, ", ") end,
  rows_with = function(handle, key) return handle.query.from, key_condition(handle.query, "=", key) end,
  open_session = function(path, options) return sqlite_session.open(path, options.patience, "read") end,
  sample = function(handle) return { largest = handle.largest } end,
  due_ms = function(handle) return not handle.query.latest_rowid_sql and handle.watermark:due_ms() or nil end,
}
