-- The slot: what the server keeps for us, and how we know that it still has what follows.
--
--     remembered {making}  →  slot made  →  remembered {begin}  →  positions at the destinations
--
-- Killed between the first two, the slot of that name is nobody's: it is dropped, and made anew. Later a slot that is
-- gone, or that went on without us, is a gap: the workflow stops and names it, and somebody decides (--from).

local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local publications <const> = require "connectors.postgres-changes.publication"
local tables <const> = require "connectors.postgres-changes.tables"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local trouble <const> = require "connectors.postgres.errors"

local M <const> = {}

local PREFIX <const> = "mycorrizal_"
local BUSY_TRIES <const> = 25 -- a session of ours that was just closed may not have ended there

---@class connectors.changes.place what is remembered beside positions
---@field slot string
---@field publication string
---@field making boolean? the slot is being made
---@field begin table? where it began: a position
---@field tables string[] whose changes are told
---@field known table<string, table<string, string>> columns by table
---@field copy table<string, integer> tables whose rows are copied first, and in which round
---@field round integer the next one: each time that there are new tables
---@field dropped string? why we dropped the slot
---@field gaps table[]? where somebody decided to begin anew

---@class connectors.changes.system
---@field id string of the database cluster
---@field timeline integer

--- 24000000 as the server writes it: 0/16E3600
---@param lsn integer
---@return string
function M.show(lsn) return ("%X/%X"):format(lsn >> 32, lsn & 0xffffffff) end

--- Bytes, for a sentence.
---@param bytes number
---@return string
function M.show_size(bytes) return text.show_count(bytes, 1024) .. "B" end

local function position_at(system, lsn)
  return { system = system.id, timeline = system.timeline, offset = lsn, change = 0 }
end

-- ── Looking ──

local SLOT <const> = [[select plugin, coalesce(database, ''), pg_wal_lsn_diff(confirmed_flush_lsn, '0/0'),
    coalesce(wal_status, ''), database = current_database(), pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn),
    safe_wal_size
  from pg_replication_slots where slot_name = %s]]

--- What the server says of a slot; false: there is none.
---@param session connectors.postgres.session
---@param name string
---@return { confirmed: integer, status: string, is_ours: boolean, held: integer, left: integer? }|false|nil
---@return string? message
---@return string? code
function M.look(session, name)
  local rows, failed = session:ask(SLOT:format(session:text(name)))
  if not rows then return nil, trouble.explain(failed) end
  local row = rows[1]
  if not row then return false end
  return {
    whose = ("%s, %s"):format(row[1], row[2]), confirmed = math.tointeger(tonumber(row[3])) or 0, status = row[4],
    is_ours = row[1] == "pgoutput" and row[5] == "t", held = tonumber(row[6]) or 0, left = tonumber(row[7]),
  }
end

-- Why what follows a position is not there; nil: it is.
local function find_gap(place, position, slot, system)
  if position.system ~= system.id then
    return ("the server is not the database that the workflow read before (system identifier %s, expected %s)"):format(
      system.id, position.system)
  end
  local from = M.show(position.offset)
  if not slot then
    return ("the replication slot %s no longer exists%s, so the changes since %s are lost"):format(
      place.slot, place.dropped and (" (%s)"):format(place.dropped) or "", from)
  end
  if not slot.is_ours then
    return ("the replication slot %s belongs to another consumer (%s)"):format(place.slot, slot.whose)
  end
  if slot.status == "lost" then
    return ("the server discarded the changes since %s because they exceeded max_slot_wal_keep_size"):format(from)
  end
  if slot.confirmed > position.offset then
    return ("another consumer read from the replication slot %s: the changes from %s to %s are missing"):format(
      place.slot, from, M.show(slot.confirmed))
  end
end

--- What is said when it can't go on.
---@param gap string
---@return nil
---@return string message
---@return string code
function M.stop_at(gap)
  return nil, gap .. ". Use --from start to copy the tables again, or --from now to continue without the "
    .. "missing changes", "ENOTSUP"
end

-- Slots that nobody reads fill a server's disk: they are shown until somebody dropped them.
local function show_debts(session, context, own)
  local rows = session:ask(([[select slot_name, pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)
    from pg_replication_slots where starts_with(slot_name, '%s') and not active and slot_name <> %s]]):format(
    PREFIX, session:text(own)))
  for _, row in ipairs(rows or {}) do
    context.log("warn", ("the replication slot %s is inactive and makes the server retain %s of WAL. If its workflow "
      .. "was removed, run: select pg_drop_replication_slot('%s')")
      :format(row[1], M.show_size(tonumber(row[2]) or 0), row[1]))
  end
end

-- ── Making ──

--- Drops a slot; one that is not there is dropped.
---@param session connectors.postgres.session
---@param name string
---@return true?
---@return string? message
---@return string? code
function M.drop(session, name)
  for attempt = 1, BUSY_TRIES do
    local done, failed = session:ask(("select pg_drop_replication_slot(%s)"):format(session:text(name)))
    if done or failed.state == "42704" then return true end
    if failed.state ~= "55006" or attempt == BUSY_TRIES then return nil, trouble.explain(failed) end
    task.sleep("200ms")
  end
end

local function create(session, name)
  local more = session:version() >= 170000 and ", failover => true" or "" -- a standby has it, too, where that is set up
  local rows, failed = session:ask(("select pg_wal_lsn_diff(lsn, '0/0') from pg_create_logical_replication_slot(%s, "
    .. "'pgoutput'%s)"):format(session:text(name), more))
  if rows then return math.tointeger(tonumber(rows[1][1])) end
  local message, code = trouble.explain(failed)
  if failed.state == "42501" then
    message = message .. "; ask a superuser to run: alter role … replication"
  elseif failed.state == "55000" then
    message, code = message .. "; set wal_level = logical in postgresql.conf and restart the server", "ENOTFOUND"
  end
  return nil, message, code
