-- Reads PostgreSQL tables by logical replication: first the existing rows, and then each change in commit order. See
-- "Logical Replication", "Logical Decoding" and "Streaming Replication Protocol" in PostgreSQL's manual.

local connection_options <const> = require "connectors.postgres.connection_options"
local copy_scheduler <const> = require "connectors.postgres-changes.copy_scheduler"
local copy_states <const> = require "connectors.postgres-changes.copy_states"
local descriptions <const> = require "connectors.postgres-changes.descriptions"
local errors <const> = require "connectors.postgres.errors"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local inspection <const> = require "connectors.postgres-changes.inspection"
local loop <const> = require "mycorrizal.io.loop"
local lost_identity <const> = require "connectors.postgres-changes.lost_identity"
local native <const> = require "mycorrizal.modules.native"
local omitted_values <const> = require "connectors.postgres-changes.omitted_values"
local postgres_session <const> = require "connectors.postgres.session"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local replication_slot <const> = require "connectors.postgres-changes.replication_slot"
local replication_stream <const> = require "connectors.postgres-changes.replication_stream"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local setup <const> = require "connectors.postgres-changes.setup"
local streamed_tables <const> = require "connectors.postgres-changes.streamed_tables"
local superseded_changes <const> = require "connectors.postgres-changes.superseded_changes"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_patterns <const> = require "mycorrizal.connector.table_patterns"
local task <const> = require "mycorrizal.task"
local wal_retention <const> = require "connectors.postgres-changes.wal_retention"

local PART_NAME <const> = setup.PART
local UNPUBLISH_TIMEOUT <const> = "5s"
local BATCH_BYTES_MAX <const> = 1 << 30
local IDLE_POSITION_INTERVAL_MS <const> = 10000 -- How often the position advances while no changes arrive.
local SAMPLE_ROWS <const> = 100 -- The maximum number of rows of each table that a dry run shows.

local OPTIONS <const> = {
  tables = {
    type = "list", doc = 'names or patterns of the tables to capture, such as { "orders", "shop.items" } or "public.*"',
  },
  exclude = table_patterns.EXCLUDE_OPTION, table_errors = table_errors.OPTION,
  copy = { type = "boolean", default = true, doc = "copy the existing rows before reading changes" },
  slot = { type = "string", doc = "name of the replication slot (default: derived from the workflow's name)" },
  publication = {
    type = "string",
    doc = "existing PostgreSQL publication to read, as an alternative to `tables` (default: create a publication with "
      .. "the slot's name)",
  },
}
for _, group in ipairs { replica_identity.OPTIONS, schema_changes.OPTIONS, connection_options.OPTIONS,
    wal_retention.OPTIONS } do
  for name, option in pairs(group) do OPTIONS[name] = option end
end

---@class connectors.changes.handle
---@field options table
---@field context table
---@field parameters table<string, string> The libpq connection parameters.
---@field control connectors.postgres.session? The session for queries.
---@field stream connectors.changes.stream?
---@field state connectors.changes.state What the source stores in addition to its positions.
---@field decoder any The native pgoutput decoder from postgres/pgoutput_decoder.c.
---@field batch any
---@field position table The position after the last batch of the stream.
---@field stops table[] Later positions that some destinations stored before a restart. Batches must end at them.
---@field copies connectors.changes.copy[] The unfinished table copies.
---@field copy_states connectors.changes.copy_states
---@field pending_copy connectors.changes.copy? The table copy whose latest chunk of rows is waiting in the decoder.
---@field cursor connectors.changes.cursor? The copy of a keyless table that is in progress.
---@field streamed table<integer, connectors.changes.table> The tables that the stream has described, by OID.
---@field is_chunk_ready boolean? The stream has reached the WAL marker of the waiting chunk, so it can be delivered.
---@field retry { since_ms: number, next_ms: number, delays: myco.backoff, is_reported: boolean? }?
--- Set while the next chunk waits for a commit to become visible.
---@field end_lsn integer? With --once: the WAL location at which the run ends.
---@field stored_lsn integer The WAL location up to which all destinations have stored the changes.
---@field system connectors.changes.system
---@field tables connectors.changes.table[]
---@field delivered table<string, table> The positions of the stream and of each table copy, after the last batch.
---@field stored table<string, table> The same positions, as far as all destinations have stored them.
---@field check connectors.changes.check? Changed table definitions, to apply once the stream reaches their WAL offset.
---@field inspections table<integer, connectors.changes.inspection> By the table's OID.
---@field next_check_ms number When to read the catalog next, or 0 to read it early.
---@field fingerprint string? The last catalog query's result, if it showed no change.
---@field is_unsaved boolean? `state` has changed since it was stored.
---@field schemas table<string, myco.table_schema>? The descriptions of the tables.
---@field delivered_schemas table? The value of `schemas` when the last batch was returned.
---@field next_description_ms number The time of the next update of `schemas`, or 0 for an early one.
---@field is_ending boolean? With --once: the stream has reached `end_lsn`, and all tables are copied.
---@field visible_xid integer? The ID of a transaction that is known to be visible to other sessions.

