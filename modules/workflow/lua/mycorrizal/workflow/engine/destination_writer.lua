-- An edge writes the batches of one source to one destination, and tracks which positions are durable. The delivery
-- guarantee depends on which function the destination implements:
-- - positions(): the destination stores the positions in one transaction with the records. Delivery is exactly-once.
-- - flush(): records are durable after the flush. Its result (`place`) is stored atomically with the positions, so the
--   destination can discard later writes after a crash. Delivery is exactly-once. It may hold back records that are not
--   durable yet, such as an unfinished object. Those are redelivered, in batches that end at positions from stops().
-- - Neither: records are durable when write() returns. A crash before the position is stored repeats a batch.

local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local held_back_records <const> = require "mycorrizal.workflow.failures.held_back_records"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local position_history <const> = require "mycorrizal.workflow.engine.position_history"
local read_ahead_limit <const> = require "mycorrizal.workflow.engine.read_ahead_limit"
local replica_key <const> = require "mycorrizal.workflow.engine.replica_key"
local replica_write_lock <const> = require "mycorrizal.workflow.engine.replica_write_lock"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local task <const> = require "mycorrizal.task"
local write_latency <const> = require "mycorrizal.workflow.engine.write_latency"

local M <const> = {}

-- The buffer for a destination's copy of a batch is reused, but shrunk if it exceeds the next batch by this much.
local SPARE_BYTES_MAX <const> = 64 << 10

local CHECKPOINT_INTERVAL_MS <const> = 1000

---@class myco.workflow.edge
---@field id string
---@field step myco.workflow.step
---@field before fun(a: table, b: table): boolean The source's ordering of positions.
---@field handle any
---@field record table The edge's record in the state store.
---@field written table<string, table> The last written position of each partition.
---@field durable table<string, table> The last durable position of each partition.
---@field ahead table<string, table> By partition: how far the destination had got, if past where the source resumed.
---@field count integer The number of records written.
---@field failed integer
---@field waiting integer The number of records that are being written.
---@field took_ms number The total time spent in writes.
---@field latency myco.latency_histogram
---@field is_new boolean True if no position has ever been stored for this edge, as for a newly added destination.
---@field stops table<string, table> Positions at which batches must end, because a planned write ends there.
---@field rejections myco.workflow.rejection_index
---@field order myco.workflow.row_order
---@field in_flight_bytes integer The size of the batch in flight, in bytes. See read_ahead_limit.lua.
---@field run table
---@field schema_flow myco.workflow.schema_flow?
---@field replica myco.workflow.replica_edge?
---@field private dirty boolean? The positions have advanced since they were last stored.
---@field private is_holding boolean? True if the last flush left some records unwritten, as in an unfinished object.
---@field private has_new_records boolean? Records were written since the positions were last stored.
---@field private write_task myco.task? The task that writes `batch_copy` in the background.
---@field private batch_copy any The edge's own copy of the batch in flight.
---@field private stored_ms number
---@field private history myco.workflow.history
local Edge <const> = {}
Edge.__index = Edge

---@param run table
---@param id string
---@param step myco.workflow.step
---@return myco.workflow.edge
function M.new(run, id, step)
  local self = setmetatable({
    run = run, id = id, step = step, written = {}, durable = {}, ahead = {}, count = 0, failed = 0, took_ms = 0,
    waiting = 0, in_flight_bytes = 0, stored_ms = 0, stops = {}, latency = write_latency.new(),
  }, Edge)
  self.rejections, self.order = held_back_records.new(self), row_order.new(self)
  return self
end

-- Saves the durable positions as a checkpoint in the position history, so that the workflow can be rewound to them.
local function add_to_history(self, force)
  local saved_state = self.step.side.returns and self.record.place or nil
  return self.run.retrier:retry("positions", self.history.record, self.history, self.durable, saved_state, force)
end

