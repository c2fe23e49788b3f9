-- Creates the replication slot, and checks that it still has all changes after the workflow's position.
--
--     store {making}  →  create the slot  →  store {begin}  →  the destinations store positions
--
-- After a crash before `begin` is stored, the slot is unused, so it is dropped and created again. Later, a slot that is
-- missing or has advanced too far means lost changes: the workflow stops, and the user decides with --from.

local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.postgres.errors"
local matched_tables <const> = require "connectors.postgres-changes.matched_tables"
local publication <const> = require "connectors.postgres-changes.publication"
local stored_state <const> = require "connectors.postgres-changes.stored_state"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local timeline <const> = require "connectors.postgres-changes.timeline"

local M <const> = {}

local SLOT_BUSY_ATTEMPTS_MAX <const> = 25 -- The server may not yet have ended a session that we have just closed.

--- Formats a number of bytes for a message.
---@param bytes number
---@return string
function M.format_size(bytes) return text.show_count(bytes, 1024) .. "B" end

local function position_at(system, lsn)
  return { system = system.id, timeline = system.timeline, offset = lsn, change = 0 }
end

local SLOT_STATUS_SQL <const> = [[select plugin, coalesce(database, ''), pg_wal_lsn_diff(confirmed_flush_lsn, '0/0'),
    coalesce(wal_status, ''), database = current_database(), pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn),
    safe_wal_size
  from pg_replication_slots where slot_name = %s]]

--- Returns the status of a slot, or false if it does not exist. The sizes are in bytes.
---@param session connectors.postgres.session
---@param name string
---@return { confirmed: integer, status: string, is_ours: boolean, retained: integer, headroom: integer? }|false|nil
---@return string? message
---@return string? code
function M.read_status(session, name)
  local rows, err = session:execute(SLOT_STATUS_SQL:format(session:quote_text(name)))
  if not rows then return nil, errors.explain(err) end
  local row = rows[1]
  if not row then return false end
  return {
    consumer = ("%s, %s"):format(row[1], row[2]), confirmed = math.tointeger(tonumber(row[3])) or 0, status = row[4],
    is_ours = row[1] == "pgoutput" and row[5] == "t", retained = tonumber(row[6]) or 0, headroom = tonumber(row[7]),
  }
end

-- Returns why the server no longer has the changes after a position, or nil if it has them.
local function find_gap_reason(state, position, slot, system)
  if position.system ~= system.id then
    return ("the server is not the database that the workflow read before (system identifier %s, expected %s)"):format(
      system.id, position.system)
  end
  local lsn_text = timeline.format_lsn(position.offset)
  if not slot then
    return ("the replication slot %s no longer exists%s, so the changes since %s are lost"):format(
      state.slot, state.dropped and (" (%s)"):format(state.dropped) or "", lsn_text)
  end
  if not slot.is_ours then
    return ("the replication slot %s belongs to another consumer (%s)"):format(state.slot, slot.consumer)
  end
  if slot.status == "lost" then
    return ("the server discarded the changes since %s because they exceeded max_slot_wal_keep_size"):format(lsn_text)
  end
  local divergence_reason = timeline.find_divergence(position, system)
  if divergence_reason then return divergence_reason end
  if slot.confirmed > position.offset then
    return ("the replication slot %s no longer has the changes from %s to %s: a destination was added or has lost its "
      .. "positions, or another consumer read from the slot"):format(state.slot, lsn_text,
        timeline.format_lsn(slot.confirmed))
  end
end

--- Returns the error that stops the workflow because changes are missing, with advice on how to continue.
---@param gap_reason string
---@return nil
---@return string message
---@return string code
function M.gap_error(gap_reason)
  return nil, gap_reason .. ". Use --from start to copy the tables again, or --from now to continue without the "
    .. "missing changes", "ENOTSUP"
end

--- Returns the error for a table whose name now belongs to another table.
---@param name string
---@return nil
---@return string message
---@return string code
function M.table_replaced_error(name)
  return M.gap_error(("%s was replaced by another table of the same name, whose rows are missing"):format(name))
end

