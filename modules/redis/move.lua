-- MOVE, and COPY to another database. The two databases may have different primaries, so MOVE takes three steps:
--
-- 1. Read the key's value, expiry time and version.
-- 2. Create the key in the destination, unless it exists there.
-- 3. Delete it from the source, if it still has that version. Otherwise, delete the copy and start again.
--
-- The source is deleted only after the copy is committed, and each deletion is conditional on a version. A failure or a
-- concurrent write can therefore leave the key in both databases, but cannot lose data. A hash with field TTLs
-- changes its version without any writer, so its contents are compared instead.

local core <const> = require "mycorrizal.core"
local databases <const> = require "redis.databases"
local loop <const> = require "mycorrizal.io.loop"
local reply <const> = require "redis.reply"
local script_storage <const> = require "redis.script_storage"

local M <const> = { commands = {} }

local REPLY_DONE <const>, REPLY_NOT_DONE <const> = reply.integer(1), reply.integer(0)
local SAME_OBJECT_ERROR <const> = reply.error "ERR source and destination objects are the same"
local CONFLICT_REPLY <const> = "*-1\r\n" -- the reply of a transaction whose version check failed
local RDB_TYPE_HASH_WITH_TTLS <const> = 22 -- first byte of the DUMP payload of a hash whose fields have TTLs

-- Returns the error reply for a failed transaction, or nil if SWAPDB interrupted it and it should be retried.
local function transaction_error(response, message, code)
  if response then return response:match "^%-.-\r\n" or assert(response:match "\n(%-.-\r\n)") end
  return code ~= "EFENCED" and script_storage.error_reply(message, code) or nil
end

-- Step 1 of a move or copy: reads the key. Returns its entry, or nil and the reply for the client.
local function read_source(self, database, key)
  local septum <const>, reason, reason_code = databases.find_septum(self, database, true)
  if not septum then return nil, script_storage.error_reply(reason, reason_code) end
  local response <const>, message, code = databases.transact(self, septum,
    { { "versions", key }, { "pexpiretime", key }, { "dump", key } }, { reads = true, by_name = true })
  local version, expires_ms, size, position = (response or ""):match "^%*3\r\n%*1\r\n:(%S+)\r\n:(%S+)\r\n%$(%S+)\r\n()"
  if not version then return nil, transaction_error(response, message, code) end
  if size == "-1" then return nil, REPLY_NOT_DONE end
  return {
    septum = septum, key = key, version = version, payload = response:sub(position, -3),
    expires_ms = math.max(0, tonumber(expires_ms)),
  }
end

-- Step 2: creates the key in the destination. Returns the new entry, or nil and the client's reply.
local function write_destination(self, database, command, key, source, replaces)
  local septum <const>, reason, reason_code = databases.find_septum(self, database, true)
  if not septum then return nil, script_storage.error_reply(reason, reason_code) end
  if core.redis_swapped(source.septum.handle) then return nil end -- Retry: SWAPDB may have made both the same database.
  local args <const> = { command, key, tostring(source.expires_ms), source.payload, "absttl", replaces and "replace" }
  local response <const>, version, code = databases.transact(self, septum, { args, { "pexpiretime", key } },
    { by_name = true })
  local expires_ms <const> = tonumber((response or ""):match "^%*2\r\n%+OK\r\n:(%S+)")
  if expires_ms == -2 then return nil, replaces and REPLY_DONE or REPLY_NOT_DONE end -- The copy expired at once.
  if expires_ms then
    return {
      septum = septum, key = key, version = tostring(version), payload = source.payload,
      expires_ms = math.max(0, expires_ms),
    }
  end
  if response and response:find "^%*2\r\n%-BUSYKEY" then return nil, REPLY_NOT_DONE end
  return nil, transaction_error(response, version, code)
end

