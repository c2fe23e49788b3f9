-- Reads the changes of SQLite tables: first the existing rows, and then each insert, update and delete. SQLite notifies
-- only the writing connection (https://www.sqlite.org/c3ref/update_hook.html), so triggers record the changes.
--
--     copy rows in key order (position: offset, key)  →  read changes in number order (position: offset, number)
--
-- Both phases read the table's current rows, so a destination that has received everything equals the table.

local connection_options <const> = require "connectors.sqlite.connection_options"
local describe <const> = require "connectors.sqlite.describe"
local native <const> = require "mycorrizal.modules.native"
local sqlite_session <const> = require "connectors.sqlite.session"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local task <const> = require "mycorrizal.task"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local BATCH_BYTES_MAX <const> = 1 << 30
local CHANGE_ROWS_BEFORE_TRIM <const> = 10000 -- Delivered changes are deleted once this many have accumulated.

local OPTIONS <const> = {
  path = connection_options.OPTIONS.path, patience = connection_options.OPTIONS.patience,
  tables = {
    type = "list", required = true,
    doc = 'tables to capture changes from, such as { "orders", "items" }; each must have a primary key',
  },
  triggers = {
    type = "boolean",
    doc = "allow the connector to create a change table and three triggers for each table; this must be true to "
      .. "capture changes",
  },
  copy = { type = "boolean", default = true, doc = "copy the existing rows before reading changes" },
  slot = {
    type = "string",
    doc = "name that identifies this workflow's change tables and triggers in the SQLite database (default: the "
      .. "workflow's name)",
  },
  every = { type = "duration", default = "1s", doc = "interval between checks for changes" },
}

---@class connectors.sqlite.changes.position The position in one table.
---@field offset integer The number of records before this position.
---@field key string[]? During the copy: the key of the last copied row.
---@field number integer The number of the last change that the position covers.

---@class connectors.sqlite.changes.part
---@field captured connectors.sqlite.captured_table
---@field position connectors.sqlite.changes.position
---@field stops connectors.sqlite.changes.position[] Later positions that some destinations already have, in order.
---@field is_copying boolean?
---@field needs_position boolean? The start position must be delivered, even without any records.
---@field end_number integer? With --once: the number of the last change to deliver.
---@field latest_number integer? The highest change number that has been seen.
---@field stored_number integer All destinations have the changes up to this number.
---@field trimmed_number integer The changes up to this number have been deleted.

---@class connectors.sqlite.changes
---@field options table
---@field context table
---@field path string
---@field slot string The name that identifies this workflow's triggers and change tables.
---@field batch any
---@field session connectors.sqlite.session?
---@field parts connectors.sqlite.changes.part[]?
---@field schemas table<string, myco.table_schema>? The types of the tables' columns.
---@field schema_version any The database's schema_version when the tables were last checked.

-- Returns whether one position precedes another. All positions of the copy precede those of the changes.
local function is_position_before(a, b)
  if (a.key == nil) ~= (b.key == nil) then return a.key ~= nil end
  if a.key then return a.offset < b.offset end
  return a.number < b.number
end

local function close_source(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
end

-- Returns a table's reading state, and installs its triggers at the first start. Fails if they were removed later.
local function open_table(handle, captured, is_installed)
  local context <const>, session <const> = handle.context, handle.session
  local stored_position <const> = context.positions[captured.name]
  local latest_change_number, message, code = 0, nil, nil
  if is_installed then latest_change_number, message, code = triggers.latest_number(session, captured) end
  if not latest_change_number then return nil, message, code end
  if stored_position and (not is_installed or latest_change_number < stored_position.number) then
    return nil, ("%s: the triggers or the table that capture its changes were removed, so changes may be missing. Use "
      .. "--from start to copy the table again, or --from now to continue without the missing "
      .. "changes"):format(captured.name), "EINVAL"
  end
  if not is_installed and not context.dry then
    local ok
    ok, message, code = triggers.create_triggers(session, handle.slot, captured)
    if not ok then return nil, message, code end
  end
  local stops <const> = table.move(context.stops[captured.name] or {}, 1, #(context.stops[captured.name] or {}), 1, {})
  table.sort(stops, is_position_before)
  local is_copying <const> = not stored_position and handle.options.copy and context.start ~= "now"
    or stored_position and stored_position.key ~= nil
  local position <const> = stored_position or { offset = 0, number = latest_change_number }
  return {
    captured = captured, position = position, stops = stops, is_copying = is_copying,
    needs_position = not stored_position and not is_copying, stored_number = position.number, trimmed_number = 0,
  }
end

local function open_tables(handle)
  local table_states = {}
  for i, name in ipairs(handle.options.tables) do
    local captured_table, is_installed, code = triggers.inspect_table(handle.session, handle.slot, name)
    if not captured_table then return nil, is_installed, code end
    local message
    table_states[i], message, code = open_table(handle, captured_table, is_installed)
    if not table_states[i] then return nil, message, code end
  end
  for _, part in ipairs(handle.context.once and table_states or {}) do
    local message, code
    part.end_number, message, code = triggers.latest_number(handle.session, part.captured)
    if not part.end_number then return nil, message, code end
  end
  return table_states
end

-- Fails if a table's triggers are gone, which happens if the table is recreated or the file is replaced.
local function check_triggers(handle)
  for _, part in ipairs(handle.parts) do
    local captured_table, is_installed, code = triggers.inspect_table(handle.session, handle.slot, part.captured.name)
    if not captured_table then return nil, is_installed, code end
    if not is_installed then
      return nil, ("%s: the triggers or the table that capture its changes no longer exist")
        :format(captured_table.name), "EINVAL"
    end
    part.captured = captured_table
  end
  return true
end

local function describe_tables(handle)
  for _, part in ipairs(handle.parts) do
    local name <const> = part.captured.name
    local columns <const>, message, code = handle.session:columns("select * from " .. sqlite_session.quote_name(name))
    if not columns then return nil, message, code end
    handle.schemas = table_schema.with(handle.schemas, name,
      { engine = "sqlite", table = name, key = {}, columns = describe.describe_columns(columns), is_partial = true })
  end
  return true
end

-- Loads the tables at the first call. Later calls check them again if the database's schema has changed.
local function refresh_tables(handle)
  local result, message, code = handle.session:query "pragma schema_version"
  if not result then return nil, message, code end
  if handle.parts and handle.schema_version == result[1][1] then return true end
  if handle.parts then
    result, message, code = check_triggers(handle)
    if not result then return nil, message, code end
  else
    handle.parts, message, code = open_tables(handle)
    if not handle.parts then return nil, message, code end
  end
  result, message, code = describe_tables(handle)
  if result then result, message, code = handle.session:query "pragma schema_version" end
  handle.schema_version = result and result[1][1]
  return result and true, message, code
end

local function connect_database(handle)
  local ok, message, code
  if not (handle.session and handle.session:is_alive()) then
    handle.schema_version = nil
    handle.session, message, code = sqlite_session.open(
      handle.path, handle.options.patience, handle.context.dry and "read" or "write")
    if not handle.session then return nil, message, code end
  end
  ok, message, code = refresh_tables(handle)
  if not ok then close_source(handle) end
  return ok, message, code
end

local function open_source(options, context)
  local native_lib, message, code = native.load("sqlite")
  if not native_lib then return nil, message, code end
  local slot_name <const> = options.slot or context.name
  if not options.triggers and not context.dry then
    return nil, ("capturing SQLite changes modifies the database %s, so you must allow it with triggers = true. For "
      .. "each table, the connector adds three triggers and a table named "
      .. "%sTABLE"):format(options.path, triggers.name_prefix(slot_name)), "EINVAL"
  end
  local path <const> = connection_options.read(options, context)
  local handle <const> = {
    options = options, context = context, path = path, slot = slot_name, batch = context.engine:batch(BATCH_BYTES_MAX),
  }
  local ok
  ok, message, code = connect_database(handle)
  if not ok then return nil, message, code end
  return handle
end

local function key_columns_sql(captured_table)
  local names = {}
  for i, key in ipairs(captured_table.keys) do names[i] = "r." .. sqlite_session.quote_name(key) end
  return table.concat(names, ", ")
end

-- Starts a table copy. Changes up to the latest change number are skipped, because the copied rows include them.
local function begin_copy(handle, part)
  local change_number = part.stops[1] and part.stops[1].number
  local message, code
  if not change_number then change_number, message, code = triggers.latest_number(handle.session, part.captured) end
  if not change_number then return nil, message, code end
  part.position = { offset = part.position.offset, number = change_number }
  return true
end

-- Reads the next page of a table's existing rows, in key order.
local function read_copy_page(handle, part)
  if not part.position.key then
    local ok, message, code = begin_copy(handle, part)
    if not ok then return nil, message, code end
  end
  local captured_table <const>, position <const>, stop <const> = part.captured, part.position, part.stops[1]
  local order_by <const>, where = key_columns_sql(captured_table), { "true" }
  if position.key then where[#where + 1] = ("(%s) > (%s)"):format(order_by, table.concat(position.key, ", ")) end
  if stop and stop.key then where[#where + 1] = ("(%s) <= (%s)"):format(order_by, table.concat(stop.key, ", ")) end
  local row_count, key, has_more = handle.session:page(
    ("select 'copy' as _op, %s as _table, r.*, %s from %s as r where %s order by %s"):format(
      sqlite_session.quote_text(captured_table.name), order_by, sqlite_session.quote_name(captured_table.name),
      table.concat(where, " and "), order_by),
    handle.context.batch_size, handle.batch, #captured_table.keys, 2 + #captured_table.keys)
  if not row_count then return nil, key, has_more end
  if stop and stop.key and not has_more then
    part.position = table.remove(part.stops, 1)
    return math.max(row_count, 1)
  end
  part.is_copying = has_more
  if stop and not has_more and stop.number == position.number then
    part.position = table.remove(part.stops, 1)
    return math.max(row_count, 1)
  end
  part.position = { offset = position.offset + row_count, key = has_more and key or nil, number = position.number }
  return row_count
end

-- Reads the next page of changes in number order, each with the current values of its row.
local function read_change_page(handle, part)
  local captured <const>, position <const>, stop_position <const> = part.captured, part.position, part.stops[1]
  local last_number <const>, keys = stop_position and stop_position.number or part.end_number, {}
  for i, key in ipairs(captured.keys) do keys[i] = ("c.k%d as %s"):format(i, sqlite_session.quote_name(key)) end
  local count, key, has_more = handle.session:page(([[select iif(r.%s is null, 'delete', c.op) as _op, %s as _table, %s,
    r.*, c.number, (select max(number) from %s) from %s as c left join %s as r on %s
    where c.number > %d %s order by c.number]]):format(
      sqlite_session.quote_name(captured.keys[1]), sqlite_session.quote_text(captured.name), table.concat(keys, ", "),
      captured.change_table, captured.change_table,
      sqlite_session.quote_name(captured.name), triggers.join_condition(captured.keys), position.number,
      last_number and "and c.number <= " .. last_number or ""),
    handle.context.batch_size, handle.batch, 2, 2 + #keys)
  if not count then return nil, key, has_more end
  part.latest_number = count > 0 and math.tointeger(tonumber(key[2])) or position.number
  if stop_position and not has_more then
    part.position = table.remove(part.stops, 1)
    return math.max(count, 1)
  end
  if count > 0 then part.position = { offset = position.offset + count, number = math.tointeger(tonumber(key[1])) } end
  return count
end

-- Deletes the changes that all destinations have stored, if there are at least `min_count` of them.
local function delete_delivered_changes(handle, part, min_count)
  if part.stored_number - part.trimmed_number < min_count then return true end
  local ok, message, code = handle.session:query(
    ("delete from %s where number <= %d"):format(part.captured.change_table, part.stored_number))
  if ok then part.trimmed_number = part.stored_number end
  return ok, message, code
end

local function read_table(handle, part)
  handle.batch:turn()
  if part.needs_position then
    part.needs_position = false
    return 1
  end
  if part.is_copying then
    local row_count, message, code = read_copy_page(handle, part)
    if row_count ~= 0 then return row_count, message, code end
    handle.batch:turn()
  end
  if handle.context.dry then return 0 end
  local ok, message, code = delete_delivered_changes(handle, part, CHANGE_ROWS_BEFORE_TRIM)
  if not ok then return nil, message, code end
  return read_change_page(handle, part)
end

local function read_next_batch(handle)
  while true do
    for _, part in ipairs(handle.parts) do
      local row_count, message, code = read_table(handle, part)
      if not row_count then return nil, message, code end
      if row_count > 0 then return handle.batch, part.captured.name, part.position end
    end
    for _, part in ipairs(handle.context.dry and {} or handle.parts) do
      local ok, message, code = delete_delivered_changes(handle, part, 1)
      if not ok then return nil, message, code end
    end
    if handle.context.once then return nil end
    task.sleep(handle.options.every)
    local ok, message, code = refresh_tables(handle)
    if not ok then return nil, message, code end
  end
end

local function read_batch(handle)
  local ok, message, code = connect_database(handle)
  if not ok then return nil, message, code end
  local batch, part, position = read_next_batch(handle)
  if not batch and part then close_source(handle) end -- On error, reopen: the file or its tables may have changed.
  return batch, part, position
end

return {
  name = "sqlite-changes", title = "SQLite changes (CDC)", native = "sqlite",
  kind = "source",
  tells_changes = true,
  connection = "sqlite",
  near = "machine",
  doc = "Reads inserts, updates and deletes from SQLite tables by using triggers (change data capture).",
  options = OPTIONS,
  forgets = "captured changes are deleted once they have been delivered",
  before = is_position_before,
  open = open_source,
  read = read_batch,
  close = close_source,
  schemas = function(handle) return handle.schemas end,

  settled = function(handle, name, position)
    for _, part in ipairs(handle.parts or {}) do
      if part.captured.name == name and not position.key then
        part.stored_number = math.max(part.stored_number, position.number)
      end
    end
  end,

  lag = function(handle)
    local pending_change_count = 0
    for _, part in ipairs(handle.parts or {}) do
      pending_change_count = pending_change_count + math.max(0, (part.latest_number or 0) - part.position.number)
    end
    return pending_change_count
  end,

  leaves = function(handle)
    return ("triggers and change tables in SQLite. To remove them, run: %s")
      :format(triggers.removal_command(handle.slot, handle.path))
  end,
}
