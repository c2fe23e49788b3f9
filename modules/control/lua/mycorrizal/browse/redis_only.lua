-- The operations on collections that only the Redis engine has: changes to streams, and the TTLs of hash fields.

local core <const> = require "mycorrizal.core"
local redis <const> = require "mycorrizal.io.redis"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- Returns whether Redis commands can run on a septum.
---@param node myco.node
---@param name string
---@return boolean
function M.is_database(node, name) return (shard_listing.inspect_septum(node, name) or {}).hyphae == 1 end

-- Runs commands as one transaction, and returns their replies.
local function transact(septum, commands, is_read)
  local encoded <const> = {}
  for _, words in ipairs(commands) do
    encoded[#encoded + 1] = ("*%d\r\n"):format(#words)
    for _, word in ipairs(words) do encoded[#encoded + 1] = "$" .. #tostring(word) .. "\r\n" .. word .. "\r\n" end
  end
  local bytes <const>, message, code =
    task.await(core.redis_transact, septum.handle, table.concat(encoded), is_read, true, 0)
  if not bytes then return nil, message, code end
  local replies <const> = assert(redis.decode(bytes, 1))[1]
  if not replies then return nil, "the key has changed", "ECONFLICT" end
  for _, reply in ipairs(replies.err and { replies } or replies) do
    if type(reply) == "table" and reply.err then return nil, reply.err:gsub("^ERR ", ""), "EINVAL" end
  end
  return replies
end

--- Runs a command whose first argument is a key, if the key has `version`. Version 0 means that it does not exist.
---@param septum myco.septum
---@param words (string|integer)[]
---@param version integer
---@param ttl_ms integer? The new TTL of the key.
---@return any[]? replies
---@return string? message
---@return string? code
function M.write(septum, words, version, ttl_ms)
  local key <const> = words[2]
  return transact(septum, { { "unchanged", key, version }, words, ttl_ms and { "pexpire", key, ttl_ms } }, false)
end

--- Returns the remaining TTL of each field in milliseconds, or a negative number for a field without one.
---@param septum myco.septum
---@param key string
---@param fields string[]
---@return integer[]?
---@return string? message
---@return string? code
function M.field_ttls(septum, key, fields)
  local replies <const>, message, code =
    transact(septum, { { "hpttl", key, "fields", #fields, table.unpack(fields) } }, true)
  if not replies then return nil, message, code end
  return replies[1]
end

return M