-- MOVE's step 3: deletes an entry if it is unchanged. Uses the septum it was found in, even if SWAPDB has renamed it.
local function delete_if_unchanged(self, command, entry)
  local precondition <const> = entry.payload:byte() == RDB_TYPE_HASH_WITH_TTLS
    and { "unchanged_hash", entry.key, tostring(entry.expires_ms), entry.payload }
    or { "unchanged", entry.key, entry.version }
  local response <const>, message, code = databases.transact(self, entry.septum,
    { precondition, { command, entry.key } }, {})
  return response == "*1\r\n:1\r\n" or response == "*1\r\n:0\r\n", response, message, code -- 0: all fields have expired
end

-- Makes one attempt at MOVE. Returns the client's reply, or nil if the attempt must be repeated.
local function try_move(self, from_database, to_database, key)
  local source <const>, read_reply <const> = read_source(self, from_database, key)
  if not source then return read_reply end
  local written_copy <const>, write_reply <const> = write_destination(self, to_database, "move_to", key, source)
  if not written_copy then return write_reply end
  local is_deleted <const>, response, message, code = delete_if_unchanged(self, "move_from", source)
  if is_deleted then return REPLY_DONE end
  if code == "EUNKNOWN" then return script_storage.error_reply(message, code) end -- No undo: the source may be gone.
  local is_undone <const> = delete_if_unchanged(self, "del", written_copy)
  if is_undone then
    -- LOADING promises that nothing was written, but a failover of a cache can bring the copy back.
    local failure <const> = response ~= CONFLICT_REPLY and transaction_error(response, message, code) or nil
    return failure and (failure:gsub("^%-LOADING ", "-ERR MOVE has deleted its copy again: "))
  end
  -- Retry if the copy has expired.
  if source.expires_ms > 0 and select(2, read_source(self, to_database, key)) == REPLY_NOT_DONE then return nil end
  return reply.error("ERR MOVE copied the key, but a concurrent write or a failure kept it from deleting the original: "
    .. "check the key in both databases")
end

local function try_copy(self, from_database, to, key, new_key, replaces)
  local source <const>, read_reply <const> = read_source(self, from_database, key)
  if not source then return read_reply end
  local written_copy <const>, write_reply <const> = write_destination(self, to, "copy_to", new_key, source, replaces)
  return written_copy and REPLY_DONE or write_reply
end

local function run_with_retries(self, client, attempt, to_database, ...)
  if client.writes >> to_database & 1 == 0 then
    return reply.error "NOPERM this command requires permission to write to the destination database"
  end
  local deadline_ms <const> = loop.now_ms() + self.timeout_ms
  repeat
    local response <const> = attempt(self, client.database, to_database, ...)
    if response then return response end
  until loop.now_ms() >= deadline_ms
  return reply.error "TRYAGAIN other clients keep changing the key or swapping its database: retry later"
end

local function parse_destination(self, text)
  local index <const> = databases.parse_index(text)
  if not index then return nil, reply.error "ERR value is not an integer or out of range" end
  if not self.septa[index + 1] then return nil, reply.error "ERR DB index is out of range" end
  return index
end

function M.commands.move(self, client, key, destination)
  if self.cluster_nodes then return reply.error "ERR MOVE is not allowed in cluster mode" end
  local to_database <const>, error_reply <const> = parse_destination(self, destination)
  if not to_database then return error_reply end
  return to_database == client.database and SAME_OBJECT_ERROR
    or run_with_retries(self, client, try_move, to_database, key)
end

-- Handles a COPY to another database. A COPY within one database runs on the primary, and never arrives here.
function M.commands.copy(self, client, key, new_key, ...)
  local options <const> = { ... }
  local option_index, to_database, replaces = 1, client.database, nil
  while options[option_index] do
    local option <const> = options[option_index]:lower()
    if option == "replace" then
      replaces, option_index = true, option_index + 1
    elseif option == "db" and options[option_index + 1] then
      local index <const>, error_reply <const> = parse_destination(self, options[option_index + 1])
      if not index then return error_reply end
      to_database, option_index = index, option_index + 2
    else
      return reply.error "ERR syntax error"
    end
  end
  return to_database == client.database and key == new_key and SAME_OBJECT_ERROR
    or run_with_retries(self, client, try_copy, to_database, key, new_key, replaces)
end

return M