-- Warns about the inactive slots of other workflows, which fill the server's disk until somebody drops them.
local function warn_of_inactive_slots(session, context, own_slot)
  local rows = session:execute(([[select slot_name, pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)
    from pg_replication_slots where starts_with(slot_name, '%s') and not active and slot_name <> %s]]):format(
    stored_state.SLOT_PREFIX, session:quote_text(own_slot)))
  for _, row in ipairs(rows or {}) do
    context.log("warn", ("the replication slot %s is inactive and makes the server retain %s of WAL. If its workflow "
      .. "was removed, run: select pg_drop_replication_slot('%s')")
      :format(row[1], M.format_size(tonumber(row[2]) or 0), row[1]))
  end
end

--- Drops a slot. Succeeds if the slot does not exist.
---@param session connectors.postgres.session
---@param name string
---@return true?
---@return string? message
---@return string? code
function M.drop(session, name)
  for attempt = 1, SLOT_BUSY_ATTEMPTS_MAX do
    local ok, err = session:execute(("select pg_drop_replication_slot(%s)"):format(session:quote_text(name)))
    if ok or err.state == "42704" then return true end
    if err.state ~= "55006" or attempt == SLOT_BUSY_ATTEMPTS_MAX then return nil, errors.explain(err) end
    task.sleep("200ms")
  end
end

local function create_slot(session, name)
  local failover_option = session:version() >= 170000 and ", failover => true" or "" -- Standbys can then sync the slot.
  local rows, err = session:execute(("select pg_wal_lsn_diff(lsn, '0/0') from pg_create_logical_replication_slot(%s, "
    .. "'pgoutput'%s)"):format(session:quote_text(name), failover_option))
  if rows then return math.tointeger(tonumber(rows[1][1])) end
  local message, code = errors.explain(err)
  if err.state == "42501" then
    message = message .. "; ask a superuser to run: alter role … replication"
  elseif err.state == "55000" then
    message, code = message .. "; set wal_level = logical in postgresql.conf and restart the server", "ENOTFOUND"
  end
  return nil, message, code
end

local function recreate_slot(session, context, state, system)
  state.making, state.begin = true, nil
  local ok, message, code = context.remember(state)
  core.fault "changes.intended"
  if ok then ok, message, code = M.drop(session, state.slot) end
  if not ok then return nil, message, code end
  local lsn
  lsn, message, code = create_slot(session, state.slot)
  if not lsn then return nil, message, code end
  core.fault "changes.slot"
  state.making, state.begin = nil, position_at(system, lsn)
  state.begin.skips_copies = context.start == "now" or nil -- All later positions repeat it, for inspection.lua.
  ok, message, code = context.remember(state)
  core.fault "changes.begun"
  return ok, message, code
end

-- Starts at the confirmed position of a slot that the user has created. Creates the slot if it does not exist.
local function use_existing_slot(session, context, state, system)
  local slot, message, code = M.read_status(session, state.slot)
  if slot == nil then return nil, message, code end
  if not slot then return recreate_slot(session, context, state, system) end
  local gap_reason = find_gap_reason(state, { system = system.id, offset = slot.confirmed }, slot, system)
  if gap_reason then return M.gap_error(gap_reason) end
  state.begin, state.superseded = position_at(system, slot.confirmed), {} -- Skip no old changes: deletes may matter.
  return context.remember(state)
end

local function find_replaced_table(state, captured_tables)
  for _, relation in ipairs(captured_tables) do
    local schema = state.schemas[relation.name]
    if schema and schema.oid ~= relation.oid then return relation.name end
  end
end