local function connect_source(handle)
  if handle.control and handle.control:is_alive() then return true end
  local message, code
  handle.control, message, code = postgres_session.open(handle.parameters, handle.options.patience)
  if not handle.control then return nil, message, code end
  if handle.control:version() < 140000 then
    return nil, "the server is too old: reading changes requires PostgreSQL 14 or later", "ENOTSUP"
  end
  -- The source's own marker messages need not wait for a standby. Row security must fail a query, not hide rows. JIT is
  -- off because the planner overestimates catalog queries, and compiling takes longer than running them.
  local ok, err = handle.control:set("synchronous_commit", "local")
  if ok then ok, err = handle.control:set("row_security", "off") end
  if ok then ok, err = handle.control:set("jit", "off") end
  if not ok then return nil, errors.explain(err) end
  return true
end

local function close(handle)
  if handle.watcher then handle.watcher:cancel() end
  if handle.stream then handle.stream:close() end
  if handle.control then handle.control:close() end
  handle.stream, handle.control = nil, nil
end

-- Closes the source, and removes tables that have lost their replica identity from the publication. The removal uses a
-- new session, because the workflow may have stopped while the old session was inside a query or a copy.
local function unpublish_and_close(handle)
  local must_unpublish <const> = handle.control and handle.state and not handle.options.publication
  close(handle)
  if not must_unpublish then return end
  local ok <const>, message = task.shield(task.deadline, UNPUBLISH_TIMEOUT, function()
    local is_connected <const>, reason = connect_source(handle)
    if is_connected then lost_identity.repair_or_unpublish(handle) end
    return is_connected, reason
  end)
  if not ok then
    handle.context.log("warn", "cannot check the replica identity of the published tables: " .. message)
  end
  close(handle)
end

local function open(options, context)
  local connect_params, message, code = connection_options.read(options, context)
  if not connect_params then return nil, message, code end
  local handle = { options = options, context = context, parameters = connect_params, delivered_ms = loop.now_ms() }
  handle.next_description_ms = 0
  handle.batch = context.engine:batch(BATCH_BYTES_MAX)
  handle.decoder = native.load("postgres").changes(handle.batch)
  local ok
  ok, message, code = connect_source(handle)
  if ok and not context.dry then ok, message, code = setup.prepare_replication(handle) end
  if ok and not context.dry then handle.watcher = wal_retention.start_monitor(handle) end
  if ok then return handle end
  lost_identity.repair_if_fatal(handle, code)
  close(handle)
  return nil, message, code
end

local function is_before(a, b)
  if a.offset ~= b.offset then return a.offset < b.offset end
  return (a.done and 1 or a.change or 0) < (b.done and 1 or b.change or 0)
end

-- Tells the decoder to end the next batch at the next position that some destination stored before a restart.
local function set_next_batch_end(handle)
  while handle.stops[1] and not is_before(handle.position, handle.stops[1]) do table.remove(handle.stops, 1) end
  local batch_boundary = handle.stops[1]
  handle.decoder:stop(batch_boundary and batch_boundary.offset, batch_boundary and batch_boundary.change)
end

-- Allocates a transaction ID, or returns 0 if no copy is pending. It bounds the transactions that may have committed
-- before the stream's start position, but are not yet visible to other sessions.
local function new_transaction_id(handle)
  if not handle.copies[1] then return 0 end
  local rows, err = handle.control:execute "select pg_current_xact_id()::xid"
  if not rows then return nil, errors.explain(err) end
  return math.tointeger(tonumber(rows[1][1]))
end

local function start_stream(handle)
  if handle.stream and not handle.stream.session.closed then return true end
  local horizon_xid, reason, err_code = new_transaction_id(handle)
  if not horizon_xid then return nil, reason, err_code end
  local session, system, code = replication_stream.open(handle.parameters, handle.options.patience)
  if not session then return nil, system, code end
  handle.system = system
  local ok, message
  ok, message, code = replication_slot.check_resumable(handle.control, handle.state, handle.position, system,
    handle.tables, handle.context)
  if ok then ok, message, code = setup.check_no_lost_changes(handle) end
  if not ok then
    session:close()
    return nil, message, code
  end
  handle.stream, message, code = replication_stream.start(session, handle.state, handle.position.offset,
    handle.stored_lsn)
  if not handle.stream then
    session:close()
    return nil, message, code
  end
  handle.decoder:start(handle.position.offset, handle.position.change, horizon_xid)
  handle.decoder:watch(handle.copies[1] ~= nil)
  table.sort(handle.stops, is_before)
  set_next_batch_end(handle)
  handle.pending_copy, handle.is_chunk_ready, handle.check, handle.next_check_ms, handle.streamed = nil, nil, nil, 0, {}
  return true
