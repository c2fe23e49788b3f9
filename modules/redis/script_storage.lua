-- The two septa that store the scripts and the functions of all databases. See modules/redis/engine/script_cache.h.

local core <const> = require "mycorrizal.core"
local reply <const> = require "redis.reply"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local task <const> = require "mycorrizal.task"

local M <const> = { SCRIPTS = "_redis-scripts", FUNCTIONS = "_redis-functions" }

local SEPTUM_OPTIONS <const> = {
  [M.SCRIPTS] = "kind=cache hyphae=1 size=64MiB eviction=lru",
  [M.FUNCTIONS] = "kind=durable hyphae=1",
}

--- Converts an error of the node to an error reply for a Redis client.
---@param message string?
---@param code string?
---@return string
function M.error_reply(message, code)
  local prefix_by_code <const> = { EUNAVAILABLE = "LOADING ", EUNKNOWN = "ERR outcome unknown: ", ENOSPC = "OOM " }
  -- On "ERR outcome unknown", command_dispatch.c closes the connection instead of replying. The gsub avoids repeating
  -- these words, with which EUNKNOWN's default message also begins.
  return reply.error((prefix_by_code[code] or "ERR ") .. tostring(message):gsub("^outcome unknown: ", ""))
end

--- Opens the septum for scripts or for functions, and creates it if necessary.
---@param self redis.server
---@param name string
---@return myco.septum?
---@return string? error_reply
function M.open_septum(self, name)
  local septum, message, code = self.node.mycel:septum(name)
  if code == "ENOTFOUND" then septum, message, code = self.node.mycel:septum(name, SEPTUM_OPTIONS[name]) end
  return septum, not septum and M.error_reply(message, code) or nil
end

--- Runs one command on the primary of a septum. Returns its reply, or an error reply if it could not run.
---@param septum any
---@param writes boolean
---@param args string[]
---@return string
function M.run_on_primary(septum, writes, args)
  local response <const>, message, code = task.await(core.redis_run, septum.handle, reply.strings(args), not writes, 0)
  return response or M.error_reply(message, code)
end

--- Returns an error reply unless the client may read or change the scripts or functions, which all databases share.
---@param self redis.server
---@param client table
---@param method "read"|"write"
---@param name string M.SCRIPTS or M.FUNCTIONS
---@return string?
function M.deny_unless_allowed(self, client, method, name)
  local principal <const> = client.who -- set only when the caller is `pulse import` or `pulse export`
    or { name = client.user, since = client.since ~= 0 and client.since or nil, from = "redis" }
  if self.node.access:may(principal, "mycel", method, name, name) then return nil end
  return reply.error(("NOPERM all databases share the scripts and functions, so this command requires the permission "
    .. "mycel:%s:%s"):format(method, name))
end

-- Returns whether a septum may be a Redis database, including one of another listener or another node.
local function may_be_database(self, septum)
  local options <const> = shard_listing.options_of(septum)
  for _, name in ipairs(self.septa) do
    if name == septum.name then options.types = "yes" end
  end
  return options.hyphae == "1" and options.types == "yes"
end

--- Runs a read-only command on the primaries of all databases, concurrently.
---@param self redis.server
---@param args string[]
---@return table<string, string> replies by the name of the septum
function M.run_everywhere(self, args)
  local replies, requests = {}, {}
  local septa <const>, message, code = shard_listing.inspect(self.node, "septa")
  if not septa then return { ["*"] = M.error_reply(message, code) } end
  for _, record in ipairs(septa) do
    local septum <const> = may_be_database(self, record) and self.node.mycel:septum(record.name)
    if septum then
      requests[#requests + 1] = task.spawn(function() replies[record.name] = M.run_on_primary(septum, false, args) end)
    end
  end
  for _, request in ipairs(requests) do request:join() end
  return replies
end

--- Makes each database's primary check whether its cached scripts are still current. If a primary does not respond, no
--- retry is needed: it will check by itself later, or its successor will.
---@param self redis.server
function M.invalidate_caches(self)
  for name, response in pairs(M.run_everywhere(self, { "doubt" })) do
    if response:find "^%-" then
      core.note("redis", ("cannot notify database %s that the scripts changed: %s"):format(name, response:sub(2, -3)))
    end
  end
end

--- Returns whether the optional argument of FLUSH is valid. SYNC and ASYNC behave the same here.
---@param mode string?
---@return boolean
function M.is_flush_mode(mode) return not mode or mode:lower() == "sync" or mode:lower() == "async" end

return M
