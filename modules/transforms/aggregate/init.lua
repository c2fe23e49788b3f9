-- aggregate: emits one summary record for each group of records. To earlier steps it is a destination, which stores its
-- open groups together with the read positions. To later steps it is a source of closed groups:
--
-- 1. write() adds records to the open time windows.
-- 2. flush() closes the windows that are due and numbers their groups. If too many stay open, it moves them to disk.
-- 3. stored() confirms that this state is stored, so read() may emit those groups.
-- 4. settled() confirms that all destinations have the groups, so they can be discarded.
--
-- Therefore each record is counted once and each group is emitted once, even after a crash.

local backlog_gc <const> = require "mycorrizal.connector.backlog_gc"
local functions <const> = require "transforms.aggregate.functions"
local loop <const> = require "mycorrizal.io.loop"
local record_times <const> = require "transforms.aggregate.record_times"
local result_types <const> = require "transforms.aggregate.result_types"
local spill_file <const> = require "transforms.aggregate.spill_file"
local task <const> = require "mycorrizal.task"
local time_options <const> = require "mycorrizal.connector.time_options"
local typed_json <const> = require "mycorrizal.connector.typed_json"
local value <const> = require "mycorrizal.util.value"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"
local watermark <const> = require "transforms.aggregate.watermark"
local windows <const> = require "transforms.aggregate.windows"

local PARTITION_NAME <const> = "groups"
-- While the source has unread records, it must be silent this many times longer before it counts as idle.
local BUSY_TIMEOUT_FACTOR <const> = 10
local CHECK_INTERVAL_MAX_MS <const> = 3000 -- A source that waits for input calls due() every second.
local CLOSED_BYTES_MAX <const> = 1 << 20 -- No more windows close while the destinations lack this much of the output.
local MANY_GROUPS <const> = 1000 -- With this many, frequent garbage collection costs more than the work.
local STOP_CHECK_INTERVAL <const> = "100ms"
local END_OF_TIME <const> = math.maxinteger

---@class transforms.aggregate.state
---@field options table
---@field context table
---@field watermark transforms.aggregate.watermark
---@field spill transforms.aggregate.spill_file?
---@field windows transforms.aggregate.windows
---@field types transforms.aggregate.seen_types
---@field closed { [1]: integer, [2]: string }[] Finished groups not yet at all destinations, as { number, JSON }.
---@field closed_bytes integer
---@field last_closed integer The number of the last closed group.
---@field last_stored integer The number of the last group that is stored.
---@field last_acked integer The number of the last group that all destinations have.
---@field idle_ms number For how long the sources have waited for records since the last ones.
---@field checked_ms number When `idle_ms` was updated.
---@field input_ended boolean?
---@field is_finished boolean? The input has ended, and all windows are closed.
---@field on_ack fun()? Resumes the task that waits in destination.flush().
---@field wake fun()? Resumes the task that waits in source.read().

-- The destination side and the source side of a step share one options table, which is the key to their shared state.
local states_by_options <const> = setmetatable({}, { __mode = "k" })

-- ── Destination side ──

local destination <const> = { returns = true, one_writer = true }

function destination.open(options, context)
  local saved <const> = context.place and context.place.state and value.decode(context.place.state) or {}
  local spill, message, code
  if context.folder then spill, message, code = spill_file.open(context.folder, saved.spill) end
  if message then return nil, message, code end
  local self <const> = {
    options = options, context = context, windows = windows.new(options, saved.windows, context.log, spill),
    types = saved.types or {},
    closed = saved.closed or {}, last_closed = saved.last or 0, last_stored = saved.last or 0, last_acked = 0,
    closed_bytes = 0, idle_ms = 0, checked_ms = loop.now_ms(), spill = spill,
    watermark = watermark.new(context.backlog),
  }
  for _, group in ipairs(self.closed) do self.closed_bytes = self.closed_bytes + #group[2] end
  states_by_options[options] = self
  return self
end

local function pace_garbage_collector(self)
  local has_many_groups <const> = self.windows.count + #self.closed >= MANY_GROUPS
  backlog_gc.set(self, self.context.once or has_many_groups or self.spill and self.spill:earliest())
end

