-- Wraps a librdkafka client in methods that suspend the calling task. A cancelled call leaves the client unusable: the
-- next call closes it, and its uncommitted transaction has no effect.

local errors <const> = require "connectors.kafka.errors"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local native <const> = require "mycorrizal.modules.native"
local poll <const> = require "mycorrizal.io.poll"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local ERROR_REPORT_DELAY_MS <const> = 2000 -- How long an error may last before wait() reports it.
local CLOSE_TIMEOUT_S <const> = 5
local NEW_TOPIC_WAIT_MS <const>, NEW_TOPIC_RETRY_MS <const> = 5000, 100

---@class connectors.kafka.client
---@field closed boolean
---@field handle any The native client from module.c.
---@field broken_scram_version string? The librdkafka version, if it cannot log in to Kafka 4 with SCRAM.
---@field private result_poll myco.io.poll Readable when a request has finished.
---@field private message_poll myco.io.poll Readable when messages or errors have arrived.
---@field private busy boolean? A call is in progress.
---@field private last_error table? A background error from librdkafka that has not cleared yet.
---@field private error_since_ms number When that error was first seen.
local Client <const> = {}
Client.__index = Client

local function await_result(self)
  self.busy = true
  local result, err = self.handle:take()
  while result == false do
    self.result_poll:wait()
    result, err = self.handle:take()
  end
  self.busy = false
  if not result then return nil, errors.explain(err, self.broken_scram_version) end
  return result
end

--- Opens a producer or a consumer.
---@param server connectors.kafka.server
---@param is_producer boolean
---@param defaults table<string, string|number> This client's librdkafka settings. `server.settings` overrides them.
---@return connectors.kafka.client?
---@return string? message
---@return string? code
function M.open(server, is_producer, defaults)
  local library, message, code = native.load "kafka"
  if not library then return nil, message, code end
  local settings <const> = merge_tables(defaults, server.settings)
  local handle
  handle, message = library.open(is_producer, server.timeout_ms, settings)
  if not handle then return nil, ("settings: %s"):format(message), "EINVAL" end
  local self <const> = setmetatable({
    handle = handle, result_poll = poll.open(handle:event()), message_poll = poll.open(handle:arrived()),
    closed = false,
    error_since_ms = 0, broken_scram_version = errors.find_broken_scram_version(library.version, settings),
  }, Client)
  local ok
  local _ <close> = setmetatable({}, { __close = function() -- This also runs if the task is cancelled.
    if not ok then self:close() end
  end })
  ok, message = await_result(self)
  if not ok then return nil, message, "EINVAL" end
  return self
end

--- Calls a method of the native client and waits for its result. See module.c and kafka.h for the methods.
---@param method string
---@param ... any
---@return any[]?
---@return string? message
---@return string? code
function Client:call(method, ...)
  if self.busy then self:close() end
  if self.closed then return nil, "the connection to Kafka was closed", "ENOTCONN" end
  self.handle[method](self.handle, ...)
  return await_result(self)
end

--- Returns the partitions of a topic that was just created. Retries, because brokers learn of it with a delay.
---@param topic string
---@return integer[][]?
---@return string? message
---@return string? code
function Client:await_topic(topic)
  local partitions, message, code
  for _ = 1, NEW_TOPIC_WAIT_MS // NEW_TOPIC_RETRY_MS do
    partitions, message, code = self:call("list_partitions", topic)
    if partitions or code ~= "ENOTFOUND" then break end
    task.sleep(NEW_TOPIC_RETRY_MS / 1000)
  end
  return partitions, message, code
end

---@return boolean
function Client:is_idle() return not self.closed and not self.busy end

--- Returns "came" when messages arrive, or "late" after `ms` milliseconds. Fails if a background error persists.
---@param ms number
---@return "came"|"late"|nil
---@return string? message
---@return string? code
function Client:wait(ms)
  local has_arrived <const> = self.message_poll:wait(self.last_error and math.min(ms, ERROR_REPORT_DELAY_MS) or ms)
  local is_healthy, err = self.handle:take_error()
  local now_ms <const> = loop.now_ms()
  if not is_healthy and not self.last_error then self.last_error, self.error_since_ms = err, now_ms end
  if not self.last_error or now_ms - self.error_since_ms < ERROR_REPORT_DELAY_MS then
    return has_arrived and "came" or "late"
  end
  err, self.last_error = self.last_error, nil
  if self:call("wake_fetcher", 1) then return "came" end -- The broker responds, so the error has cleared.
  return nil, errors.explain(err, self.broken_scram_version)
end

--- Returns whether wait() has seen an error that is not known to have cleared.
---@return boolean
function Client:is_failing() return self.last_error ~= nil end

--- Clears the background error. Call it after receiving messages, which shows that the connection works.
function Client:clear_error() self.last_error = nil end

-- Stops librdkafka's threads without blocking the event loop.
local function stop_librdkafka_threads(self)
  self.handle:finish()
  await_result(self)
end

function Client:close()
  if self.closed then return end
  self.closed = true
  if not self.busy then task.shield(task.deadline, CLOSE_TIMEOUT_S, stop_librdkafka_threads, self) end
  self.result_poll:close()
  self.message_poll:close()
  self.handle:close()
end

return M
