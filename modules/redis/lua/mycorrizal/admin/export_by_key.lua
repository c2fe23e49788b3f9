-- Exports one septum without a snapshot, as earlier releases do. Their pulse asks for this, and so does the current one
-- if a node of such a release is involved. An RDB file must not repeat a key, and SCAN guarantees that.

local core <const> = require "mycorrizal.core"
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local redis <const> = require "mycorrizal.io.redis"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local KEYS_PER_PAGE <const> = 1000
local TIMEOUT_MS <const> = 120000 -- how long to wait for a shard to have a primary

-- Parses the start of a reply to the internal command DUMPRECORD. Returns the position and size of the RDB record.
local function parse_rdb_record_header(self, replies, position)
  local record_size <const>, start <const> = replies:match("^%$(%d+)\r\n()", position)
  if not record_size then fatal_error.raise(replies:match("^.([^\r]*)", position), "EINVAL") end
  self.keys, self.version = self.keys + 1, math.max(self.version, replies:byte(start))
  return start + 1, tonumber(record_size) - 1
end

local function send_records(self, replies)
  local records <const>, position = {}, 1
  while position <= #replies do
    local after_deleted_key <const> = replies:match("^%$%-1\r\n()", position)
    if after_deleted_key then
      position = after_deleted_key
    else
      local record_start <const>, size <const> = parse_rdb_record_header(self, replies, position)
      records[#records + 1], position = replies:sub(record_start, record_start + size - 1), record_start + size + 2
    end
  end
  self:send_bytes(table.concat(records))
end

local function send_large_record(self, id)
  local offset, remaining = 0, 0
  repeat
    local request <const>, start = ("<i8i8"):pack(id, offset), 1
    local record_chunk <const>, more, code = task.await(core.redis_read_large, self.handle, request, true, TIMEOUT_MS)
    if code == "ENOTFOUND" then
      fatal_error.raise("the primary failed, or discarded a large key, while the key was being read; "
        .. "run the export again")
    end
    fatal_error.check(record_chunk, more, code)
    if offset == 0 then start, remaining = parse_rdb_record_header(self, record_chunk, 1) end
    local bytes <const> = record_chunk:sub(start, start + remaining - 1)
    offset, remaining = offset + #record_chunk, remaining - #bytes
    self:send_bytes(bytes)
  until more == 0
end

local function send_keys(self, keys)
  local commands <const> = {}
  for i, key in ipairs(keys) do commands[i] = { "DUMPRECORD", key } end
  local unsent = redis.encode(commands)
  while unsent ~= "" do
    local replies <const>, consumed, code = task.await(core.redis_read_large, self.handle, unsent, false, TIMEOUT_MS)
    local large_record_id <const> = fatal_error.check(replies, consumed, code):match "^@(%d+)"
    if large_record_id then send_large_record(self, tonumber(large_record_id)) else send_records(self, replies) end
    unsent = unsent:sub(consumed + 1)
  end
end

-- Fails if the septum was swapped or replaced since list_keyspaces(). A later swap does not affect the open handle.
local function check_septum_not_swapped(self, name, id)
  fatal_error.check(self.context.node.nodosum:sync()) -- This node may not have learned of a swap yet.
  for _, septum in ipairs(fatal_error.check(self.context.node:inspect "septum_names")) do
    if septum.name == name and septum.id == id and not core.redis_swapped(self.handle) then return end
  end
  fatal_error.raise("it was swapped (SWAPDB) or replaced during the export; run the export again", "ECANCELED")
end

--- Sends a septum's keys, or raises a fatal error. Returns their number, and the RDB version that the records need.
---@param self myco.export.session
---@param request { septum: any, septum_id: any } the ID is the one that list_keyspaces() returned
---@return { keys: integer, version: integer }
function M.send_septum(self, request)
  self.handle, self.keys = fatal_error.check(self.context.node.mycel:septum(tostring(request.septum))).handle, 0
  if request.septum_id then check_septum_not_swapped(self, request.septum, request.septum_id) end
  local cursor = "0"
  repeat
    local scan_request <const> = redis.encode { { "SCAN", cursor, "COUNT", KEYS_PER_PAGE } }
    local reply <const> = fatal_error.check(task.await(core.redis_run, self.handle, scan_request, true, TIMEOUT_MS))
    local scan_page <const> = fatal_error.check(redis.decode(reply, 1))[1]
    cursor = fatal_error.check(scan_page[1], scan_page.err)
    send_keys(self, scan_page[2])
  until cursor == "0"
  return { keys = self.keys, version = self.version }
end

return M