end

-- Fails after closing the stream. Nothing is skipped, because the next stream repeats the undelivered batch.
local function abort_stream(handle, message, code)
  handle.stream:close()
  return nil, message, code
end

-- Returns the changes that have been read so far as a batch, with the position after them.
local function deliver_batch(handle)
  local ok, message, code = schema_changes.save_state(handle)
  if ok then ok, message, code = descriptions.refresh_if_due(handle) end
  if not ok then return abort_stream(handle, message, code) end
  local lsn, change = handle.decoder:at()
  local next_stop = handle.stops[1]
  local position = { system = handle.system.id, timeline = handle.system.timeline, offset = lsn, change = change }
  position.skips_copies = handle.state.begin.skips_copies
  handle.position = next_stop and next_stop.offset == lsn and next_stop.change == change and next_stop or position
  handle.delivered_ms = loop.now_ms()
  set_next_batch_end(handle)
  return handle.batch, PART_NAME, handle.position
end

-- Handles a pause in the stream. Returns true to deliver the batch, false to wait, or nil if a --once run has finished.
local function handle_idle_stream(handle)
  local lsn, _, in_transaction, server_end = handle.decoder:at()
  local stream = handle.stream
  stream.received_lsn = math.max(stream.received_lsn, server_end)
  if handle.decoder:needs_status() then stream:send_status() end
  if in_transaction then return false end
  if handle.batch:count() > 0 then return true end
  -- Deliver a batch, even an empty one, to pass on a changed schema. During a table copy, the next chunk does that.
  if handle.schemas ~= handle.delivered_schemas and not handle.copies[1] then return true end
  local has_lsn_advanced = lsn > handle.position.offset
  if handle.check then return lsn >= handle.check.lsn end
  if not handle.copies[1] and not copy_states.are_all_done(handle) then
    return has_lsn_advanced or copy_states.have_changed(handle)
  end
  if handle.end_lsn and lsn >= handle.end_lsn and not handle.copies[1] then
    if handle.is_ending and not has_lsn_advanced then return nil end
    -- Before the run ends, refreshes the table schemas once more, to get the final sequence values.
    if not handle.is_ending then handle.is_ending, handle.next_description_ms = true, 0 end
    return true
  end
  return has_lsn_advanced and loop.now_ms() - handle.delivered_ms >= IDLE_POSITION_INTERVAL_MS
end

local function fail_ended_stream(handle)
  local result_kind, err = handle.stream.session:next_result()
  if result_kind == "error" and err.state == "58P01" then -- A slot was copied to a standby that lacks its WAL.
    return abort_stream(handle, select(2, replication_slot.gap_error(err.message)))
  end
  if result_kind == "error" then return abort_stream(handle, errors.explain(err)) end
  return abort_stream(handle, "the server ended the replication stream", "ENOTCONN")
end

