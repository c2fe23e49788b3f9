-- Copies a table's existing rows in chunks, in key order, while the stream of changes continues. Each chunk has its own
-- snapshot, so VACUUM is not held back. postgres/changes_merge_copy_chunks.c merges a chunk with concurrent changes.
--
--     part "copy public.orders"     {offset = 3000, key = {"3000"}} … {offset = 4711, done = true}
--
-- A copy ends at the highest key that existed at its first chunk. Rows with higher keys arrive as changes. If an update
-- moves a row out of the range still to be copied, omitted_values.lua fetches the values that the update omits.
-- A copy that replaces earlier rows begins with a truncate record, whose position is {offset = 0, change = 1}.

local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.postgres.errors"
local paging <const> = require "connectors.postgres.paging"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local COPY_PARTITION_PREFIX <const> = "copy "
local CHUNK_ROWS_MIN <const>, ROWS_MAX <const> = 16, 50000
local DRY_RUN_SAMPLE_BYTES <const> = 1 << 20 -- The maximum size of a table's rows that a dry run shows.

---@class connectors.changes.copy
---@field part string The name under which the copy's position is stored.
---@field table connectors.changes.table
---@field position { offset: integer, change: integer?, key: string[]?, done: boolean? }
---@field must_empty boolean? The truncate record has not been delivered yet.
---@field must_continue boolean? The current chunk must not be the last one: see omitted_values.lua.
---@field is_filtered boolean? A step may drop a copied row, so that row cannot stand in for an update.
---@field is_outdated boolean? The table's definition must be read again before the next chunk.
---@field last_key string[]? The key at which the copy ends. A new run determines it again.
---@field next_last_key string[]? The value of `last_key` after the current chunk.
---@field stops table[] Later positions that some destinations have already stored. A chunk ends exactly at the first.
---@field next_position table? The position after the current chunk.
---@field chunk_rows integer The row limit of the next chunk.

--- Returns the key under which the position of a table's latest copy is stored, or nil if the table is not copied.
---@param state connectors.changes.state
---@param name string
---@return string?
function M.position_key(state, name)
  local copy_number = state.copy[name]
  return copy_number and ("%s%s%s"):format(COPY_PARTITION_PREFIX, name, copy_number > 1 and " " .. copy_number or "")
end

