-- The node's side of `pulse export`. It takes snapshots of several septa at one point in time (engine/snapshot.c),
-- sends their keys as RDB records in messages { bytes }, and waits for a one-byte acknowledgement of each. It reads the
-- septa in turn, because a snapshot that is not being read accumulates old values. After ECONFLICT, pulse starts again.

local byte_reader <const> = require "mycorrizal.util.byte_reader"
local core <const> = require "mycorrizal.core"
local export_by_key <const> = require "mycorrizal.admin.export_by_key"
local export_target <const> = require "mycorrizal.redis.export_target"
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local import <const> = require "mycorrizal.admin.import"
local native <const> = require "mycorrizal.modules.native"
local redis <const> = require "mycorrizal.io.redis"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local TIMEOUT_MS <const> = 120000 -- how long to wait for a shard to have a primary
local KEY_BYTES_SHOWN_MAX <const> = 200
local PAGE_IS_LAST <const>, PAGE_ENDS_IN_KEY <const> = 1, 2

-- The message and the code for each error of the command SNAPSHOT. The message may show the rest of the error.
local ERRORS <const> = {
  LOST = { "its primary changed, was too slow, or discarded the snapshot", "ECONFLICT" },
  OOM = {
    "clients overwrite keys faster than the export reads them, and their old values take too much memory. Run pulse "
      .. "on the node's machine, or at a time with fewer writes", "ENOMEM",
  },
  FIELDTTL = {
    "the hash '%s' has fields with TTLs, which the target cannot hold. Remove them with HPERSIST, or export for "
      .. "redis-7.4, valkey-9.0 or later", "ENOTSUP",
  },
  FARTTL = {
    "a field of the hash '%s' expires after the year 10889, which Redis cannot hold. Change it with HPEXPIRE or "
      .. "HPERSIST, or export for valkey-9.0 or later", "ENOTSUP",
  },
}

local function find_keyspaces(node)
  local keyspaces <const>, ids <const> = { databases = {}, cluster = {} }, {}
  fatal_error.check(node:ready "10s") -- A node that is starting does not know all septa yet.
  for _, septum in ipairs(fatal_error.check(node:inspect "septum_names")) do
    ids[septum.name] = septum.id
    if septum.name:find "^redis%-slots%-" then
      table.insert(keyspaces.cluster, { septum = septum.name, database = 0, id = septum.id })
    end
  end
  table.sort(keyspaces.cluster, function(a, b) return a.septum < b.septum end)
  for i, name in ipairs(fatal_error.check(import.list_database_septa(node)).septa) do
    if ids[name] then table.insert(keyspaces.databases, { septum = name, database = i - 1, id = ids[name] }) end
  end
  keyspaces.has_libraries = ids["_redis-functions"] ~= nil
  return keyspaces
end

--- Returns the septa that hold Redis data: those of the numbered databases, and those of Redis Cluster mode.
---@param node myco.node
---@return { databases: table[], cluster: table[], has_libraries: boolean? }?
---@return string? message
---@return string? code
function M.list_keyspaces(node) return fatal_error.catch(find_keyspaces, node) end

---@class myco.export.session
---@field context table The request's context.
---@field version integer The RDB version that the records sent so far need.
---@field send_bytes fun(self: myco.export.session, bytes: string)
---@field [string] any

local function send_bytes(self, bytes)
  for piece in byte_reader.pieces(bytes) do
    self.context.tell { bytes = piece }
    fatal_error.check(self.acknowledgements:read())
  end
end

local function raise_for(snapshot, message, code)
  if code == "ECLOSED" then message = "it was deleted or restored, or the node is stopping. Run the export again" end
  fatal_error.raise(("septum %s: %s"):format(snapshot.septum, message), code)
end

local function check_reply(snapshot, reply, message, code)
  if not reply then raise_for(snapshot, message, code) end
  local cause <const>, rest <const> = reply:match "^%-(%u+) ?(.*)"
  if not cause then return reply end
  local known <const> = ERRORS[cause]
  if known then
    raise_for(snapshot, known[1]:format(text.printable(rest:sub(1, KEY_BYTES_SHOWN_MAX), true)), known[2])
  end
  if rest:find "^unknown command" then raise_for(snapshot, "its primary runs an earlier release", "EVERSION") end
  raise_for(snapshot, rest:match "^[^\r]*", "ENOTSUP")
end

local function request_step(snapshot, ...)
  local request <const> = redis.encode { { "SNAPSHOT", snapshot.snapshot_id, ... } }
  return task.await(core.redis_read_large, snapshot.handle, request, false, TIMEOUT_MS)
end

-- Returns the part of a large reply at `offset`, and whether more follows.
local function fetch_part(snapshot, reply_id, offset)
  local request <const> = ("<i8i8"):pack(reply_id, offset)
  local bytes <const>, more, code = task.await(core.redis_read_large, snapshot.handle, request, true, TIMEOUT_MS)
  if code == "ENOTFOUND" then raise_for(snapshot, table.unpack(ERRORS.LOST)) end
  if not bytes then raise_for(snapshot, more, code) end
  return bytes, more ~= 0
