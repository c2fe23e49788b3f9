-- Requests to single partitions of a stream. Unlike that of stream:info(), their cost does not depend on the number of
-- consumer groups.

local core <const> = require "mycorrizal.core"
local msgpack <const> = require "mycorrizal.msgpack"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- Returns the number of partitions. Returns 1 for a deleted stream, so that callers make a request and get its error.
---@param stream table A myco.stream, whose private handle is used.
---@return integer
function M.count(stream) return math.max(core.stream_partitions(stream.handle), 1) end

--- Returns the entry of stream:info() for one partition.
---@param stream table A myco.stream, whose private handle is used.
---@param partition integer
---@return table?
---@return string? message
---@return string? code
function M.describe_one(stream, partition)
  local bytes <const>, message <const>, code <const> =
    task.await(core.stream_group_info, stream.handle, nil, partition, 0)
  if not bytes then return nil, message, code end
  return (msgpack.unpack(bytes))
end

--- Returns a description of every partition, like stream:info(), but without the consumer groups.
---@param stream table A myco.stream, whose private handle is used.
---@return table[]?
---@return string? message
---@return string? code
function M.describe_all(stream)
  local partitions <const> = {}
  for i = 1, M.count(stream) do
    local message, code
    partitions[i], message, code = M.describe_one(stream, i - 1)
    if not partitions[i] then return nil, message, code end
  end
  return partitions
end

--- Makes a consumer group continue at an offset. Fails with ENOTFOUND if the partition does not have the group.
---@param stream table A myco.stream, whose private handle is used.
---@param group string
---@param partition integer
---@param offset integer
---@return true?
---@return string? message
---@return string? code
function M.seek_group(stream, group, partition, offset)
  return task.await(core.stream_seek, stream.handle, group, partition, offset, 0)
end

return M
