-- A TCP relay in front of the Kafka broker. It can delay traffic, drop connections, and delay a transaction's commit or
-- drop the commit's response.

local slow_network <const> = require "spec.support.slow_network"

local M <const> = {}

local END_TXN <const> = 26 -- the API key of the request that commits a transaction
local INIT_PRODUCER_ID <const>, DEFAULT_TRANSACTION_TIMEOUT_MS <const> = 22, 60000

---@class spec.kafka.relay
---@field brokers string The address to which clients connect.
---@field network spec.slow_network The simulated network, whose round_trip_ms a test can change.
---@field on_commit ("lose"|fun(forward: fun()))? Drops the response to the next commit, or delays that commit.
---@field transaction_timeout_ms integer? The broker receives this timeout instead of the client's default.
---@field private ports integer[]
local Relay <const> = {}
Relay.__index = Relay

-- librdkafka sends a commit only when no other request is in flight, so a commit is always at the start of a read.
local function is_commit(bytes) return #bytes > 6 and string.unpack(">i2", bytes, 5) == END_TXN end

local function replace_transaction_timeout(bytes, timeout_ms)
  if #bytes <= 6 or string.unpack(">i2", bytes, 5) ~= INIT_PRODUCER_ID then return bytes end
  local at <const> = assert(bytes:find(string.pack(">i4", DEFAULT_TRANSACTION_TIMEOUT_MS), 13, true))
  return bytes:sub(1, at - 1) .. string.pack(">i4", timeout_ms) .. bytes:sub(at + 4)
end

local function pipe(self, from, to)
  local network <const> = self.network
  local later <const>, is_request <const> = network:delay_line(), from:getsockname().port == self.ports[1]
  from:nodelay(true)
  from:read_start(function(_, bytes)
    if is_request and bytes and self.transaction_timeout_ms then
      bytes = replace_transaction_timeout(bytes, self.transaction_timeout_ms)
    end
    local function forward()
      if bytes and network.handles[to] and self.doomed ~= from then return to:write(bytes) end
      network:release(from)
      network:release(to)
    end
    local action <const> = is_request and bytes and is_commit(bytes) and self.on_commit
    if action then self.on_commit = nil end
    if type(action) == "function" then return action(forward) end
    if action == "lose" then self.doomed = to end
    later(forward)
  end)
end

--- Accepts connections again after cut().
function Relay:join() self.network:relay_tcp(self.ports[1], self.ports[2]) end

--- Closes all connections, and refuses new ones.
function Relay:cut() self.network:close() end
Relay.__close = Relay.cut

---@param address string The address that the broker advertises.
---@param target string The address of the broker's listener that advertises `address`.
---@return spec.kafka.relay
function M.new(address, target)
  local self <const> = setmetatable({
    brokers = address, network = slow_network(),
    ports = { tonumber(address:match "%d+$"), tonumber(target:match "%d+$") },
  }, Relay)
  self.network.pipe = function(_, from, to) pipe(self, from, to) end
  self:join()
  return self
end

return M
