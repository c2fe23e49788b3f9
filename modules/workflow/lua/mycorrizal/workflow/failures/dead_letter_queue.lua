-- Stores failed records in the septum `failed`, with the reason, the step and the position in the source.

local loop <const> = require "mycorrizal.io.loop"
local redact <const> = require "mycorrizal.util.redact"

local M <const> = {}

-- A longer failed record is truncated; its position in the source is still stored.
local RECORD_BYTES_MAX <const> = 256 * 1024

--- Returns a failed record's key. Rereading a batch gives the same keys, and the keys sort in input order.
---@param workflow string
---@param range { source: string, part: string, from: table, to: table } The position range of the batch.
---@param row integer The record's row in the batch.
---@param edge string? The edge that rejected the record.
---@return string
function M.failed_record_key(workflow, range, row, edge)
  local partition = ("%s.%s"):format(range.source, range.part)
  -- Successive files can share a partition and repeat offsets, so the key includes the file's sequence number.
  if range.to.turn then partition = ("%s.%06d"):format(partition, range.to.turn) end
  -- Several batches can start at one offset if the source joins lines, so the key includes a repeat count.
  local repeat_suffix <const> = range.from.repeats and ("_%06d"):format(range.from.repeats) or ""
  return ("%s/%s/%016d%s/%06d%s"):format(workflow, partition, range.from.offset or 0, repeat_suffix, row,
    edge and "/" .. edge or "")
end

-- Returns a timestamp that increases even if the clock goes back, because failed records are replayed in time order.
local function next_timestamp_ms(store)
  store.last_ms = math.max(loop.wall_ms() // 1, (store.last_ms or 0) + 1)
  return store.last_ms
end

--- Calls fn(key, holds) for each failed record of `edge` that blocks later records with the key value in `holds`.
---@param store myco.workflow.store
---@param workflow string
---@param edge string
---@param fn fun(key: string, holds: table)
function M.each_blocking_record(store, workflow, edge, fn)
  for key, record in store.failed:scan(workflow .. "/") do
    store.last_ms = math.max(store.last_ms or 0, record.time_ms)
    if record.edge == edge and record.holds then fn(key, record.holds) end
  end
end

--- Stores failed records. Call it before the position moves past them.
---@param store myco.workflow.store
---@param workflow string
---@param range { source: string, part: string, from: table, to: table, came_once: boolean? } Identifies the batch.
---@param failures table[] As returned by batch:failures().
---@return true?
---@return string? message
---@return string? code
function M.add_failures(store, workflow, range, failures)
  local entries, time_ms = {}, next_timestamp_ms(store)
  for i, failure in ipairs(failures) do
    local line = failure.line or ""
    entries[i] = { M.failed_record_key(workflow, range, failure.row or i, failure.edge), {
      workflow = workflow, source = range.source, part = range.part, step = failure.step,
      found = not failure.is_json and range.to.found or nil, types = failure.types,
      edge = failure.edge, record = line:sub(1, RECORD_BYTES_MAX), size = #line, reason = redact.text(failure.reason),
      number = failure.number, offset = failure.offset, holds = failure.holds, time_ms = time_ms,
      came_once = range.came_once,
    } }
  end
  local ok, message, code = store.failed:put_many(entries)
  if not ok then return nil, message, code end
  return true
end

return M
