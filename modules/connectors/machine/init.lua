-- Emits one record of the host's metrics per interval. Rates and percentages cover the time since the last record.

local loop <const> = require "mycorrizal.io.loop"
local system_stats <const> = require "mycorrizal.io.system_stats"
local task <const> = require "mycorrizal.task"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"

local PARTITION_NAME <const> = "machine"
local FIRST_SAMPLE_DELAY_SECONDS <const> = 1

local function open_source(options, context)
  local furthest_position <const> = unrepeatable_source.furthest(context, PARTITION_NAME)
  local position <const> = furthest_position or context.positions[PARTITION_NAME]
  local counters <const> = system_stats.read_counters()
  if counters.total == 0 then
    context.log("warn", "cannot read the host's metrics: remove ProcSubset=pid from the systemd unit, or mount /proc")
  end
  return {
    options = options, context = context, offset = position and position.offset or 0,
    counters = counters, sampled_ms = loop.now_ms(),
    interval_seconds = math.min(FIRST_SAMPLE_DELAY_SECONDS, options.every), is_behind = furthest_position ~= nil,
  }
end

local function rate_per_second(current, previous, seconds)
  return current and previous and (current - previous) / seconds // 1 | 0 or nil
end

local function read_metrics_batch(self)
  if self.is_behind then
    self.is_behind = false
    return self.context.engine:batch(), PARTITION_NAME, { offset = self.offset }
  end
  if self.context.once and self.has_sampled then return nil end
  task.sleep(math.max(0.001, self.interval_seconds - (loop.now_ms() - self.sampled_ms) / 1000))
  local counters <const>, previous, now_ms = system_stats.read_counters(), self.counters, loop.now_ms()
  local elapsed_seconds <const> = math.max(0.001, (now_ms - self.sampled_ms) / 1000)
  local record <const> = system_stats.read_gauges(self.options.path) ---@type table
  record.time = os.date "!%Y-%m-%dT%H:%M:%SZ"
  if counters.total > 0 then
    record.cpu = 1000 * (counters.busy - previous.busy) // math.max(1, counters.total - previous.total) / 10
  end
  record.received = rate_per_second(counters.received, previous.received, elapsed_seconds)
  record.sent = rate_per_second(counters.sent, previous.sent, elapsed_seconds)
  self.counters, self.sampled_ms, self.interval_seconds, self.has_sampled = counters, now_ms, self.options.every, true
  self.offset = self.offset + 1
  return self.context.engine:rows { record }, PARTITION_NAME, { offset = self.offset }
end

return {
  name = "machine", title = "Host metrics", kind = "source", near = "machine",
  doc = "Samples the host's CPU, memory, disk and network usage, and emits one record per interval.",
  options = {
    every = { type = "duration", default = "10s", min = 1, doc = "sampling interval" },
    path = { type = "string", default = "/", doc = "path on the file system whose disk usage is reported" },
  },
  forgets = "this source does not store past host metrics",
  open = open_source,
  read = read_metrics_batch,
  close = function() end,
}