function destination.write(self, batch, at)
  pace_garbage_collector(self)
  self.idle_ms, self.checked_ms = 0, loop.now_ms()
  local ok <const>, message, code = result_types.observe(self.types, self.options, batch)
  if not ok then return nil, message, code end
  local now_ms <const>, previous_high_ms <const> = math.floor(loop.wall_ms()), self.windows.high_ms
  local failures <const> = self.windows:add(batch, now_ms)
  if not failures then
    return nil, ("a time window has more than %d aggregation groups: increase the option `groups`, or shorten the "
      .. "window (`every`)"):format(self.options.groups), "EINVAL"
  end
  if self.windows.high_ms > previous_high_ms and not self.context.once then
    self.windows.is_live = record_times.is_present(self.windows.high_ms, now_ms)
  end
  if at.place then self.watermark:observe(at.identity .. "/" .. at.place, self.windows.batch_high_ms) end
  return true, failures
end

-- Returns for how long no record has arrived, without the time in which a step was failing or blocked the workflow.
local function measure_idle_time(self)
  local elapsed_ms <const> = loop.now_ms() - self.checked_ms
  self.checked_ms = self.checked_ms + elapsed_ms
  if elapsed_ms <= CHECK_INTERVAL_MAX_MS and not self.context.is_input_failing() then
    self.idle_ms = self.idle_ms + elapsed_ms
  end
  return self.idle_ms
end

-- Returns true if no record has arrived for the length of a window. If there is unread input, waits longer, because a
-- busy machine may just be slow to read it. A run that ends with its input never gives up on unread input.
local function is_idle(self)
  local idle_ms <const> = measure_idle_time(self)
  local window_ms <const> = (self.options.every + self.options.late) * 1000
  if idle_ms < window_ms then return false end
  local backlog <const> = self.context.backlog()
  if self.context.once then return backlog ~= nil and not backlog[1] end
  return backlog ~= nil and (self.context.lag() or 0) == 0 or idle_ms >= BUSY_TIMEOUT_FACTOR * window_ms
end

-- Returns the time up to which windows are due.
local function due_until_ms(self)
  if self.input_ended or self.options.every > 0 and is_idle(self) then return END_OF_TIME end
  local high_ms <const> = self.windows.high_ms
  return (self.options.time and self.watermark:advance(high_ms) or high_ms) - math.floor(self.options.late * 1000)
end

-- Returns whether the state holds closed groups that all destinations have received, and so can be discarded.
local function has_acked_groups(self) return self.closed[1] ~= nil and self.closed[1][1] <= self.last_acked end