-- Adopts stored positions that moved here with the workflow. If the destination is local to this machine or its
-- cluster, the state saved on the other machine does not apply, so it continues with its own previous state, if any.
local function adopt_moved_positions(self)
  local record, side = self.record, self.step.side
  if not record.moved then return record end
  if side.near == "machine" or side.is_inside then
    record.place = record.moved.place
    local ok, message, code = not side.returns or self.history:invalidate_saved_state(), nil, nil
    if not ok then return nil, message, code end
  end
  record.moved = nil
  return self.run.store:put(record)
end

--- Takes ownership of the edge's stored positions, and opens the destination.
---@return true?
---@return string? message
---@return string? code
function Edge:open()
  local run, side = self.run, self.step.side
  local is_own_directory <const>, conflict, conflict_code = connector_context.check_step_directory(run, self.id)
  if not is_own_directory then return nil, conflict, conflict_code end
  local record, message, code = run.store:take_ownership(run.name, self.id, run.epoch, run.options.home)
  if not record then return nil, message, code end
  self.record, self.history = record, position_history.new(run.store, run.name, self.id)
  record, message, code = adopt_moved_positions(self)
  if not record then return nil, message, code end
  local context = run:context(self.step, {
    place = record.place, home = record.home, epoch = record.epoch, edge = self.id, start = run.options.from,
    folder = run:step_directory(self.id), before = self.before,
  })
  self.handle, message, code = run.retrier:retry(self.step.name, side.open, self.step.options, context)
  if not self.handle then return nil, message, code end
  if type(message) == "table" then -- open() returned an initial state. Store it before the first write.
    record.place = message
    record, message, code = run.store:put(record)
    if not record then return nil, message, code end
  end
  local positions = record.positions
  if side.positions then
    positions, message, code = run.retrier:retry(self.step.name, side.positions, self.handle)
    if not positions then return nil, message, code end
  end
  self.rejections:rebuild()
  self.order:rebuild()
  if side.stops then self.stops = side.stops(self.handle) end
  for partition, position in pairs(side.reached and side.reached(self.handle) or {}) do
    positions[partition] = position
  end
  for partition, position in pairs(record.begin or {}) do positions[partition] = positions[partition] or position end
  self.is_new = record.is_new and next(positions) == nil
  self.written, self.durable = merge_tables(positions), merge_tables(positions)
  return true
end

-- Returns true if this destination already has the batch, which the source rereads for a destination that is behind.
local function is_already_written(self, range)
  local stored_position = self.ahead[range.part]
  if not stored_position then return false end
  if not self.before(range.to, stored_position) then self.ahead[range.part] = nil end
  return true
end

local function write_under_lock(self, rejections, at)
  local lock <close> = replica_write_lock.request(self, rejections.batch, at.source_range)
  if lock then lock:wait() end
  local ok <const>, message, code = rejections:write(at)
  if ok and lock then lock:mark_written() end
  return ok, message, code
end

-- Writes a batch once. If the destination names the source table that made it fail, that table may be paused, but only
-- after a second attempt, because the destination's description of the table may have been outdated.
local function attempt_write(self, rejections, at, pauses, is_repeated)
  at.failed_table = nil
  local ok <const>, message, code = write_under_lock(self, rejections, at)
  if ok ~= nil or not (pauses and at.copy_states and at.copy_states[at.failed_table]) then return ok, message, code end
  if pauses.is_enabled and not is_repeated then return attempt_write(self, rejections, at, pauses, true) end
  return pauses:report(self.step.name, at.failed_table, message, code)
end

