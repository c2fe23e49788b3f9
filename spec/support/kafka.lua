-- A broker of Kafka for specs (kafka_broker.lua), seen by kcat: what a connector wrote is read by other eyes.
-- KAFKA_BROKERS names a real cluster in its place, for all that needs no command.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local M <const> = {}

---@class spec.kafka
---@field brokers string
---@field port integer?
---@field private process myco.process?
---@field private said integer answers to commands
local Kafka <const> = {}
Kafka.__index = Kafka

--- The reason why there can't be one here; nil: there can.
---@return string?
function M.why_not()
  local found <const> = os.execute "command -v kcat >/dev/null 2>&1"
  return not found and "kcat is not installed: run scripts/setup" or nil
end

--- Starts one. Ends with stop().
---@param ... string of its certificate, if it is to speak TLS, and of who logs in: see kafka_broker.lua
---@return spec.kafka
function M.start(...)
  local others <const> = uv.os_getenv "KAFKA_BROKERS"
  if others then return setmetatable({ brokers = others, said = 0 }, Kafka) end
  local port <const> = clusters.free_ports(1)[1]
  local host <const> = (...) and "localhost" or "127.0.0.1" -- of which the certificate is
  local self <const> = setmetatable({ port = port, brokers = ("%s:%d"):format(host, port), said = 0 }, Kafka)
  self.process = helper.spawn(
    { helper.build .. "/bin/mycorrizal", "lua", "spec/support/kafka_broker.lua", self.brokers, ... }, { talk = true })
  self:hear()
  return self
end

--- Waits for its next "ok".
---@private
function Kafka:hear()
  self.said = self.said + 1
  helper.wait_until("the broker", 60, function()
    if self.process.status then error("the broker ended: " .. self.process.err, 0) end
    return select(2, self.process.out:gsub("ok\n", "")) >= self.said
  end)
end

--- Has it do something: `away`, `back`, `trim TOPIC PARTITION OFFSET`, … as in kafka_broker.lua.
---@param command string
---@param ... string|number
function Kafka:tell(command, ...)
  self.process:write(table.concat({ command, ... }, " ") .. "\n")
  self:hear()
end

--- Makes a topic.
---@param name string
---@param partitions integer?
---@return string name
function Kafka:topic(name, partitions)
  if self.process then self:tell("topic", name, partitions or 1) end -- real ones make it when it is asked for
  return name
end

local function run(argv, input)
  local process <const> = helper.spawn(argv, { input = input })
  if process:wait_end() ~= 0 then error(process.err, 3) end
  return process.out
end

--- Sends messages by kcat, a line each.
---@param topic string
---@param lines string
---@param ... string more arguments
function Kafka:send(topic, lines, ...)
  run({ "kcat", "-b", self.brokers, "-P", "-t", topic, ... }, lines)
end

--- What kcat reads of a topic, to its end.
---@param topic string
---@param ... string more arguments
---@return string
function Kafka:read(topic, ...)
  return run { "kcat", "-b", self.brokers, "-C", "-q", "-e", "-t", topic, "-o", "beginning", ... }
end

function Kafka:stop()
  if self.process then self.process:hang_up() end
  if self.process then self.process:wait_end() end
end
Kafka.__close = Kafka.stop

return M
