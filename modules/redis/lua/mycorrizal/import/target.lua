-- The database into which an import writes: one septum, or those of the Redis Cluster listener. Commands are buffered,
-- and sent to the node in batches (admin/import.lua).

local admin_frame <const> = require "mycorrizal.io.admin_frame"
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local loop <const> = require "mycorrizal.io.loop"
local rdb <const> = assert(require("mycorrizal.modules.native").load "rdb")
local redis_source <const> = require "mycorrizal.import.redis_source"

local M <const> = {}

local SLOT_COUNT <const> = 16384
local ALL_SHARDS <const> = "redis-slots-*" -- how reports name the septa of the Redis Cluster listener
local BUFFERED_BYTES_MAX <const> = 1 << 20
local BUFFERED_ARGUMENTS_MAX <const> = 2000 -- A larger batch could block the node until its lease expires.
local ARGUMENT_OVERHEAD_BYTES <const> = 16 -- an upper bound for the encoding overhead of one argument
local COMMAND_BYTES_MAX <const> = 12 << 20 -- the same limit as for clients of the redis module
local COMMAND_ATTEMPTS_MAX <const> = 20 -- Idempotent commands are retried after a failover.

--- The message for a source database that is skipped because no septum is configured for it.
M.UNMAPPED_REASON = "the redis module's `databases` option does not map this database to a septum (key-value bucket)"
  .. ", or --cluster imports another database. Import it separately, with --database and --into"

---@class myco.import.target
---@field septum string The name to show.
---@field private shard_count integer
---@field rejected table<string, string> The reason for each key that was rejected since clear_buffers().
---@field is_idempotent boolean? whether commands can be repeated after an unknown outcome
---@field private has_pexpireat boolean? Whether the node allows PEXPIREAT. It is known after the first response.
---@field private channel pulse.way
---@field private reader myco.frame_reader
---@field private commands (string|number)[][]
---@field private keys string[] The key of each buffered command.
---@field private size integer
---@field private argument_count integer
local ImportTarget <const> = {}
ImportTarget.__index = ImportTarget

local function send_commands_once(self, shard, commands)
  local is_sent <const>, reason =
    self.channel:send(fatal_error.check(admin_frame.encode { commands = commands, shard = shard }))
  if not is_sent then fatal_error.raise(reason, "ENOTCONN") end
  while true do
    local response <const>, message, code = self.reader:next()
    if message then fatal_error.raise(message, code) end
    if response then
      self.has_pexpireat = response.has_pexpireat
      return (fatal_error.check(response.replies, ("%s: %s"):format(self.septum, response.failure), response.code))
    end
    local bytes <const>, read_error = self.channel:read()
    self.reader:feed(fatal_error.check(bytes, read_error, "ENOTCONN"))
  end
end

local function send_commands(self, shard, commands)
  for _ = 2, self.is_idempotent and COMMAND_ATTEMPTS_MAX or 1 do
    local replies <const>, message, code = fatal_error.catch(send_commands_once, self, shard, commands)
    if code ~= "EUNKNOWN" then return (fatal_error.check(replies, message, code)) end
  end
  return send_commands_once(self, shard, commands)
end

--- Runs each command on the shard of its key, and returns the replies. Raises a fatal EUNKNOWN if a primary failed.
---@param commands (string|number)[][]
---@param keys string[]
---@return any[]
function ImportTarget:pipeline(commands, keys)
  if self.shard_count == 1 then return send_commands(self, 1, commands) end
  local batches <const>, replies <const> = {}, {}
  for i, key in ipairs(keys) do
    local shard <const> = rdb.slot(key) * self.shard_count // SLOT_COUNT + 1
    batches[shard] = batches[shard] or { commands = {}, positions = {} }
    table.insert(batches[shard].commands, commands[i])
    table.insert(batches[shard].positions, i)
  end
  for shard, batch in pairs(batches) do
    for i, reply in ipairs(send_commands(self, shard, batch.commands)) do replies[batch.positions[i]] = reply end
  end
  return replies
end

-- Runs one command, and returns its reply. An error reply is fatal.
local function call(self, shard, ...)
  local reply <const> = send_commands(self, shard, { { ... } })[1]
  if redis_source.error_text(reply) then fatal_error.raise(("%s: %s"):format(self.septum, reply.err), "EINVAL") end
  return reply
end

---@return integer
function ImportTarget:count_keys()
  local count = 0
  for shard = 1, self.shard_count do count = count + call(self, shard, "DBSIZE") end
  return count
end

--- Lists all keys, in pages.
---@param page_size integer
---@param on_page fun(keys: string[])
function ImportTarget:scan(page_size, on_page)
  for shard = 1, self.shard_count do
    local page = { "0" }
    repeat
      page = call(self, shard, "SCAN", page[1], "COUNT", page_size)
      on_page(page[2])
    until page[1] == "0"
  end
end

--- Deletes all keys.
function ImportTarget:clear()
  for shard = 1, self.shard_count do
    local cursor = "0"
    repeat cursor = call(self, shard, "CLEAR", cursor) until cursor == "0"
  end