end

local function make(session, context, place, system)
  place.making, place.begin = true, nil
  local done, message, code = context.remember(place)
  core.fault "changes.intended"
  if done then done, message, code = M.drop(session, place.slot) end
  if not done then return nil, message, code end
  local lsn
  lsn, message, code = create(session, place.slot)
  if not lsn then return nil, message, code end
  core.fault "changes.slot"
  place.making, place.begin = nil, position_at(system, lsn)
  done, message, code = context.remember(place)
  core.fault "changes.begun"
  return done, message, code
end

-- A slot that somebody made for us begins where it stands.
local function adopt(session, context, place, system)
  local slot, message, code = M.look(session, place.slot)
  if slot == nil then return nil, message, code end
  if not slot then return make(session, context, place, system) end
  local gap = find_gap(place, { system = system.id, offset = slot.confirmed }, slot, system)
  if gap then return M.stop_at(gap) end
  place.begin = position_at(system, slot.confirmed)
  return context.remember(place)
end

-- ── Going on ──

local function new_place(context, options, before)
  local word = context.name:lower():gsub("[^a-z0-9_]", "_"):sub(1, 30)
  local name = options.slot or ("%s%s_%s"):format(PREFIX, word, core.hash(context.home or ""):sub(1, 8):lower())
  local place = {
    slot = name, publication = options.publication or name, tables = {}, known = {}, copy = {}, round = 1,
  }
  if not before then return place end
  place.gaps = before.gaps or {}
  table.insert(place.gaps, {
    time_ms = loop.wall_ms() // 1, from = context.start, began = before.begin, why = before.dropped,
  })
  return place
end

-- Tables that are new to the workflow are copied first, unless it is told otherwise. One that was left out for a while
-- is new again, since nobody told of its changes. Gives whether there is something to remember.
local function learn(context, options, place, found)
  local copy, before, has_news = options.copy and context.start ~= "now", {}, #found ~= #place.tables
  for _, name in ipairs(place.tables) do before[name] = true end
  for i, each in ipairs(found) do
    local name = each.name
    place.tables[i] = name
    if not before[name] then
      if copy and #each.keys == 0 then
        return nil, name .. " has no primary key, which the initial copy requires: add one, or set copy = false",
          "EINVAL"
      end
      has_news = true
      place.known[name], place.copy[name] = tables.columns(each), copy and place.round or nil
    end
  end
  for i = #place.tables, #found + 1, -1 do place.tables[i] = nil end
  if has_news then place.round = place.round + 1 end
  return has_news
end

--- Whether the server still has what follows this position.
---@param session connectors.postgres.session
---@param place connectors.changes.place
---@param position table
---@param system connectors.changes.system
---@param wanted string[]? tables; default: all that were read. Somebody's own publication says itself which these are
---@return true?
---@return string? message
---@return string? code
function M.check(session, place, position, system, wanted)
  local slot, message, code = M.look(session, place.slot)
  if slot == nil then return nil, message, code end
  local gap = find_gap(place, position, slot, system)
  local is_ours = place.publication == place.slot
  local missing = not gap and is_ours and publications.lacks(session, place.publication, wanted or place.tables)
  if missing then
    gap = ("the publication %s no longer contains %s, possibly because the table was recreated: its changes "
      .. "are missing"):format(
      place.publication, missing)
  end
  if gap then return M.stop_at(gap) end
  return true
end

--- Whether the stream still speaks of a table that was taken out of the definition. What somebody's own publication
--- tells is always wanted.
---@param place connectors.changes.place
---@param name string
---@return boolean
function M.left_out(place, name)
  if place.publication ~= place.slot then return false end
  for _, wanted in ipairs(place.tables) do
    if wanted == name then return false end
  end
  return true
end

-- Tables that were read, and are to be read on.
local function still_wanted(place, found)
  local names, wanted = {}, {}
  for _, each in ipairs(found) do names[each.name] = true end
  for _, name in ipairs(place.tables) do wanted[#wanted + 1] = names[name] and name or nil end
  return wanted
end

--- Makes all that is needed there, or finds that it can go on.
---@param session connectors.postgres.session
---@param options table
---@param context table
---@param position table? where the destinations are
---@param system connectors.changes.system
---@param found connectors.changes.table[]
---@return connectors.changes.place?
---@return any position or message
---@return string? code
function M.prepare(session, options, context, position, system, found)
  local place = context.place and json.decode(json.encode(context.place)) -- it counts once it is remembered
  if not place or context.start then place = new_place(context, options, place) end
  position = position or place.begin
  local done, message, code = true, nil, nil
  if position then done, message, code = M.check(session, place, position, system, still_wanted(place, found)) end
  if not done then return nil, message, code end
  local has_news
  has_news, message, code = learn(context, options, place, found)
  if has_news == nil then return nil, message, code end
  done, message, code = publications.make(session, options, place.publication, found)
  if not done then return nil, message, code end
  if position then
    if has_news then done, message, code = context.remember(place) end
  elseif options.slot and not place.making and not context.start then
    done, message, code = adopt(session, context, place, system)
  else
    done, message, code = make(session, context, place, system)
  end
  if not done then return nil, message, code end
  show_debts(session, context, place.slot)
  return place, position or place.begin
end

return M