--- Fails if a table that the workflow has read was replaced, or was removed from the source's own publication.
---@param session connectors.postgres.session
---@param state connectors.changes.state
---@param relations connectors.changes.table[] The tables to read. Tables that are new to the workflow are not checked.
---@param context table?
---@return true?
---@return string? message
---@return string? code
function M.check_same_tables(session, state, relations, context)
  local is_captured, wanted = {}, {}
  for _, name in ipairs(state.tables) do is_captured[name] = true end
  for _, relation in ipairs(relations) do wanted[#wanted + 1] = is_captured[relation.name] and relation or nil end
  if state.publication == state.slot then
    local unpublished_name, reason, err_code = publication.find_unpublished(session, state, wanted)
    if unpublished_name == nil then return nil, reason, err_code end
    if unpublished_name then
      return table_errors.check(context, unpublished_name, M.gap_error(("the publication %s no longer contains %s, "
        .. "possibly because the table was recreated: its changes are missing"):format(
        state.publication, unpublished_name)))
    end
  end
  local replaced_table = find_replaced_table(state, wanted)
  if replaced_table then return table_errors.check(context, replaced_table, M.table_replaced_error(replaced_table)) end
  return true
end

--- Fails unless the server still has all changes of these tables after a position.
---@param session connectors.postgres.session
---@param state connectors.changes.state
---@param position table
---@param system connectors.changes.system
---@param relations connectors.changes.table[]
---@param context table?
---@return true?
---@return string? message
---@return string? code
function M.check_resumable(session, state, position, system, relations, context)
  local slot, message, code = M.read_status(session, state.slot)
  if slot == nil then return nil, message, code end
  local gap_reason = find_gap_reason(state, position, slot, system)
  if gap_reason then return M.gap_error(gap_reason) end
  return M.check_same_tables(session, state, relations, context)
end

local function filter_published_tables(state, relations)
  local published_tables = {}
  for _, relation in ipairs(relations) do
    if not state.unpublished[relation.name] then published_tables[#published_tables + 1] = relation end
  end
  return published_tables
end

local EARLIER_RUN_SQL <const> = [[select name from (select pubname::text as name from pg_publication
  union all select slot_name from pg_replication_slots where database = current_database()) names where name ~ %s]]

-- Returns whether the database has a slot or publication from a run whose state is lost. Destinations may then have old
-- rows. Before a workflow's first run, their rows are from elsewhere and must remain.
local function has_run_before(session, options, context)
  local pattern <const> = ("^%s$"):format(options.slot or stored_state.slot_prefix(context) .. ".{8}")
  local rows <const>, message, code = session:query(EARLIER_RUN_SQL:format(session:quote_text(pattern)))
  return rows and rows[1] ~= nil, message, code
end

--- Creates the publication and the slot, or checks that the source can resume. Returns the state and the position.
---@param session connectors.postgres.session
---@param options table
---@param context table
---@param position table? The position that the destinations have stored.
---@param system connectors.changes.system
---@param relations connectors.changes.table[]
---@return connectors.changes.state?
---@return any position_or_message
---@return string? code
function M.create_or_resume(session, options, context, position, system, relations)
  local state = stored_state.load(context) -- Changes to this copy take effect only when it is stored.
  local is_state_missing <const> = not (state and state.begin)
  if not state or context.start then state = stored_state.new(context, options, state) end
  if not context.place and context.start == "start" then
    local has_run <const>, message, code = has_run_before(session, options, context)
    if has_run == nil then return nil, message, code end
    for _, relation in ipairs(has_run and relations or {}) do state.earlier[relation.name] = true end
  elseif is_state_missing and position then
    for _, part_position in pairs(context.positions) do -- Any other part is a copy.
      if options.copy or part_position ~= position then
        return M.gap_error("the workflow's data directory was lost, with its record of the tables and their copies")
      end
    end
  end
  position = position or state.begin
  local old_tables = state.tables
  local log = matched_tables.forget_missing(state, relations, context)
  local ok, message, code = true, nil, nil
  if position then
    ok, message, code =
      M.check_resumable(session, state, position, system, filter_published_tables(state, relations), context)
  end
  if not ok then return nil, message, code end
  local has_changed = stored_state.set_tables(state, relations, options.copy and context.start ~= "now", log)
  -- State from older versions may omit tables that were streamed, so treat no changes as superseded and skip none.
  if context.place and not context.place.superseded then state.superseded = {} end
  has_changed = stored_state.schedule_resyncs(state, context) or has_changed or log[1] ~= nil
  ok, message, code = publication.create_or_update(session, options, state.publication, relations, context)
  if ok and position then
    ok, message, code = stored_state.record_unpublished_tables(session, state, old_tables, position)
  end
  if not ok then return nil, message, code end
  if position then
    state.begin = state.begin or position
    if has_changed then ok, message, code = context.remember(state) end
  elseif options.slot and not state.making and not context.start then
    ok, message, code = use_existing_slot(session, context, state, system)
  else
    ok, message, code = recreate_slot(session, context, state, system)
  end
  if not ok then return nil, message, code end
  if context.start == "now" and context.place and options.copy then
    context.log("warn", "--from now copies no table, and abandons any unfinished copy: use `verify` to find the tables "
      .. "that lack rows, and `resync` to copy them")
  end
  for _, log_entry in ipairs(log) do context.log(log_entry[1], log_entry[2]) end
  warn_of_inactive_slots(session, context, state.slot)
  return state, position or state.begin
end

return M
