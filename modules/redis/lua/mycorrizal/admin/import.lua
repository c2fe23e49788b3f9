-- The node's side of `pulse import`, which runs Redis commands on a septum. The whole import is one request, so that it
-- has one entry in the audit log. The client sends { commands, shard }, and waits for { replies } or { failure, code }.
-- Each response also has `has_pexpireat`, which tells the client that this node, unlike older ones, allows PEXPIREAT.

local admin_frame <const> = require "mycorrizal.io.admin_frame"
local byte_reader <const> = require "mycorrizal.util.byte_reader"
local core <const> = require "mycorrizal.core"
local database_septum <const> = require "mycorrizal.redis.database_septum"
local loader <const> = require "mycorrizal.modules.loader"
local redis <const> = require "mycorrizal.io.redis"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local SLOT_COUNT <const> = 16384
local PRIMARY_WAIT_MS <const> = 120000 -- how long to wait for a shard to have a primary

-- The allowed commands, and whether each writes. They affect only keys, so the permissions on the septum suffice.
local ALLOWED_COMMANDS <const> = {
  DBSIZE = false, SCAN = false, PTTL = false,
  DEL = true, PEXPIRE = true, SET = true, HSET = true, RPUSH = true, SADD = true, ZADD = true,
  XADD = true, XCLAIM = true, XDEL = true, XGROUP = true, XSETID = true, XTRIM = true,
  PEXPIREAT = true, HPEXPIREAT = true, CLEAR = true, RESTOREPART = true,
}

local function redis_options(node)
  if node.modules.redis then return node.modules.redis.options end
  local redis_module <const>, message, code = loader.load "redis"
  if not redis_module then return nil, message, code end
  return loader.settle(redis_module, {})
end

--- Returns the names of the septa of databases 0, 1 and so on.
---@param node myco.node
---@return { septa: string[] }?
---@return string? message
---@return string? code
function M.list_database_septa(node)
  local options <const>, message, code = redis_options(node)
  if not options then return nil, message, code end
  return { septa = database_septum.expand_names(options.databases) }
end