end

--- Stops the import if the septum has keys.
---@param database integer the number of the source's database
function ImportTarget:require_empty(database)
  local key_count <const> = self:count_keys()
  if key_count == 0 then return end
  fatal_error.raise(("the septum %s already has %d keys: pass --replace to overwrite them with "
    .. "the contents of Redis database %d"):format(self.septum, key_count, database), "EEXISTS")
end

--- Discards the buffered commands and the list of rejected keys.
function ImportTarget:clear_buffers()
  self.commands, self.keys, self.size, self.argument_count, self.rejected = {}, {}, 0, 0, {}
end

--- Records that a key cannot be imported. Only the first reason is retained.
---@param key string
---@param reason string
function ImportTarget:reject_key(key, reason) self.rejected[key] = self.rejected[key] or reason end

--- Sends the buffered commands.
function ImportTarget:flush()
  local commands <const>, keys <const> = self.commands, self.keys
  self.commands, self.keys, self.size, self.argument_count = {}, {}, 0, 0
  for i, reply in ipairs(commands[1] and self:pipeline(commands, keys) or {}) do
    if redis_source.error_text(reply) then self:reject_key(keys[i], "the node returned an error: " .. reply.err) end
  end
end

--- Buffers a command that writes `key`, and flushes the buffer if it is full.
---@param key string
---@param command (string|number)[]
function ImportTarget:put(key, command)
  local command_bytes = 0
  for _, arg in ipairs(command) do
    command_bytes = command_bytes + ARGUMENT_OVERHEAD_BYTES + (type(arg) == "string" and #arg or 0)
  end
  if command_bytes > COMMAND_BYTES_MAX then
    return self:reject_key(key, "an element of the value exceeds the limit of 8 MiB")
  end
  self.commands[#self.commands + 1], self.keys[#self.keys + 1] = command, key
  self.size, self.argument_count = self.size + command_bytes, self.argument_count + #command
  if self.size >= BUFFERED_BYTES_MAX or self.argument_count >= BUFFERED_ARGUMENTS_MAX then self:flush() end
end

--- Sets the expiry time of a key.
---@param key string
---@param at_ms integer Unix time
function ImportTarget:expire(key, at_ms)
  if self.has_pexpireat then return self:put(key, { "PEXPIREAT", key, at_ms }) end
  self:put(key, { "PEXPIRE", key, at_ms - math.floor(loop.wall_ms()) })
end

--- Opens a septum to import into. If it is missing and belongs to the redis module, the node creates it.
---@param client pulse.client
---@param septum string|string[] A list is the septa of the Redis Cluster listener, in the order of their slots.
---@return myco.import.target
function M.open(client, septum)
  local shards <const> = type(septum) == "table" and septum or { septum }
  local self <const> = setmetatable({
    septum = shards[2] and ALL_SHARDS or shards[1], shard_count = #shards, reader = admin_frame.reader(),
    channel = fatal_error.check(client:talk { op = "import", septum = shards[1], shards = shards }),
  }, ImportTarget)
  self:clear_buffers()
  return self
end

--- Loads a function library. Returns the reason if the node rejects it.
---@param client pulse.client
---@param source string
---@param replaces boolean?
---@return string?
function M.load_library(client, source, replaces)
  local ok <const>, message, code = client:request { op = "import_library", source = source, replaces = replaces }
  if code == "ENOTCONN" then fatal_error.raise(message, code) end
  return not ok and message or nil
end

local function count_keys(client, septum)
  local target <const> = M.open(client, septum)
  local _ <close> = setmetatable({}, { __close = function() target.channel:close() end })
  return target:count_keys()
end

--- Returns the databases that have keys here, but were not imported because they are empty in the source.
---@param context table The command's context.
---@param imported { database: integer }[]
---@param is_cluster boolean? Whether the import is into the keyspace of the Redis Cluster listener.
---@return { database: integer, septum: string, keys: integer }[]
function M.find_unreplaced_databases(context, imported, is_cluster)
  local retained_databases <const>, is_imported <const> = {}, {}
  for _, entry in ipairs(imported) do is_imported[entry.database] = true end
  local keyspaces <const>, reason = context.client:request { op = "keyspaces" }
  if not keyspaces then context.note("cannot check the other databases for old keys: " .. reason) end
  for _, entry in ipairs(keyspaces and keyspaces[is_cluster and "cluster" or "databases"] or {}) do
    if not is_imported[entry.database] then
      local keys <const>, message = fatal_error.catch(count_keys, context.client, entry.septum)
      if not keys then
        context.note(("cannot check database %d for old keys: %s"):format(entry.database, message))
      elseif keys > 0 and is_cluster and retained_databases[1] then
        retained_databases[1].septum, retained_databases[1].keys = ALL_SHARDS, retained_databases[1].keys + keys
      elseif keys > 0 then
        retained_databases[#retained_databases + 1] = { database = entry.database, septum = entry.septum, keys = keys }
      end
    end
  end
  return retained_databases
end

return M
