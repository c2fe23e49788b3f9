-- Writes daemons' messages to a stream. The stream stores each producer's last sequence number, and drops duplicates.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"

local M <const> = {}

---@class myco.fleet.stream_writer
---@field private node myco.node
local StreamWriter <const> = {}
StreamWriter.__index = StreamWriter

-- Returns the log version of the producer's last write in each partition, and the lowest of its last sequence numbers.
local function producer_log_versions(stream, producer)
  local partition_states, message, code = stream:producer_info(producer)
  if not partition_states then return nil, message, code end
  local partition_versions, lowest = {}, nil
  for i, mark in ipairs(partition_states) do
    partition_versions[i], lowest = { mark.partition, mark.version }, math.min(lowest or mark.number, mark.number)
  end
  return partition_versions, lowest
end

--- Writes messages (possibly none), and returns the sequence number of the producer's last message in the stream.
---@param name string
---@param producer string
---@param after integer The sequence number of the message that precedes `messages`.
---@param messages table[]
---@return integer? mark
---@return (fun(): table?, integer|string?)|string? versions Returns the shards' log versions; or an error message.
---@return string? code
function StreamWriter:write(name, producer, after, messages)
  local stream, message, code = cluster_data.stream(self.node, name)
  if not stream then return nil, message, code end
  local last_sequence
  if messages[1] then
    last_sequence, message, code = stream:publish_sequenced(producer, after, messages, { bytes = true })
    -- ECONFLICT: `after` is not the producer's last stored number. Return that number, so the daemon resumes there.
    if not last_sequence and code ~= "ECONFLICT" then return nil, message, code end
  end
  if not last_sequence then
    local log_versions
    log_versions, last_sequence, code = producer_log_versions(stream, producer)
    if not log_versions then return nil, last_sequence --[[@as string]], code end
  end
  return last_sequence, function() return producer_log_versions(stream, producer) end
end

--- Returns the number of a producer's last message in a stream that write() has opened.
---@param name string
---@param producer string
---@return integer? mark
---@return string? message
---@return string? code
function StreamWriter:last_number(name, producer)
  local stream <const>, open_error, open_code = self.node.cytoplasm:stream(name)
  if not stream then return nil, open_error, open_code end
  local versions, last_number, code = producer_log_versions(stream, producer)
  if not versions then return nil, last_number --[[@as string]], code end
  return last_number --[[@as integer]]
end

---@param node myco.node
---@return myco.fleet.stream_writer
function M.new(node) return setmetatable({ node = node }, StreamWriter) end

return M
