-- The limits of admin connections. Idle clients are evicted, so the node's owner (local socket) can always connect.

local core <const> = require "mycorrizal.core"

local M <const> = {}

local CONNECTIONS_MAX <const> = 64
local LOCAL_CONNECTIONS_RESERVED <const> = 8 -- connections reserved for clients of the local socket
M.REQUESTS_MAX = 64                   -- concurrent requests per connection
local QUEUED_MAX <const> = 32 << 20   -- bytes that a client has not read yet

--- The limits for clients that have not logged in.
M.STRANGERS = {
  count_max = 32,         -- connections; the rest are for logged-in clients and the socket
  each_max = 16,          -- connections from one address
  time_ms = 10000,        -- the time limit for logging in
  frame_size_max = 1024,  -- bytes of one request
  size_max = 16 * 1024,   -- bytes of all requests
  refused_max = 3,        -- failed logins
}
local SLOW_BACKLOG <const>, SLOW_MEMORY_DIVISOR <const> = 256 << 10, 16

--- Checks the `queued` bytes, after `added` ones. Slow clients also share a small part of the node's memory limit.
function M.has_too_much_unread(connection, queued, added)
  if queued > QUEUED_MAX then return true end
  local admin <const>, backlog <const>, slow_count = connection.admin, queued - added, 0
  connection.is_slow = backlog > SLOW_BACKLOG
  if not connection.is_slow then return false end
  for _, metric in ipairs(not admin.memory_limit and admin.node:inspect "metrics" or {}) do
    if metric.name == "mycorrizal_memory_limit_bytes" then admin.memory_limit = metric.value end
  end
  for other in pairs(admin.connections) do slow_count = slow_count + (other.is_slow and 1 or 0) end
  return (admin.memory_limit or 0) > 0 and backlog * slow_count > admin.memory_limit / SLOW_MEMORY_DIVISOR
end

-- Returns whether to evict `candidate` first: clients that never sent a request go first, then those idle longest.
local function should_evict_before(candidate, other)
  if not other then return true end
  if candidate.asked ~= other.asked then return not candidate.asked end
  return candidate.heard_ms < other.heard_ms
end

-- Closes one matching connection that has no request in flight. Returns whether it found one.
local function evict_idle_client(admin, close, matches)
  local victim
  for other in pairs(admin.connections) do
    if other.running_count == 0 and matches(other) and should_evict_before(other, victim) then victim = other end
  end
  if victim then close(victim) end
  return victim ~= nil
end

-- Limits unauthenticated connections, per address and in total, by evicting an old one: the new one may yet log in.
local function admit_unauthenticated(admin, client_address, limits, is_anonymous, close)
  local anonymous_count, same_address_count = 0, 0
  for other in pairs(admin.connections) do
    if is_anonymous(other) then
      anonymous_count = anonymous_count + 1
      same_address_count = same_address_count + (other.who.from == client_address and 1 or 0)
    end
  end
  local is_address_full = same_address_count >= limits.each_max
  if not is_address_full and anonymous_count < limits.count_max then return true end
  core.refused("too many admin connections have not logged in; closing idle ones", "crowded")
  return evict_idle_client(admin, close, function(other)
    return is_anonymous(other) and (not is_address_full or other.who.from == client_address)
  end)
end

--- Returns whether the server can accept one more connection. It may close an idle connection to make space.
---@param admin myco.admin
---@param who myco.who
---@param limits { each_max: integer, count_max: integer }? Given only if the new client is unauthenticated.
---@param is_anonymous fun(connection: table): boolean
---@param close fun(connection: table)
---@return boolean
function M.admit_connection(admin, who, limits, is_anonymous, close)
  if admin.closing then return false end
  if limits and not admit_unauthenticated(admin, who.from, limits, is_anonymous, close) then return false end
  if admin.count < CONNECTIONS_MAX - (who.all and 0 or LOCAL_CONNECTIONS_RESERVED) then return true end
  return evict_idle_client(admin, close, function(other) return who.all or not other.who.all and not other.asked end)
end

return M
