-- The first copy of a table, piece by piece by its key, while its changes flow. No snapshot lives longer than a piece,
-- so the server can clean up meanwhile. What happens to a piece among the changes is in
-- postgres/changes_initial_copy.c.
--
--     part "copy public.orders"     {offset = 3000, key = {"3000"}} … {offset = 4711, done = true}

local core <const> = require "mycorrizal.core"
local pages <const> = require "connectors.postgres.paging"
local trouble <const> = require "connectors.postgres.errors"

local M <const> = {}

local PREFIX <const> = "copy "
local ROWS_FIRST <const>, ROWS_MOST <const> = 16, 50000
local LOOKED_AT <const> = 1 << 20 -- bytes of a table that `try` shows

---@class connectors.changes.copy
---@field part string
---@field table connectors.changes.table
---@field position { offset: integer, key: string[]?, done: boolean? }
---@field stops table[] a piece ends exactly there
---@field next table? the position after the piece that is under way
---@field private rows integer how many make a piece

--- What is still to be copied.
---@param found connectors.changes.table[]
---@param place connectors.changes.place
---@param context table
---@return connectors.changes.copy[]
function M.list(found, place, context)
  local list = {}
  for _, each in ipairs(found) do
    local round = place.copy[each.name]
    local part = ("%s%s%s"):format(PREFIX, each.name, (round or 1) > 1 and " " .. round or "")
    local position = context.positions[part]
    if round and not (position and position.done) then
      local stops = table.move(context.stops[part] or {}, 1, #(context.stops[part] or {}), 1, {})
      table.sort(stops, function(a, b) return a.offset < b.offset end)
      list[#list + 1] = {
        part = part, table = each, position = position or { offset = 0 }, stops = stops, rows = ROWS_FIRST,
      }
    end
  end
  return list
end

-- Up to a stop there is no limit: a destination is at most a few pieces ahead of another. What came behind the last key
-- since then is in the stream.
local function select_sql(session, copy, size)
  local keys, where, stop = {}, {}, copy.stops[1]
  for i, column in ipairs(copy.table.keys) do keys[i] = session:name(column.name) end
  local order = table.concat(keys, ", ")
  if copy.table.filter then where[1] = ("(%s)"):format(copy.table.filter) end
  if copy.position.key then where[#where + 1] = pages.compare(session, order, ">", copy.position.key) end
  if stop and stop.key then where[#where + 1] = pages.compare(session, order, "<=", stop.key) end
  local rows = { columns = copy.table.columns, from = copy.table.sql, order = order }
  if not stop then return pages.next(session, rows, where, copy.rows, size) end
  return pages.all(session, rows, where) .. (stop.key and "" or " limit 0")
end

local function order_key(copy, values)
  local names = {}
  for i, column in ipairs(copy.table.keys) do names[i] = column.name end
  return pages.order_key(copy.table.columns, names, values)
end

-- The rows of a snapshot, and which one it was.
local function select(session, changes, copy, mark, size)
  session:send(("begin isolation level repeatable read read only; select pg_current_snapshot()::text; %s"):format(
    select_sql(session, copy, size)))
  local kind, value = session:answer()
  local snapshot
  if kind == "done" then kind, value = session:answer() end
  if kind == "rows" then
    snapshot = value[1][1]
    kind, value = session:answer(true)
  end
  if kind ~= "rows" then
    session:rest()
    session:ask("rollback")
    return nil, trouble.explain(value or { message = "the database connection was closed" })
  end
  local count, key = changes:hold(session.pq, copy.table, snapshot, mark, not copy.stops[1])
  session:rest()
  local done, failed = session:ask("commit")
  if not done then return nil, trouble.explain(failed) end
  return count, key
end

local function next_position(copy, count, key)
  if copy.stops[1] then return copy.stops[1] end
  local offset = copy.position.offset + count
  return {
    offset = offset, key = count > 0 and order_key(copy, key) or copy.position.key, done = count == 0 or nil,
  }
end

--- Begins the next piece: its rows are held until the stream has passed its mark.
---@param session connectors.postgres.session
---@param changes any
---@param copy connectors.changes.copy
---@param size integer bytes that a piece should have
---@return boolean? done false: it would miss a commit of which we know, and which others do not see yet
---@return string? message
---@return string? code
function M.begin(session, changes, copy, size)
  local mark <const> = ("%s %d"):format(copy.table.oid, math.random(1 << 60))
  local count, key, code = select(session, changes, copy, mark, size)
  if not count then return count, key, code end
  copy.next = next_position(copy, count, key)
  copy.rows = math.min(ROWS_MOST, math.max(ROWS_FIRST, count * (count == copy.rows and 4 or 2)))
  core.fault "changes.piece"
  local done, failed = session:ask(
    ("select pg_logical_emit_message(true, 'mycorrizal', %s)"):format(session:text(mark)))
  if not done then return nil, trouble.explain(failed) end
  return true
end

--- The piece was given: the next one follows.
---@param copy connectors.changes.copy
function M.move_on(copy)
  if copy.next == copy.stops[1] then table.remove(copy.stops, 1) end
  copy.position = copy.next
end

--- The first rows of a table, for looking at them.
---@param session connectors.postgres.session
---@param changes any
---@param found connectors.changes.table
---@param count integer
---@return true?
---@return string? message
---@return string? code
function M.look(session, changes, found, count)
  local copy = { table = found, position = {}, stops = {}, rows = count }
  local done, message, code = select(session, changes, copy, "", LOOKED_AT)
  if done == nil then return nil, message, code end
  return true
end

return M