end

-- Sends the next page of a snapshot, with `prefix` before its records. Returns how the page ends.
local function send_page(self, snapshot, prefix)
  local bytes, has_more = check_reply(snapshot,
    request_step(snapshot, "read", snapshot.parts, self.target.version, self.target.is_padded and 1 or 0)), false
  local large_reply_id <const> = tonumber(bytes:match "^@(%d+)")
  if large_reply_id then bytes, has_more = fetch_part(snapshot, large_reply_id, 0) end
  local ending <const>, version <const>, key_count <const>, records_start <const> = ("<xBBI4"):unpack(bytes)
  snapshot.keys, self.version = snapshot.keys + key_count, math.max(self.version, version)
  snapshot.parts = snapshot.parts + key_count + (ending == PAGE_ENDS_IN_KEY and 1 or 0)
  if #bytes >= records_start then self:send_bytes(prefix .. bytes:sub(records_start)) end
  local offset = #bytes
  while has_more do
    bytes, has_more = fetch_part(snapshot, large_reply_id, offset)
    offset = offset + #bytes
    self:send_bytes(bytes)
  end
  return ending
end

-- Sends the next whole keys of a snapshot. Returns whether they were its last.
local function send_keys(self, snapshot)
  local ending = send_page(self, snapshot, snapshot.select_record)
  while ending == PAGE_ENDS_IN_KEY do ending = send_page(self, snapshot, "") end
  return ending == PAGE_IS_LAST
end

local function open_snapshot(self, entry)
  local node <const> = self.context.node
  fatal_error.check(node.access:may(self.context.who, "mycel", "read", entry.septum))
  return {
    septum = entry.septum, id = entry.id, keys = 0, parts = 0, snapshot_id = math.random(1, math.maxinteger),
    handle = fatal_error.check(node.mycel:septum(entry.septum)).handle,
    select_record = fatal_error.check(native.load "rdb").encode("database", entry.database),
  }
end

local function list_septa(self) return find_keyspaces(self.context.node)[self.keyspace] end

-- Fails unless the snapshots are of the septa that hold the databases now. A later swap does not affect them.
local function check_septa_unchanged(self, snapshots)
  fatal_error.check(self.context.node.nodosum:sync()) -- This node may not have learned of a swap yet.
  for i, entry in ipairs(list_septa(self)) do
    local snapshot <const> = snapshots[i]
    if not snapshot or snapshot.septum ~= entry.septum or snapshot.id ~= entry.id
      or core.redis_swapped(snapshot.handle) then
      raise_for(entry, "it was swapped (SWAPDB), replaced or created when the export began", "ECONFLICT")
    end
  end
end

local function send_snapshots(self, keyspace, target)
  self.keyspace, self.target = keyspace, target
  local snapshots <const>, databases <const> = {}, {}
  for i, entry in ipairs(list_septa(self)) do snapshots[i], databases[i] = open_snapshot(self, entry), entry end
  local unfinished <const> = table.move(snapshots, 1, #snapshots, 1, {})
  local _ <close> = setmetatable({}, {
    __close = function()
      for _, snapshot in ipairs(snapshots) do task.start(request_step, snapshot, "end") end
    end,
  })
  for _, step in ipairs { "pause", "start" } do
    for _, snapshot in ipairs(snapshots) do check_reply(snapshot, request_step(snapshot, step)) end
  end
  check_septa_unchanged(self, snapshots)
  while unfinished[1] do
    local snapshot <const> = table.remove(unfinished, 1)
    if not send_keys(self, snapshot) then table.insert(unfinished, snapshot) end
  end
  for i, entry in ipairs(databases) do entry.id, entry.keys = nil, snapshots[i].keys end
  return { databases = databases, version = self.version }
end

local function serve(context, send, ...)
  local acknowledgements <const> = byte_reader.new()
  context.on_feed(function()
    if acknowledgements.size == 0 then acknowledgements:put "+" end
  end)
  context.tell { open = true }
  return fatal_error.catch(send,
    { context = context, acknowledgements = acknowledgements, send_bytes = send_bytes, version = 0 }, ...)
end

--- Exports the numbered databases, or the keys of the cluster listener. Returns the number of keys of each septum, and
--- the RDB version that the records need.
---@param context table
---@param request { cluster: any, target: any }
---@return { databases: { septum: string, database: integer, keys: integer }[], version: integer }?
---@return string? message
---@return string? code
function M.serve_snapshot(context, request)
  local target <const>, message, code = export_target.parse(request.target)
  if not target then return nil, message, code end
  return serve(context, send_snapshots, request.cluster and "cluster" or "databases", target)
end

--- Exports one septum without a snapshot.
---@param context table
---@param request { septum: any, septum_id: any } the ID is the one that list_keyspaces() returned
---@return { keys: integer, version: integer }?
---@return string? message
---@return string? code
function M.serve_export(context, request) return serve(context, export_by_key.send_septum, request) end

return M