local function write_batch(self, batch, range, store_failures)
  local run, side = self.run, self.step.side
  local record_count = batch:count()
  if record_count > 0 or side.positions then
    local rejections = self.rejections:track_batch(batch, range, store_failures)
    local ok, failures, code = rejections:hold_blocked_records()
    if not ok then return nil, failures, code end
    local write_range = {
      -- `from` is the position as the destination stored it. A source that reads the input again may describe the same
      -- position differently, for example with a file's current size.
      part = range.part, place = range.place, from = self.written[range.part] or range.from, to = range.to,
      identity = range.identity, keep = function(...) return rejections:store_rejections(...) end,
      copy_states = range.copy_states, paused_tables = range.pauses and range.pauses.tables,
      pauses_tables = range.pauses and range.pauses.is_enabled, splits_transaction = range.splits_transaction,
      replica = self.replica, source_range = range,
    }
    if self.schema_flow then
      write_range.schemas, write_range.is_filtered, write_range.types = self.schema_flow:apply(range.schemas)
    end
    local started_ms = loop.now_ms()
    self.waiting = record_count
    ok, failures, code =
      run.retrier:write(self.step.name, write_range, attempt_write, self, rejections, write_range, range.pauses)
    local took_ms <const> = loop.now_ms() - started_ms
    self.waiting, self.took_ms = 0, self.took_ms + took_ms
    if ok == nil then return nil, failures, code end
    write_latency.observe(self.latency, took_ms)
    core.fault "workflow.written"
    if ok == false then
      return nil, type(failures) == "string" and failures
        or "another writer changed the position stored in the destination during this write", "EFENCED"
    end
    local message
    if failures and failures[1] then ok, message, code = rejections:store_rejections(failures) end
    if ok then ok, message, code = rejections:delete_resolved_failures() end
    if not ok then return nil, message, code end
    self.count, self.failed = self.count + record_count - rejections.count, self.failed + rejections.count
    self.has_new_records = true
  end
  self.written[range.part], self.dirty = range.to, true
  return true
end

local function write_batch_copy(self, range, store_failures)
  local _ <close> = setmetatable({}, { __close = function() read_ahead_limit.set_in_flight(self, 0) end })
  return write_batch(self, self.batch_copy, range, store_failures)
end

--- Waits for the write in flight, and returns its result.
---@return true?
---@return string? message
---@return string? code
function Edge:await_write()
  local write_task = self.write_task
  self.write_task = nil
  if not write_task then return true end
  return write_task:join()
end

--- Writes a batch. Rejected records go to store_failures() before the position moves past them. If the destination has
--- a positions() method, the write runs in the background, and the next call returns any error.
---@param batch any
---@param range { part: string, from: table?, to: table, identity: string, only: table? } `only` is a set of edges.
---@param store_failures fun(failures: table[]): true?, string?, string?
---@return true?
---@return string? message
---@return string? code
function Edge:write(batch, range, store_failures)
  if range.only and not range.only[self] or is_already_written(self, range) then return true end
  -- A batch without `from` consists of failed records that are being retried. Skip it if it was already written.
  if not range.from and deep_equal(self.written[range.part], range.to) then return true end
  local ok, message, code = self:await_write()
  if ok then ok, message, code = self.order:admit(batch, range, store_failures) end
  if ok and self.replica then ok, message, code = replica_key.check_option(self.replica, self.step, batch, range) end
  if not ok then return nil, message, code end
  if not self.step.side.positions then return write_batch(self, batch, range, store_failures) end
  if self.batch_copy and self.batch_copy:size() - batch:size() > SPARE_BYTES_MAX then self.batch_copy:shrink() end
  self.batch_copy = batch:copy(self.batch_copy)
  read_ahead_limit.set_in_flight(self, self.batch_copy:size())
  self.write_task = task.spawn(write_batch_copy, self, range, store_failures)
  return true
end

--- Frees the memory of the batch copy. It is called when the source is idle.
function Edge:release_memory()
  if self.batch_copy and not self.write_task then self.batch_copy:shrink() end
end

-- Flushes the destination, and saves its state in `self.record`. Returns the positions where unflushed records start.
local function flush_destination(self, is_end)
  local flushed_state, unflushed_from, code = self.run.retrier:retry(self.step.name, self.step.side.flush, self.handle,
    is_end)
  if flushed_state == nil and unflushed_from then return nil, unflushed_from, code end
  self.record.place = flushed_state ~= true and flushed_state or nil
  return unflushed_from or {}
