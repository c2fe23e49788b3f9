-- Reads the changes of SQLite tables: first the existing rows, and then each insert, update and delete. SQLite notifies
-- only the writing connection (https://www.sqlite.org/c3ref/update_hook.html), so triggers record the changes.
--
--     copy rows in key order (position: offset, key)  →  read changes in number order (position: offset, number)
--
-- Both phases read the table's current rows, so a destination that has received everything equals the table. The
-- copy is done when a page of changes has reached the last change: the rows then agree with one instant.

local connection_options <const> = require "connectors.sqlite.connection_options"
local describe <const> = require "connectors.sqlite.describe"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local inspection <const> = require "connectors.sqlite-changes.inspection"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local native <const> = require "mycorrizal.modules.native"
local pages <const> = require "connectors.sqlite-changes.pages"
local schema_changes <const> = require "connectors.sqlite-changes.schema_changes"
local sql_reader <const> = require "mycorrizal.connector.sql_reader"
local sqlite_session <const> = require "connectors.sqlite.session"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local task <const> = require "mycorrizal.task"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local BATCH_BYTES_MAX <const> = 1 << 30
local CHANGE_ROWS_BEFORE_TRIM <const> = 10000 -- Delivered changes are deleted once this many have accumulated.

local TRIGGERS_REMOVED <const> = "%s: the triggers or the table that capture its changes were removed, so changes may "
  .. "be missing. Use --from start to copy the table again, or --from now to continue without the missing changes"

local OPTIONS <const> = {
  path = connection_options.OPTIONS.path, patience = connection_options.OPTIONS.patience,
  tables = {
    type = "list", required = true,
    doc = 'tables to capture changes from, such as { "orders", "items" }; each must have a primary key',
  },
  triggers = {
    type = "boolean",
    doc = "allow the connector to create a change table and triggers for each table; this must be true to "
      .. "capture changes",
  },
  copy = { type = "boolean", default = true, doc = "copy the existing rows before reading changes" },
  table_errors = table_errors.OPTION,
  slot = {
    type = "string",
    doc = "name that identifies this workflow's change tables and triggers in the SQLite database (default: the "
      .. "workflow's name)",
  },
  every = { type = "duration", default = "1s", doc = "interval between checks for changes" },
}

---@class connectors.sqlite.changes.position The position in one table.
---@field offset integer The number of records and empty batches before this position.
---@field key string[]? During the copy: the key of the last copied row. It is empty after the truncate record.
---@field settling boolean? The rows are from different instants, until the last change has been read.
---@field number integer The number of the last change that the position covers.

---@class connectors.sqlite.changes.part
---@field name string The name under which the position is stored. Each resync has a new one.
---@field captured connectors.sqlite.captured_table
---@field position connectors.sqlite.changes.position
---@field stops connectors.sqlite.changes.position[] Later positions that some destinations already have, in order.
---@field is_new boolean? No record has been delivered, and the rows have not been compared yet.
---@field next_comparison_ms number? Until then, only a change of this table's definition causes a comparison.
---@field is_copying boolean?
---@field must_truncate boolean? The copy replaces earlier rows, and its truncate record has not been delivered.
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
---@field replaced table<string, true> The tables that were restarted with --from start.
---@field resyncs table<string, integer> The number of resyncs of each table. It is stored together with `replaced`.
---@field definitions table<string, connectors.sqlite.changes.definition> They are stored in the same way.
---@field copy_states table<string, myco.copy_state>? The states at the start of the last batch.

-- Returns whether one position precedes another. All positions of the copy precede those of the changes.
local function is_position_before(a, b)
  if (a.key == nil) ~= (b.key == nil) then return a.key ~= nil end
  if a.key or a.number == b.number then return a.offset < b.offset end
  return a.number < b.number
end

local function close_source(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
end

-- Returns a table's reading state, and installs its triggers at the first start. Fails if they were removed later.
local function open_table(handle, captured, is_installed)
  local context <const>, session <const> = handle.context, handle.session
  local resyncs <const> = handle.resyncs[captured.name]
  local part_name <const> = resyncs and ("%s\t%d"):format(captured.name, resyncs) or captured.name
  local stored_position <const> = context.positions[part_name]
  local latest_change_number, message, code = 0, nil, nil
  if is_installed then latest_change_number, message, code = triggers.latest_number(session, captured) end
  if not latest_change_number then return nil, message, code end
  if stored_position and (not is_installed or latest_change_number < stored_position.number) then
    return table_errors.check(context, captured.name, nil, TRIGGERS_REMOVED:format(captured.name), "EINVAL")
  end
  local ok = is_installed or context.dry
  if not ok then ok, message, code = triggers.create_triggers(session, handle.slot, captured) end
  if not ok then return nil, message, code end
  local stops <const> = table.move(context.stops[part_name] or {}, 1, #(context.stops[part_name] or {}), 1, {})
  table.sort(stops, is_position_before)
  local is_copying <const> = not stored_position and (handle.options.copy or resyncs) and context.start ~= "now"
    or stored_position and stored_position.key ~= nil
  local position <const> = stored_position or { offset = 0, number = latest_change_number }
  local is_replaced <const> = resyncs or handle.replaced[captured.name]
  if is_copying and not stored_position and not context.dry then
    context.log("info", captured.name .. (resyncs and not context.start and " is copied again, because a resync was "
      .. "requested" or is_replaced and " is copied again, because the workflow starts from the "
      .. "beginning" or " is copied, because the workflow has not read it before"))
  end
  return {
    is_new = not (is_installed and (stored_position or stops[1])),
    name = part_name, captured = captured, position = position, stops = stops, is_copying = is_copying,
    must_truncate = is_copying and not stored_position and is_replaced,
    needs_position = not stored_position and not is_copying, stored_number = position.number, trimmed_number = 0,
  }
end

local function inspect_table(handle, name)
  return table_errors.check(handle.context, name, triggers.inspect_table(handle.session, handle.slot, name))
end

local function add_table(handle, table_states, name)
  if table_errors.is_paused(handle.context, name) then
    return triggers.drop_triggers(handle.session, handle.slot, name)
  end
  local captured_table <const>, is_installed, code = inspect_table(handle, name)
  if not captured_table then return nil, is_installed, code end
  local part <const>, message, err_code = open_table(handle, captured_table, is_installed)
  table_states[#table_states + 1] = part
  return part, message, err_code
end

local function open_tables(handle)
  local table_states = {}
  for _, name in ipairs(handle.options.tables) do
    local ok <const>, message, code = add_table(handle, table_states, name)
    if not ok then return nil, message, code end
  end
  return table_states
end

-- Fails if a table's triggers are gone, which happens if the table is recreated or the file is replaced.
local function check_triggers(handle)
  for _, part in ipairs(handle.parts) do
    local captured_table, is_installed, code = inspect_table(handle, part.captured.name)
    if not captured_table then return nil, is_installed, code end
    local needs_digests <const> = not part.is_new and (handle.definitions[captured_table.name] or {}).schema_version
    if (not is_installed or needs_digests and not captured_table.has_digests) and not handle.context.dry then
      return table_errors.check(handle.context, captured_table.name, nil,
        TRIGGERS_REMOVED:format(captured_table.name), "EINVAL")
    end
    local is_upgrade <const> = not (part.is_new or needs_digests)
    local ok <const>, message, err_code = schema_changes.follow_indexes(handle, captured_table, is_upgrade)
    if not ok then return nil, message, err_code end
    if not deep_equal(captured_table, part.captured) then part.next_comparison_ms = nil end
    part.captured = captured_table
  end
  return true
end

local function describe_tables(handle)
  for _, part in ipairs(handle.parts) do
    local name <const> = part.captured.name
    local columns <const>, message, code = handle.session:columns("select * from " .. sqlite_session.quote_name(name))
    if not columns then return nil, message, code end
    local described <const>, quote <const> = describe.describe_columns(columns), sqlite_session.quote_name
    sql_reader.describe_collations(handle.session, quote(name), described, quote)
    handle.schemas = table_schema.with(handle.schemas, name, {
      engine = "sqlite", table = name, key = {}, source_key = part.captured.keys, columns = described,
      is_partial = true,
    })
  end
  return true
end

-- Checks the tables if the database's schema has changed.
local function check_schema(handle)
  local result, message, code = handle.session:query "pragma schema_version"
  if not result then return nil, message, code end
  local schema_version <const> = result[1][1] -- A change during the check, even one of the triggers, causes another.
  if handle.schema_version == schema_version then return true end
  result, message, code = check_triggers(handle)
  if result then result, message, code = describe_tables(handle) end
  handle.schema_version = result and schema_version
  return result, message, code
end

-- Loads the tables at the first call. The second check keeps new triggers from causing a second comparison.
local function refresh_tables(handle)
  local ok, message, code
  if not handle.parts then handle.parts, message, code = open_tables(handle) end
  if not handle.parts then return nil, message, code end
  ok, message, code = check_schema(handle)
  if ok then ok, message, code = check_schema(handle) end
  for _, part in ipairs(handle.context.dry and {} or handle.parts) do
    if ok then ok, message, code = schema_changes.compare_rows(handle, part) end
    if ok and handle.context.once and not part.end_number then
      part.end_number, message, code = triggers.latest_number(handle.session, part.captured)
      ok = part.end_number
    end
  end
  return ok, message, code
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
      .. "each table, the connector adds triggers and a table named "
      .. "%sTABLE"):format(options.path, triggers.name_prefix(slot_name)), "EINVAL"
  end
  local path <const> = connection_options.read(options, context)
  local handle <const> = {
    options = options, context = context, path = path, slot = slot_name, batch = context.engine:batch(BATCH_BYTES_MAX),
    replaced = context.place and context.place.replaced or {},
    resyncs = merge_tables(context.place and context.place.resyncs or {}),
    definitions = context.place and context.place.definitions or {},
  }
  local ok = true
  if (context.start == "start" or context.resync) and not context.dry then
    for _, name in ipairs(context.start == "start" and options.tables or {}) do handle.replaced[name] = true end
    for _, name in ipairs(context.resync or {}) do handle.resyncs[name] = (handle.resyncs[name] or 0) + 1 end
    ok, message, code = schema_changes.remember(handle, handle.definitions)
  end
  if ok then ok, message, code = connect_database(handle) end
  if not ok then return nil, message, code end
  return handle
end

-- Deletes the changes that all destinations have stored, if there are at least `min_count` of them.
local function delete_delivered_changes(handle, part, min_count)
  if part.stored_number - part.trimmed_number < min_count then return true end
  local ok, message, code = handle.session:query(
    ("delete from %s where number <= %d"):format(part.captured.change_table, part.stored_number))
  if ok then part.trimmed_number = part.stored_number end
  return ok, message, code
end

local function read_table(handle, part, must_deliver)
  handle.batch:turn()
  if part.needs_position then
    part.needs_position = false
    return 1
  end
  if part.must_truncate then return pages.read_truncate(handle, part) end
  if part.is_copying then
    local row_count, message, code = pages.read_copy(handle, part)
    if row_count ~= 0 then return row_count, message, code end
    handle.batch:turn()
  end
  if handle.context.dry then return 0 end
  local ok, message, code = delete_delivered_changes(handle, part, CHANGE_ROWS_BEFORE_TRIM)
  if not ok then return nil, message, code end
  return pages.read_changes(handle, part, must_deliver)
end

local function current_copy_states(handle)
  local states <const> = {}
  for _, part in ipairs(handle.parts) do
    states[part.captured.name] = part.is_copying and part.position.offset == 0 and not part.stops[1] and "new"
      or (part.is_copying or part.position.settling) and "begun" or "done"
  end
  return deep_equal(states, handle.copy_states) and handle.copy_states or states
end

-- Returns the tables in the order of reading. Truncates precede all rows, as tables can share a destination table.
local function tables_to_read(handle)
  for i = #handle.parts, 1, -1 do
    if handle.parts[i].must_truncate then return { handle.parts[i] } end
  end
  return handle.parts
end

local function read_next_batch(handle)
  local states <const> = current_copy_states(handle)
  while true do
    for _, part in ipairs(tables_to_read(handle)) do
      local must_deliver <const> = part == handle.parts[#handle.parts] and states ~= handle.copy_states
      local row_count, message, code = read_table(handle, part, must_deliver)
      if not row_count then return nil, message, code end
      if row_count > 0 then
        local name <const> = part.captured.name
        handle.copy_states = states[name] == "done" and part.position.settling
          and merge_tables(states, { [name] = "new" }) or states
        return handle.batch, part.name, part.position
      end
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

-- Tables are read one after another, so they agree with one instant only if none of them has further changes.
local function splits_transaction(handle)
  for _, part in ipairs(handle.context.dry and {} or handle.parts) do
    if triggers.latest_number(handle.session, part.captured) ~= part.position.number then return true end
  end
  return false
end

return {
  name = "sqlite-changes", title = "SQLite changes (CDC)", native = "sqlite",
  kind = "source",
  tells_changes = true,
  replaces = function() return "insert" end, -- Only the last change of each key is captured.
  connection = "sqlite",
  near = "machine",
  doc = "Reads inserts, updates and deletes from SQLite tables by using triggers (change data capture).",
  options = OPTIONS,
  forgets = "captured changes are deleted once they have been delivered",
  before = is_position_before,
  remembers = true,
  resyncs = true,
  inspect_rows = inspection.open,
  open = open_source,
  read = read_batch,
  close = close_source,
  copy_states = function(handle) return handle.copy_states end,
  splits_transaction = splits_transaction,
  place = function(_, part_name) return (part_name:gsub("\t%d+$", "")) end,
  schemas = function(handle) return handle.schemas end,

  settled = function(handle, name, position)
    for _, part in ipairs(handle.parts or {}) do
      if part.name == name and not position.key then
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