local function discard_acked_groups(self)
  local first_unacked = 1
  while self.closed[first_unacked] and self.closed[first_unacked][1] <= self.last_acked do
    first_unacked, self.closed_bytes = first_unacked + 1, self.closed_bytes - #self.closed[first_unacked][2]
  end
  self.closed = table.move(self.closed, first_unacked, #self.closed, 1, {})
end

-- Applies the destinations' backpressure to the input. Groups that are not stored yet cannot be acknowledged.
local function await_capacity(self)
  while self.closed_bytes >= CLOSED_BYTES_MAX and self.last_acked < self.last_stored and self.context.is_running() do
    task.deadline(STOP_CHECK_INTERVAL, task.await, function(callback)
      self.on_ack = callback
      return true
    end)
    self.on_ack, self.idle_ms, self.checked_ms = nil, 0, loop.now_ms()
    discard_acked_groups(self)
  end
end

function destination.due(self) return has_acked_groups(self) or self.windows:is_due(due_until_ms(self)) end

function destination.urgent(self) return self.windows.count > self.options.groups end

function destination.has_more(self)
  return self.input_ended and self.context.is_running() and self.windows:is_due(END_OF_TIME)
end

function destination.flush(self, is_end)
  self.input_ended = self.input_ended or is_end and self.context.once
  local until_ms <const> = due_until_ms(self)
  discard_acked_groups(self)
  pace_garbage_collector(self)
  if (self.input_ended or destination.urgent(self)) and self.windows:is_due(until_ms) then await_capacity(self) end
  local ok, message, code = self.windows:close(until_ms, function(line)
    self.last_closed, self.closed_bytes = self.last_closed + 1, self.closed_bytes + #line
    self.closed[#self.closed + 1] = { self.last_closed, line }
  end, function() return self.closed_bytes < CLOSED_BYTES_MAX end)
  if ok and destination.urgent(self) then ok, message, code = self.windows:spill_all() end
  if not ok then return nil, message, code end
  self.is_finished = self.input_ended and not self.windows:is_due(END_OF_TIME)
  return {
    state = assert(value.encode {
      windows = self.windows:export_state(), closed = self.closed, last = self.last_closed,
      spill = self.spill.runs, types = self.types,
    }),
  }
end

function destination.stored(self)
  self.last_stored = self.last_closed
  if self.wake then self.wake() end
  return self.spill:remove_unused()
end

function destination.close(self) backlog_gc.set(self, false) end

-- ── Source side ──

local source <const> = {}

function source.open(options, context)
  local position <const> = context.positions[PARTITION_NAME]
  return {
    options = options, context = context, at = position and position.offset or 0, batch = context.engine:batch(),
    parser = assert(context.engine:parser "jsonl"),
  }
end

-- Returns the next batch of finished groups as JSON lines, and advances the offset. Omits groups not yet stored.
local function read_closed_groups(self, state)
  local lines, size, last_readable = {}, 0, state.last_stored
  local types <const> = result_types.encode(state.types)
  for _, stop_position in ipairs(self.context.stops[PARTITION_NAME] or {}) do
    if stop_position.offset > self.at then last_readable = math.min(last_readable, stop_position.offset) end
  end
  for _, group in ipairs(state.closed) do
    if group[1] > last_readable or size >= self.context.batch_size then break end
    if group[1] > self.at then
      lines[#lines + 1], self.at, size = typed_json.join(group[2], types) .. "\n", group[1], size + #group[2]
    end
  end
  return lines
end

function source.read(self)
  local shared_state <const> = states_by_options[self.options]
  while true do
    local lines = read_closed_groups(self, shared_state)
    if lines[1] then
      self.batch:turn()
      self.batch:seek(0, 0)
      assert(self.batch:fill(table.concat(lines)))
      assert(self.parser:parse(self.batch, true))
      self.batch:restore_types()
      return self.batch, PARTITION_NAME, { offset = self.at }
    end
    if shared_state.is_finished and shared_state.last_stored == shared_state.last_closed then return nil end
    wait_for_wake(shared_state)
  end
end

-- Returns the position to rewind to. It is always 0, because a rewind also restores the counter that numbers groups.
function source.since() return { [PARTITION_NAME] = { offset = 0 } } end

function source.settled(self, _, position)
  local state <const> = states_by_options[self.options]
  local resume_flush <const> = state.on_ack
  state.last_acked, state.on_ack = position.offset, nil
  if resume_flush then resume_flush() end
end

return {
  name = "aggregate",
  doc = "Groups records by field values and time windows, and emits one summary record for each group.",
  options = {
    fields = {
      type = "table", required = true,
      doc = 'aggregates to calculate, such as { orders = "count()", total = "sum(cents)" }; avg, min, max, first and '
        .. 'last are also available',
    },
    by = { type = "list", doc = "fields to group by" },
    every = {
      type = "duration", default = 0,
      doc = "length of each time window; 0 aggregates the whole input as one window, which requires an input that ends",
    },
    time = {
      type = "string", doc = "field that contains the record's timestamp or Unix time (default: the time of arrival)",
    },
    zone = time_options.zone("to which windows are aligned, and of times that have none", "UTC"),
    unit = time_options.UNIT,
    late = {
      type = "duration", default = "5s",
      doc = "how long a time window stays open after its end to accept late records, measured by the records' "
        .. "timestamps",
    },
    groups = {
      type = "integer", min = 1, max = 50000, default = 10000,
      doc = "maximum number of groups in one time window, and in memory; further windows wait on disk",
    },
  },
  check = function(options) return select(2, functions.parse(options.fields)) end,
  gathers = {
    destination = destination, source = source,
    result = function(self)
      local lines <const> = {}
      assert(self.windows:close(END_OF_TIME, function(line) lines[#lines + 1] = line .. "\n" end))
      return table.concat(lines)
    end,
  },
  examples = {
    {
      given = {
        { at = "2026-12-24T08:00:10Z", cents = 1250, status = "paid" },
        { at = "2026-12-24T08:00:50Z", cents = 5, status = "open" },
        { at = "2026-12-24T08:00:59Z", cents = 300, status = "paid" },
        { at = "2026-12-24T08:01:00Z", cents = 7, status = "paid" },
      },
      with = { by = { "status" }, every = "1m", time = "at", fields = { orders = "count()", total = "sum(cents)" } },
      expect = {
        { at = "2026-12-24T08:00:00Z", orders = 1, status = "open", total = 5 },
        { at = "2026-12-24T08:00:00Z", orders = 2, status = "paid", total = 1550 },
        { at = "2026-12-24T08:01:00Z", orders = 1, status = "paid", total = 7 },
      },
    },
  },
}