--- Like list_database_septa(), and adds the septa of the Redis Cluster listener in the order of their slots.
---@param node myco.node
---@return { septa: string[], shards: string[] }?
---@return string? message
---@return string? code
function M.list_targets(node)
  local targets <const>, message, code = M.list_database_septa(node)
  if not targets then return nil, message, code end
  local septa <const>, inspect_error, inspect_code = node:inspect "septum_names"
  if not septa then return nil, inspect_error, inspect_code end
  local by_first_slot <const>, shards <const>, slot = {}, {}, 0
  for _, septum in ipairs(septa) do
    local first <const>, last <const> = septum.name:match "^redis%-slots%-(%d+)%-(%d+)$"
    if first then by_first_slot[tonumber(first)] = { name = septum.name, next_slot = tonumber(last) + 1 } end
  end
  while by_first_slot[slot] and by_first_slot[slot].next_slot > slot do
    shards[#shards + 1], slot = by_first_slot[slot].name, by_first_slot[slot].next_slot
  end
  return { septa = targets.septa, shards = slot == SLOT_COUNT and shards or {} }
end

local function can_be_redis_database(node, name)
  local options <const> = shard_listing.options_of(shard_listing.inspect_septum(node, name))
  return (options.hyphae or "1") == "1" and options.stream ~= "yes"
end

-- Opens the target septum. A missing one that belongs to the redis module is created as that module would create it.
local function open_target_septum(node, name)
  local septum, message, code = node.mycel:septum(name)
  if septum and not can_be_redis_database(node, name) then
    return nil,
      ("cannot import into %s: a Redis database must be a septum with shards=1 (a single shard)"):format(name), "EINVAL"
  end
  local options <const> = code == "ENOTFOUND" and redis_options(node)
  if not options then return septum, message, code end
  for _, database_name in ipairs(database_septum.expand_names(options.databases)) do
    if database_name == name then return database_septum.open(node.mycel, name, options.septum) end
  end
  return nil,
    ("septum %s does not exist; create it with: pulse septum create %s --shards 1 --types yes"):format(name, name), code
end

-- Returns whether any of the commands writes, or nil if one of them is not allowed in an import.
local function has_write_commands(commands)
  local has_writes = false
  if type(commands) ~= "table" then return nil end
  for _, command in ipairs(commands) do
    if type(command) ~= "table" or ALLOWED_COMMANDS[command[1]] == nil then return nil end
    has_writes = has_writes or ALLOWED_COMMANDS[command[1]]
  end
  return has_writes
end

-- Runs the commands in several requests, because the primary executes only as many as fit into one log record.
local function run_commands(septum, commands, writes)
  local unsent, replies = redis.encode(commands), {}
  while unsent ~= "" do
    local bytes <const>, consumed, code = task.await(core.redis_run, septum.handle, unsent, not writes, PRIMARY_WAIT_MS)
    if not bytes then return nil, consumed, code end
    replies[#replies + 1], unsent = bytes, unsent:sub(consumed + 1)
  end
  if core.redis_swapped(septum.handle) then
    return nil, "the septum was swapped (SWAPDB) during the import; run the import again with --replace", "ECANCELED"
  end
  return redis.decode(table.concat(replies), #commands)
end

local function next_frame(incoming, reader)
  while true do
    local frame <const>, message, code = reader:next()
    if frame or message then return frame, message, code end
    local bytes <const>, err = incoming:read()
    if not bytes then return nil, err, "EFULL" end
    reader:feed(bytes)
  end
end

local function open_shards(context, names)
  local node <const>, septa <const> = context.node, {}
  for i, name in ipairs(names) do
    local result, message, code = node.access:may(context.who, "mycel", "read", tostring(name))
    if result then result, message, code = node.access:may(context.who, "mycel", "write", tostring(name)) end
    if result then result, message, code = open_target_septum(node, tostring(name)) end
    if not result then return nil, message, code end
    septa[i] = result
  end
  return septa
end

--- Serves an import into `request.septum`, or into the septa `request.shards`, until the client ends it.
---@param context table
---@param request { septum: any, shards: any }
---@return nil
---@return string? message
---@return string? code
function M.serve_import(context, request)
  if type(request.septum) ~= "string" then
    return nil, "invalid import request: the septum name is missing", "EINVAL"
  end
  local septa <const>, err, err_code =
    open_shards(context, type(request.shards) == "table" and request.shards or { request.septum })
  if not septa then return nil, err, err_code end
  local input_buffer <const>, reader <const> = byte_reader.new(), admin_frame.reader()
  context.on_feed(function(bytes)
    if input_buffer.size > admin_frame.SIZE_MAX then
      input_buffer:finish "the import client sent more than one frame of data without waiting for a reply"
    end
    if not input_buffer.ended then input_buffer:put(bytes) end
  end)
  context.tell { open = true }
  while true do
    local batch <const>, read_error, read_code = next_frame(input_buffer, reader)
    if not batch then return nil, read_error, read_code end
    local has_writes <const> = has_write_commands(batch.commands)
    if has_writes == nil then
      return nil, "invalid import request: it contains Redis commands that are not allowed in an import", "EINVAL"
    end
    local septum <const> = septa[batch.shard or 1]
    if not septum then return nil, "invalid import request: the shard does not exist", "EINVAL" end
    local replies <const>, message, code = run_commands(septum, batch.commands, has_writes)
    local bytes <const>, encode_error =
      admin_frame.encode { replies = replies, failure = message, code = code, has_pexpireat = true }
    if not bytes then return nil, encode_error, "ETOOBIG" end
    for piece in byte_reader.pieces(bytes) do context.tell { bytes = piece } end
  end
end

return M