end

-- Returns true if a flush is needed although nothing was written, for example to rotate a file or at the end of input.
local function needs_flush(self, is_end)
  local connector_side = self.step.side
  return connector_side.flush ~= nil and (is_end or connector_side.due ~= nil and connector_side.due(self.handle))
end

-- Flushes the destination, and stores the positions with its state. Returns true if some records are still not durable.
local function store_positions(self, is_end)
  local run, side, record = self.run, self.step.side, self.record
  local unflushed_from, message, code = {}, nil, nil
  if side.flush then unflushed_from, message, code = flush_destination(self, is_end) end
  if not unflushed_from then return nil, message, code end
  local positions = merge_tables(self.written)
  for partition, from in pairs(unflushed_from) do positions[partition] = next(from) and from or nil end
  record.positions, record.records, record.failed = positions, self.count, self.failed
  record.time_ms = loop.wall_ms() // 1
  local ok
  ok, message, code = run.retrier:retry("positions", run.store.put, run.store, record)
  if not ok then return nil, message, code end
  core.fault "workflow.stored"
  self.durable, self.stored_ms, self.dirty = positions, loop.now_ms(), false
  self.has_new_records = false
  if side.stored and record.place then
    ok, message, code = run.retrier:retry(self.step.name, side.stored, self.handle, record.place)
  end
  if ok then ok, message, code = add_to_history(self) end
  if not ok then return nil, message, code end
  self.is_holding = next(unflushed_from) ~= nil or side.has_more and side.has_more(self.handle) or false
  return self.is_holding
end

--- Makes written records durable and stores the positions. It does so once per second, or when `force` is set. For a
--- destination with neither positions() nor flush(), it does so after each batch that had records.
---@param force boolean?
---@param is_end boolean? The input has ended.
---@return true?
---@return string? message
---@return string? code
function Edge:commit(force, is_end)
  local connector_side = self.step.side
  if self.write_task and (force or self.write_task.status ~= "running") then
    local ok, message, code = self:await_write()
    if not ok then return nil, message, code end
  end
  if not self.dirty and not needs_flush(self, is_end) and not (force and self.is_holding) then return true end
  if connector_side.positions then self.durable = self.written end
  local is_due = force or loop.now_ms() - self.stored_ms >= CHECKPOINT_INTERVAL_MS
    or connector_side.urgent and connector_side.urgent(self.handle)
  if not is_due and (connector_side.positions or connector_side.flush or not self.has_new_records) then return true end
  local has_unflushed, message, code = store_positions(self, is_end)
  while has_unflushed and force do has_unflushed, message, code = store_positions(self, true) end
  if has_unflushed == nil then return nil, message, code end
  return true
end

--- Deletes the stored positions of source partitions that no longer exist.
---@param partitions string[]
---@return true?
---@return string? message
---@return string? code
function Edge:forget_partitions(partitions)
  local ok, message, code = self:await_write()
  if not ok then return nil, message, code end
  for _, partition in ipairs(partitions) do
    self.written[partition], self.durable[partition], self.ahead[partition] = nil, nil, nil
    if self.record.begin then self.record.begin[partition] = nil end
  end
  self.dirty = true
  local forget_hook = self.step.side.forget
  if not forget_hook then return true end
  return self.run.retrier:retry(self.step.name, forget_hook, self.handle, partitions)
end

--- Adds the run's final positions to the position history, from which the workflow can be rewound.
---@return true?
---@return string? message
---@return string? code
function Edge:record_final_positions() return next(self.durable) == nil or add_to_history(self, true) end

function Edge:close()
  read_ahead_limit.set_in_flight(self, 0)
  local close_hook = self.step.side.close
  if self.handle and close_hook then close_hook(self.handle) end
  self.handle = nil
end

return M