local function read_changes(handle)
  handle.batch:turn()
  while true do
    local result, detail, is_full = handle.decoder:take(
      handle.stream.session.pq, handle.batch, handle.context.batch_size)
    if result == "full" then return deliver_batch(handle) end
    if result == "ended" then return fail_ended_stream(handle) end
    if result == "broken" then
      return abort_stream(handle, "the server sent a replication message that is not valid pgoutput", "EIO")
    end
    if result == "partial" then
      local ok, message, code = omitted_values.complete_update(handle, detail)
      if not ok then return abort_stream(handle, message, code) end
      if is_full then return deliver_batch(handle) end
    elseif result == "mark" and handle.pending_copy.must_continue and handle.pending_copy.next_position.done then
      initial_copy.drop_chunk(handle)
    elseif result == "mark" then
      handle.is_chunk_ready = true
      local ends_copy <const> = handle.pending_copy.next_position.done -- The stream's position must not lag behind it.
      if handle.batch:count() > 0 or ends_copy then return deliver_batch(handle) end
      return copy_scheduler.deliver_chunk(handle)
    elseif result == "table" then
      local ok, message, code = streamed_tables.register_with_decoder(handle, detail)
      if not ok then
        handle.stream:close() -- After reconnecting, the server describes the table again.
        if handle.batch:count() > 0 then return deliver_batch(handle) end
        return nil, message, code
      end
    else
      local ok, message, code = schema_changes.poll_catalog(handle)
      if ok then ok, message, code = descriptions.refresh_if_due(handle) end
      local must_deliver = ok and handle_idle_stream(handle)
      if must_deliver then return deliver_batch(handle) end
      if ok and must_deliver == nil then return nil end
      local wait_ms, has_data
      if ok then wait_ms, message, code = copy_scheduler.begin_chunk_if_due(handle, handle.batch:count() == 0) end
      if handle.cursor then return copy_scheduler.deliver_chunk(handle) end
      if wait_ms then has_data, message, code = handle.stream.session:wait_for_data(math.max(1, wait_ms // 1)) end
      if not has_data and code ~= "ETIMEDOUT" then return abort_stream(handle, message, code) end
    end
  end
end

local function read_sample(handle)
  if handle.is_shown then return nil end
  local relations, message, code = setup.find_tables(handle)
  if not relations then return nil, message, code end
  handle.tables = relations
  local is_described, reason, err_code = descriptions.refresh_if_due(handle)
  if not is_described then return nil, reason, err_code end
  handle.is_shown = true
  for _, relation in ipairs(relations) do
    local ok
    ok, message, code = initial_copy.read_sample(handle.control, handle.decoder, relation, SAMPLE_ROWS)
    if not ok then return nil, message, code end
    handle.decoder:rows(handle.batch)
  end
  return handle.batch, PART_NAME, {}
end

local function inspect_source_database(options, context)
  local connect_params, message, code = connection_options.read(options, context)
  if not connect_params then return nil, message, code end
  local handle = { options = options, parameters = connect_params }
  local result
  result, message, code = connect_source(handle)
  if result then result, message, code = inspection.new(handle.control, options, context) end
  if not result then close(handle) end
  return result, message, code
end

local function next_batch(handle)
  local ok, message, code = connect_source(handle)
  if not ok then return nil, message, code end
  if handle.context.dry then return read_sample(handle) end
  if handle.cursor or handle.is_chunk_ready and not handle.stream.session.closed then
    return copy_scheduler.deliver_chunk(handle)
  end
  if handle.check and handle.position.offset >= handle.check.lsn then ok, message, code = setup.apply_ddl(handle) end
  if ok then ok, message, code = schema_changes.start_tracking(handle) end
  if ok then ok, message, code = start_stream(handle) end
  if ok then ok, message, code = descriptions.refresh_if_due(handle) end
  if ok then ok, message, code = superseded_changes.take_snapshot(handle) end
  if ok then ok, message, code = schema_changes.save_state(handle) end
  if not ok then return nil, message, code end
  local batch, part, position = copy_scheduler.deliver_truncate(handle)
  if batch then return batch, part, position end
  ok, message, code = schema_changes.poll_catalog(handle)
  if ok then ok, message, code = copy_scheduler.begin_chunk_if_due(handle, true) end
  if not ok then return nil, message, code end
  if handle.cursor then return copy_scheduler.deliver_chunk(handle) end
  return read_changes(handle)
end

local function read(handle)
  local batch, part, position = next_batch(handle)
  if batch and handle.copy_states then copy_states.update(handle, part) end
  if batch then handle.delivered_schemas = handle.schemas else lost_identity.repair_if_fatal(handle, position) end
  return batch, part, position
end

return {
  name = "postgres-changes", title = "PostgreSQL changes (CDC)", native = "postgres",
  kind = "source",
  tells_changes = true, completes_updates = true,
  connection = "postgres",
  doc = "Reads inserts, updates and deletes from PostgreSQL tables as they are committed (change data capture).",
  options = OPTIONS,
  remembers = true,
  forgets = "PostgreSQL discards changes once they have been delivered",
  before = is_before,
  open = open,
  read = read,
  close = unpublish_and_close,
  inspect = inspect_source_database,
  resyncs = true,
  replaces = function(handle, part) return initial_copy.overwrites_rows(handle.state, part) and "copy" or nil end,
  schemas = function(handle) return handle.schemas end,
  copy_states = function(handle) return handle.copy_states and handle.copy_states.reported end,
  splits_transaction = function(handle) return (handle.position and handle.position.change or 0) > 0 end,

  copies = function(handle)
    local copy_statuses = {}
    for i, copy in ipairs(handle.copies or {}) do
      copy_statuses[i] = { table = copy.table.name, rows = copy.position.offset, estimate = copy.table.estimate }
    end
    return copy_statuses
  end,

  settled = function(handle, part, position)
    handle.stored[part] = position
    if part ~= PART_NAME then return end
    handle.stored_lsn = math.max(handle.stored_lsn, position.offset)
    if handle.stream then handle.stream.stored_lsn = handle.stored_lsn end
  end,

  lag = function(handle)
    if not handle.stream then return nil end
    local _, _, _, server_end = handle.decoder:at()
    return math.max(0, server_end - handle.stored_lsn)
  end,

  leaves = function(handle)
    if not handle.state then return nil end
    return ("a PostgreSQL replication slot, which makes the server retain WAL. To remove it, run: select "
      .. "pg_drop_replication_slot('%s')"):format(
      handle.state.slot)
  end,
}
