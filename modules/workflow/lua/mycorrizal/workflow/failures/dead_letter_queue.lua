-- Stores failed records in the septum `failed`, with the reason, the step and the position in the source.

local hive_partitions <const> = require "mycorrizal.connector.hive_partitions"
local loop <const> = require "mycorrizal.io.loop"
local redact <const> = require "mycorrizal.util.redact"
local typed_json <const> = require "mycorrizal.connector.typed_json"

local M <const> = {}

local BATCH_BYTES_MAX <const> = 1 << 30

--- A longer failed record is truncated; its position in the source is still stored.
M.RECORD_BYTES_MAX = 256 * 1024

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
  local repeat_suffix = range.from.repeats and ("_%06d"):format(range.from.repeats) or ""
  -- So can the batches of one database transaction.
  if (range.from.change or 0) > 0 then repeat_suffix = ("_%012d"):format(range.from.change) end
  for _, digit in ipairs(range.from.steps or {}) do repeat_suffix = ("%s_%012d"):format(repeat_suffix, digit) end
  if range.to.report then repeat_suffix = ("_%06d"):format(range.to.report) end -- This batch consumed no input.
  -- In a file's first batch, `from` is the end of the previous file, and a later batch may start at the same offset.
  local offset <const> = range.from.turn ~= range.to.turn and range.to.offset ~= 0 and 0 or range.from.offset or 0
  return ("%s/%s/%016d%s/%06d%s"):format(workflow, partition, offset, repeat_suffix, row, edge and "/" .. edge or "")
end

-- Returns a timestamp that increases even if the clock goes back, because failed records are replayed in time order.
local function next_timestamp_ms(store)
  store.last_ms = math.max(loop.wall_ms() // 1, (store.last_ms or 0) + 1)
  return store.last_ms
end

--- Calls fn(key, record) for each failed record that only `edge` lacks.
---@param store myco.workflow.store
---@param workflow string
---@param edge string
---@param fn fun(key: string, record: table)
function M.each_record_of(store, workflow, edge, fn)
  for key, record in store.failed:scan(workflow .. "/") do
    store.last_ms = math.max(store.last_ms or 0, record.time_ms)
    if record.edge == edge then fn(key, record) end
  end
end

-- Returns the store key of a failure. Several steps can fail on the same row number, in branches or after `split`.
local function unique_key(workflow, range, row, failure)
  local key <const> = M.failed_record_key(workflow, range, row, failure.edge)
  local step <const> = failure.step or range.source
  range.failed_steps = range.failed_steps or {}
  range.failed_steps[key] = range.failed_steps[key] or step
  return (failure.edge or range.failed_steps[key] == step) and key or ("%s/%s"):format(key, step)
end

--- Stores failed records. Call it before the position moves past them.
---@param store myco.workflow.store
---@param workflow string
---@param range { source: string, part: string, from: table, to: table, came_once: boolean?, [string]: any }
--- Identifies the batch.
---@param failures table[] As returned by batch:failures().
---@return true?
---@return string? message
---@return string? code
function M.add_failures(store, workflow, range, failures)
  local entries, time_ms = {}, next_timestamp_ms(store)
  for i, failure in ipairs(failures) do
    local line = failure.line or ""
    entries[i] = { unique_key(workflow, range, failure.row or i, failure), {
      workflow = workflow, source = range.source, part = range.part, step = failure.step,
      found = not failure.is_json and range.to.found or nil, types = failure.types,
      edge = failure.edge, record = line:sub(1, M.RECORD_BYTES_MAX), size = #line, reason = redact.text(failure.reason),
      number = failure.number, offset = failure.offset, holds = failure.holds, time_ms = time_ms,
      came_once = range.came_once, row_keys = failure.row_keys, is_held = failure.is_held,
      is_outdated = failure.is_outdated, input = range.input,
      was_split = range.split_lines and range.split_lines[line],
    } }
  end
  local ok, message, code = store.failed:put_many(entries)
  if not ok then return nil, message, code end
  return true
end

--- Parses failed records of one format into a batch, one row per record.
---@param engine any
---@param records { record: string, found: table?, types: string? }[]
---@return myco.record.batch?
---@return string? message
---@return string? code
function M.parse_records(engine, records)
  local format <const>, lines <const> = records[1].found or { format = "jsonl", options = {} }, {}
  local has_types = false
  for i, record in ipairs(records) do
    lines[i], has_types = typed_json.join(record.record, record.types), has_types or record.types ~= nil
  end
  local parser, message, code = engine:parser(format.format, format.options)
  if not parser then return nil, message, code end
  local batch = engine:batch(BATCH_BYTES_MAX)
  local ok
  ok, message, code = batch:fill(table.concat(lines, "\n") .. "\n")
  if ok then ok, message, code = parser:parse(batch, true) end
  if ok and format.partitioned_path then
    ok, message, code = hive_partitions.add_fields(engine, batch, format.partitioned_path)
  end
  if not ok then return nil, message, code end
  if has_types then batch:restore_types() end
  return batch
end

return M