--- Returns the position of a table's latest copy among the positions of one destination.
---@param positions table<string, table>
---@param name string
---@return table?
function M.latest_position(positions, name)
  local prefix, latest, highest_copy_number = COPY_PARTITION_PREFIX .. name, nil, 0
  for part, position in pairs(positions) do
    local copy_number = part == prefix and 1
      or part:sub(1, #prefix) == prefix and tonumber(part:match("^ (%d+)$", #prefix + 1))
    if copy_number and copy_number > highest_copy_number then latest, highest_copy_number = position, copy_number end
  end
  return latest
end

--- Schedules a new copy of a table. The caller must then increment `state.round`, which numbers successive copies.
---@param state connectors.changes.state
---@param name string
---@param must_empty boolean? Begin with a truncate, which removes rows that the table no longer has.
function M.schedule_copy(state, name, must_empty)
  state.copy[name], state.emptied[name] = state.round, must_empty and state.round or nil
end

--- Returns whether the table's latest copy must begin with a truncate record that `positions` shows as not yet sent.
---@param state connectors.changes.state
---@param name string
---@param positions table<string, table>
---@return boolean
function M.awaits_truncate(state, name, positions)
  return state.emptied[name] ~= nil and state.emptied[name] == state.copy[name]
    and not positions[M.position_key(state, name)]
end

--- Returns whether a part is a later copy of a table, which does not begin with a truncate record.
---@param state connectors.changes.state
---@param part string
---@return boolean
function M.overwrites_rows(state, part)
  local name <const> = part:match("^" .. COPY_PARTITION_PREFIX .. "(.*) %d+$")
  return name ~= nil and M.position_key(state, name) == part and state.emptied[name] ~= state.copy[name]
end

--- Returns the initial table copies that have not finished.
---@param relations connectors.changes.table[]
---@param state connectors.changes.state
---@param positions table<string, table> The position of each part.
---@param all_stops table<string, table[]> For each part, later positions that some destinations have already stored.
---@return connectors.changes.copy[]
function M.list_unfinished_copies(relations, state, positions, all_stops)
  local unfinished_copies = {}
  for _, relation in ipairs(relations) do
    local part_name = M.position_key(state, relation.name)
    local position = positions[part_name] or { offset = 0 }
    if part_name and not position.done then
      local stops = {}
      for _, stop in ipairs(all_stops[part_name] or {}) do
        if stop.done or stop.offset > position.offset then stops[#stops + 1] = stop end
      end
      table.sort(stops, function(a, b) return a.offset < b.offset or a.offset == b.offset and b.done and not a.done end)
      unfinished_copies[#unfinished_copies + 1] = {
        part = part_name, table = relation, position = position, stops = stops, chunk_rows = CHUNK_ROWS_MIN,
        must_empty = M.awaits_truncate(state, relation.name, positions),
      }
    end
  end
  return unfinished_copies
end

-- Returns SQL that compares rows with `key`. Ignores extra (INCLUDE) columns, which earlier releases stored in keys.
local function key_condition_sql(session, copy, order, operator, key)
  return paging.key_condition(session, order, operator, table.move(key, 1, #copy.table.keys, 1, {}))
end

-- Returns the key's columns, and the conditions for the rows that remain to be copied up to `last_key`.
local function remaining_rows_filter(session, copy, last_key)
  local key_columns, where = {}, {}
  for i, column in ipairs(copy.table.keys) do key_columns[i] = session:quote_name(column.name) end
  local order_sql = table.concat(key_columns, ", ")
  if copy.table.filter then where[1] = ("(%s)"):format(copy.table.filter) end
  if copy.position.key then where[#where + 1] = key_condition_sql(session, copy, order_sql, ">", copy.position.key) end
  if last_key then where[#where + 1] = key_condition_sql(session, copy, order_sql, "<=", last_key) end
  return key_columns, where
end

-- Returns the query for the highest key left to copy. It is rerun for each chunk: if that row has been deleted, the
-- copy can end at a lower key, instead of being prolonged by new rows below the old one.
local function last_key_sql(session, copy)
  local keys <const>, where <const> = remaining_rows_filter(session, copy, copy.last_key)
  return ("select %s from %s where %s order by %s desc limit 1; "):format(table.concat(keys, ", "),
    tables.from_sql(copy.table), where[1] and table.concat(where, " and ") or "true", table.concat(keys, " desc, "))
end

-- Returns the query for the next chunk. If the chunk must end at a position that a destination has stored, it has no
-- size limit: that position is only a few chunks ahead. Rows added after the last key arrive in the change stream.
local function select_sql(session, copy, size)
  local next_stop <const> = copy.stops[1]
  local keys <const>, where <const> = remaining_rows_filter(session, copy, next_stop and next_stop.key or copy.last_key)
  local rows = { columns = copy.table.columns, from = tables.from_sql(copy.table), order = table.concat(keys, ", ") }
  if not next_stop then return paging.sized_page_sql(session, rows, where, copy.chunk_rows, size) end
  return paging.all_rows_sql(session, rows, where) .. (next_stop.key and "" or " limit 0")
end

local function to_key_order(copy, values)
  local names = {}
  for i, column in ipairs(copy.table.keys) do names[i] = column.name end
  return paging.to_key_order(copy.table.columns, names, values)
end

--- Returns the SQL that begins a transaction for reading a table, and selects the transaction's snapshot. A table that
--- is rewritten after a snapshot was taken looks empty in that snapshot, so the lock must come first.
---@param relation connectors.changes.table
---@return string
function M.snapshot_sql(relation)
  return ("begin isolation level repeatable read read only; %sselect pg_current_snapshot()::text; "):format(
    relation.can_lock and ("lock table %s in access share mode; "):format(tables.from_sql(relation)) or "")
end

--- Returns the query for the published rows of a table, in no particular order.
---@param session connectors.postgres.session
---@param relation connectors.changes.table
---@return string
function M.unordered_select_sql(session, relation)
  local names = {}
  for i, column in ipairs(relation.columns) do names[i] = session:quote_name(column.name) end
  return ("select %s from %s where (%s)"):format(
    table.concat(names, ", "), tables.from_sql(relation), relation.filter or "true")
end

local function read_chunk(session, decoder, copy, marker, size)
  session:send(M.snapshot_sql(copy.table) .. (copy.table.keyless
    and ("%s limit %d"):format(M.unordered_select_sql(session, copy.table), copy.chunk_rows)
    or select_sql(session, copy, size)))
  local result_kind, value = session:next_result()
  local snapshot
  while result_kind == "done" do result_kind, value = session:next_result() end
  if result_kind == "rows" then
    snapshot = value[1][1]
    result_kind, value = session:next_result(true)
  end
  if result_kind ~= "rows" then
    session:discard_results()
    session:execute("rollback")
    return nil, tables.explain_read_error(value or { message = "the database connection was closed" })
  end
  local replaces_changes <const> = not copy.stops[1] and not copy.is_filtered
  local row_count, key = decoder:hold(session.pq, copy.table, snapshot, marker, replaces_changes)
  session:discard_results()
  local needs_last_key <const> = row_count and row_count > 0 and copy.part and not copy.stops[1]
  local result, err = session:execute((needs_last_key and last_key_sql(session, copy) or "") .. "commit")
  if not result then
    decoder:drop_rows()
    session:execute("rollback")
    return nil, errors.explain(err)
  end
  copy.next_last_key = needs_last_key and result ~= true and result[1] or nil
  return row_count, key
end

local function next_position(copy, count, key)
  if copy.stops[1] then return copy.stops[1] end
  local offset = copy.position.offset + count
  return {
    offset = offset, key = count > 0 and to_key_order(copy, key) or copy.position.key, done = count == 0 or nil,
  }
end

--- Reads the next chunk of rows, which the decoder holds until a marker written to the WAL arrives in the stream.
---@param session connectors.postgres.session
---@param decoder any
---@param copy connectors.changes.copy
---@param size integer The target size of a chunk, in bytes.
---@return boolean? ok False if the snapshot would miss a commit that the stream has shown but that is not visible yet.
---@return string? message
---@return string? code
function M.begin_chunk(session, decoder, copy, size)
  local chunk_marker <const> = ("%s %d"):format(copy.table.oid, math.random(1 << 60))
  local row_count, key, code = read_chunk(session, decoder, copy, chunk_marker, size)
  if not row_count then return row_count, key, code end
  copy.next_position, copy.must_continue = next_position(copy, row_count, key), nil
  copy.chunk_rows = math.min(ROWS_MAX, math.max(CHUNK_ROWS_MIN, row_count * (row_count == copy.chunk_rows and 4 or 2)))
  core.fault "changes.piece"
  local ok, err = session:execute(
    ("select pg_logical_emit_message(true, 'mycorrizal', %s)"):format(session:quote_text(chunk_marker)))
  if not ok then return nil, errors.explain(err) end
  return true
end

--- Advances a copy's position after its current chunk has been delivered.
---@param copy connectors.changes.copy
---@param timeline integer
---@param lsn integer The WAL location at which the rows were current. It reveals a failover that lost some of them.
function M.advance_position(copy, timeline, lsn)
  if copy.next_position == copy.stops[1] then
    table.remove(copy.stops, 1)
  else
    copy.next_position.timeline, copy.next_position.lsn = timeline, lsn
  end
  copy.position, copy.last_key = copy.next_position, copy.next_last_key
end

--- Discards the current chunk. The next chunk starts at the same key.
---@param handle connectors.changes.handle
function M.drop_chunk(handle)
  handle.decoder:drop_rows()
  handle.pending_copy, handle.is_chunk_ready = nil, nil
end

--- Passes the first rows of a table to the decoder, for a dry run.
---@param session connectors.postgres.session
---@param decoder any
---@param relation connectors.changes.table
---@param count integer
---@return true?
---@return string? message
---@return string? code
function M.read_sample(session, decoder, relation, count)
  local sample_copy = { table = relation, position = {}, stops = {}, chunk_rows = count }
  local ok, message, code = read_chunk(session, decoder, sample_copy, "", DRY_RUN_SAMPLE_BYTES)
  if ok == nil then return nil, message, code end
  return true
end

return M
