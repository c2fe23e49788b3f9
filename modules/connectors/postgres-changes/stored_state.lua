-- The state that the source stores in addition to its positions: its slot, its tables and their copies.

local core <const> = require "mycorrizal.core"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

M.SLOT_PREFIX = "mycorrizal_"

--- Returns the start of the default name of a workflow's slot.
---@param context table
---@return string
function M.slot_prefix(context)
  return ("%s%s_"):format(M.SLOT_PREFIX, context.name:lower():gsub("[^a-z0-9_]", "_"):sub(1, 30))
end

---@class connectors.changes.state
---@field slot string
---@field publication string
---@field making boolean? The slot is being created.
---@field begin table? The position at which the slot was created.
---@field tables string[] The tables whose changes are delivered.
---@field known table<string, table<string, string>> The accepted columns of each table, with their types.
---@field copy table<string, integer> The tables that are copied, each with the number of its latest copy (see `round`).
---@field schemas table<string, connectors.changes.schema> The last accepted definition of each table.
---@field emptied table<string, integer> Tables whose copy begins with a truncate, each with the number of that copy.
---@field begun table<string, integer> For each keyless table, the number of its last copy that may have delivered rows.
---@field earlier table<string, boolean> Tables that the workflow read before, so destinations may have old rows.
---@field unpublished table<string, boolean> Tables whose changes in the stream have a gap. They are copied again after
--- the stream has passed the gap.
---@field removed table<string, integer> For each table that is no longer read, a WAL location after its removal.
---@field superseded table<string, string|true> Each table's key in `snapshots`, or true until its snapshot is taken.
---@field snapshots table<string, table> Snapshots whose changes a copy replaces. See superseded_changes.lua.
---@field round integer The number that identifies the next copies of tables. It increases when copies are scheduled.
---@field dropped string? The reason why the source dropped the slot.
---@field gaps table[]? A record of each time that the user restarted the workflow with --from.

--- Returns the state for a new replication slot. Keeps `before`'s list of tables whose rows may be in destinations.
---@param context table
---@param options table
---@param before connectors.changes.state?
---@return connectors.changes.state
function M.new(context, options, before)
  local name = options.slot or M.slot_prefix(context) .. core.hash(context.home or ""):sub(1, 8):lower()
  local state = {
    slot = name, publication = options.publication or name, tables = {}, known = {}, copy = {}, round = 1,
    schemas = {}, emptied = {}, earlier = {}, begun = {}, unpublished = {}, removed = {},
    superseded = {}, snapshots = {},
  }
  if not before then return state end
  state.earlier = before.earlier
  for _, table_name in ipairs(before.begin and before.tables or {}) do state.earlier[table_name] = true end
  state.gaps = before.gaps or {}
  table.insert(state.gaps, {
    time_ms = loop.wall_ms() // 1, from = context.start, began = before.begin, why = before.dropped,
  })
  return state
end

--- Returns a copy of the stored state, with defaults for the fields that older versions did not store.
---@param context table
---@return connectors.changes.state?
function M.load(context)
  if not context.place then return nil end
  local state = json.decode(json.encode(context.place))
  state.schemas, state.emptied, state.begun = state.schemas or {}, state.emptied or {}, state.begun or {}
  state.unpublished, state.removed = state.unpublished or {}, state.removed or {}
  state.superseded, state.snapshots = state.superseded or {}, state.snapshots or {}
  if state.earlier then return state end
  state.earlier = {}
  for name in pairs(state.begin and state.copy or {}) do state.earlier[name] = true end
  return state
end

--- Sets the workflow's tables to `relations`. The existing rows of a new table are copied, unless the options turn that
--- off. A table that was removed and added back counts as new, because its changes were missed. A table that starts to
--- match a pattern later is always copied, because its first changes were not published.
---@param state connectors.changes.state
---@param relations connectors.changes.table[]
---@param should_copy boolean
---@param log table[] Receives { level, text } with the reason for each copy.
---@return boolean has_changed Whether `state` has changed.
function M.set_tables(state, relations, should_copy, log)
  local is_removed, names, has_changed = {}, {}, false
  for _, name in ipairs(state.tables) do is_removed[name] = true end
  for i, relation in ipairs(relations) do
    local name = relation.name
    if not is_removed[name] then
      has_changed = true
      -- If the table was replicated before (under any name) and not truncated, its old deletes are still needed.
      local may_have_rows <const> = (state.known[name] or relation.is_matched and state.begin)
        and not state.earlier[name]
      state.known[name], state.copy[name] = tables.column_types(relation), nil
      if should_copy or relation.is_matched and state.begin then
        initial_copy.schedule_copy(state, name, state.earlier[name])
        log[#log + 1] = { "info", ("%s is copied%s"):format(name, not state.earlier[name]
          and ", because the workflow has not read it before"
          or state.begin and " again, because the destinations may have rows of an earlier table with this name"
          or " again, because the workflow starts from the beginning") }
      end
      state.superseded[name] = state.copy[name] and not may_have_rows or nil
    end
    names[i], is_removed[name] = name, nil
  end
  for name in pairs(is_removed) do has_changed, state.earlier[name], state.schemas[name] = true, true, nil end
  state.tables = names
  if has_changed then state.round = state.round + 1 end
  return has_changed
end

--- Schedules the copies that `mycorrizal workflow resync` has requested, and returns whether there are any.
---@param state connectors.changes.state
---@param context table
---@return boolean
function M.schedule_resyncs(state, context)
  local is_captured, has_changed = {}, false
  for _, name in ipairs(state.tables) do is_captured[name] = true end
  for _, name in ipairs(context.resync or {}) do
    if is_captured[name] then
      initial_copy.schedule_copy(state, name, true)
      has_changed, state.superseded[name] = true, true
      context.log("info", name .. " is copied again, because a resync was requested")
    else
      context.log("warn", ("cannot copy %s again: the workflow does not read this table"):format(name))
    end
  end
  if has_changed then state.round = state.round + 1 end
  return has_changed
end

--- Records when tables left the publication. Call it after updating that. If a table returns before the stream has
--- passed its removal, older changes can arrive after its new copy's truncate, so it must be copied again.
---@param session connectors.postgres.session
---@param state connectors.changes.state
---@param before string[] The previous value of `state.tables`.
---@param position table The position of the stream.
---@return true?
---@return string? message
---@return string? code
function M.record_unpublished_tables(session, state, before, position)
  local is_captured, was_captured, has_removed_table = {}, {}, false
  for _, name in ipairs(before) do was_captured[name] = true end
  for _, name in ipairs(state.tables) do
    is_captured[name] = true
    if not was_captured[name] and state.copy[name] and position.offset < (state.removed[name] or 0) then
      state.unpublished[name] = true
    end
    state.removed[name] = nil
  end
  for _, name in ipairs(before) do has_removed_table = has_removed_table or not is_captured[name] end
  if not has_removed_table then return true end
  local lsn, message, code = session:query_lsn "pg_current_wal_insert_lsn()"
  if not lsn then return nil, message, code end
  for _, name in ipairs(before) do
    if not is_captured[name] then state.removed[name], state.unpublished[name] = lsn, nil end
  end
  return true
end

return M
