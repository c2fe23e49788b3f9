-- Exports spans to a collector (https://opentelemetry.io/docs/specs/otlp/#otlphttp). Spans wait in a queue, which drops
-- new ones when it is full. One batch is in flight at a time, and the traced code never waits for it.
--
--     2xx                the spans are delivered, except those that the response reports as rejected
--     429 502 503 504    retried after Retry-After or an exponential backoff, until the option `patience` expires
--     no response        retried in the same way, if the failure is transient
--     anything else      the spans are dropped
--
-- The sender task runs only while there are spans.

local backoff <const> = require "mycorrizal.backoff"
local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local loop <const> = require "mycorrizal.io.loop"
local messages <const> = require "mycorrizal.traces.messages"
local otlp <const> = require "mycorrizal.traces.otlp"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local traces_span <const> = require "mycorrizal.traces.span"

local M <const> = {}

local QUEUE_BYTES_MAX <const> = 16 << 20
local BATCH_BYTES_MAX <const> = 1 << 20 -- may be exceeded by one span; collectors accept 4 MiB
local RETRY_MIN_MS <const>, RETRY_MAX_MS <const> = 250, 15000
local CLOSE_TIMEOUT <const> = "800ms" -- below the one second that a module is given to stop
local QUOTED_MAX <const> = 200 -- bytes of a collector's message that are logged
local RETRYABLE_STATUSES <const> = { [429] = true, [502] = true, [503] = true, [504] = true }

---@class myco.traces.counts Numbers of spans.
---@field sent integer accepted by the collector
---@field waiting integer queued or in flight
---@field dropped { full: integer, refused: integer, late: integer } because the queue was full, the collector rejected
--- them, or the collector was unreachable for too long

---@class myco.traces.export
---@field settings myco.traces.settings
---@field private queue string[]
---@field private size integer total bytes in `queue`
---@field private in_flight integer spans in the batch that is being sent
---@field private sent integer
---@field private dropped table<string, integer>
---@field private sender myco.task?
---@field private wake fun()? set while the sender task pauses; resumes it if the condition that it awaits is met
---@field private last_error string? the last error logged; cleared by a success
---@field private is_closing boolean?
local Exporter <const> = {
  send = messages.begin_send_span, send_many = messages.send_many, handle = messages.begin_handle_span,
  consume = messages.begin_consume_span,
  span = traces_span.validate_and_begin,
}
Exporter.__index = Exporter

-- Logs an error, or the recovery if `message` is nil. An error that persists is logged only once.
local function log_error_or_recovery(self, message)
  if message == self.last_error then return end
  self.last_error = message
  if message then return core.report(("otel: %s: %s"):format(self.settings.display_url, message)) end
  core.note("otel", self.settings.display_url .. " is accepting spans again")
end

local function count_dropped(self, reason, count) self.dropped[reason] = self.dropped[reason] + count end

-- Waits for `ms` milliseconds, or until is_due(self) is true after a call of self.wake().
local function sleep_until_due(self, ms, is_due)
  local cancel_timer
  local _ <close> = setmetatable({}, { __close = function()
    self.wake = nil
    if cancel_timer then cancel_timer() end
  end })
  if is_due(self) then return end
  task.await(function(callback)
    cancel_timer = loop.after(ms, callback)
    self.wake = function() return is_due(self) and callback() end
    return true
  end)
end

local function is_closing(self) return self.is_closing end
local function is_batch_ready(self)
  return self.is_closing or #self.queue >= math.min(self.settings.batch, self.settings.queue)
    or self.size >= BATCH_BYTES_MAX
end

local function post_spans(settings, body)
  local session <close>, message, code = http.dial(settings.url, settings.tls)
  if not session then return nil, message, code end
  return session:request("POST", settings.target, body, settings.headers)
end

local function quote(detail) return detail == "" and "" or ": " .. text.printable(detail:sub(1, QUOTED_MAX), true) end

local function is_protobuf(response) return (response.fields["content-type"] or ""):find "^application/x%-protobuf" end

local function describe_error_response(response)
  local detail <const> = is_protobuf(response) and otlp.decode_status(response.body) or response.body
  return ("the collector returned HTTP status %d%s"):format(response.status, quote(detail))
end

local function handle_response(self, response, count)
  if response.status // 100 ~= 2 then
    count_dropped(self, "refused", count)
    return log_error_or_recovery(self, "dropping spans because " .. describe_error_response(response))
  end
  local rejected_count, detail = otlp.decode_response(is_protobuf(response) and response.body or "")
  rejected_count = math.max(0, math.min(rejected_count, count))
  self.sent = self.sent + count - rejected_count
  count_dropped(self, "refused", rejected_count)
  log_error_or_recovery(self, rejected_count > 0 and "the collector rejected some spans" .. quote(detail)
    or detail ~= "" and "the collector returned a warning" .. quote(detail) or nil)
end

local function deliver_batch(self, body, count)
  local settings <const> = self.settings
  local deadline_ms <const> = loop.now_ms() + settings.retry_timeout_ms
  local retry_backoff <const> = backoff.new(RETRY_MIN_MS, RETRY_MAX_MS, 0.5)
  while true do
    local is_last_attempt <const> = self.is_closing
    local response <const>, message, code = task.deadline(settings.timeout_ms / 1000, post_spans, settings, body)
    if response and not RETRYABLE_STATUSES[response.status] then return handle_response(self, response, count) end
    if not response and not http.is_transient(code) then
      count_dropped(self, "refused", count)
      return log_error_or_recovery(self, "dropping spans because the request failed: " .. message)
    end
    log_error_or_recovery(self, "spans are queued for retry because "
      .. (response and describe_error_response(response) or "the collector did not respond: " .. message))
    local wait_ms <const> = math.max(
      retry_backoff:next(), response and (http.retry_after(response) or 0) * 1000 or 0)
    local remaining_ms <const> = deadline_ms - loop.now_ms()
    if is_last_attempt then return count_dropped(self, "late", count) end
    if wait_ms > remaining_ms then -- Gives up on this batch, but still waits before sending the next one.
      count_dropped(self, "late", count)
      self.in_flight = 0
      return sleep_until_due(self, wait_ms, is_closing)
    end
    sleep_until_due(self, wait_ms, is_closing)
  end
end

local function take_batch(self)
  local queue <const>, count, size = self.queue, 0, 0
  while count < math.min(#queue, self.settings.batch) and size < BATCH_BYTES_MAX do
    count = count + 1
    size = size + #queue[count]
  end
  self.queue, self.size = table.move(queue, count + 1, #queue, 1, {}), self.size - size
  return table.move(queue, 1, count, 1, {})
end

local function send_queued_spans(self)
  local _ <close> = setmetatable({}, { __close = function() self.sender = nil end })
  while self.queue[1] do
    sleep_until_due(self, self.settings.every_ms, is_batch_ready)
    local batch <const> = take_batch(self)
    local body = otlp.encode_request(self.settings.resource, core.version(), batch)
    if self.settings.is_compressed then body = assert(core.pack_next(assert(core.pack_open "gzip"), body, true)) end
    self.in_flight = #batch
    deliver_batch(self, body, #batch)
    self.in_flight = 0
  end
end

--- Queues a span that has ended.
---@param span myco.span
function Exporter:enqueue(span)
  if self.is_closing then return count_dropped(self, "late", 1) end
  if #self.queue >= self.settings.queue or self.size >= QUEUE_BYTES_MAX then
    if self.dropped.full == 0 then
      core.report("otel: spans are produced faster than they can be exported; dropping some")
    end
    return count_dropped(self, "full", 1)
  end
  local bytes <const> = otlp.encode_span(span)
  self.queue[#self.queue + 1], self.size = bytes, self.size + #bytes
  if self.wake then self.wake() end
  if self.sender then return end
  self.sender = session_resources.move(task.start(send_queued_spans, self), nil) -- The caller's owner may end first.
end

---@return myco.traces.counts
function Exporter:counts()
  local drop_counts <const> = self.dropped
  return {
    sent = self.sent, waiting = #self.queue + self.in_flight,
    dropped = { full = drop_counts.full, refused = drop_counts.refused, late = drop_counts.late },
  }
end

--- Makes one immediate attempt to export the queued spans, and stops.
function Exporter:close()
  self.is_closing = true
  local sender_task <const>, late_before_close <const> = self.sender, self.dropped.late
  if not sender_task then return end
  if self.wake then self.wake() end
  task.deadline(CLOSE_TIMEOUT, sender_task.join, sender_task)
  sender_task:cancel()
  local lost_count <const> = self.dropped.late - late_before_close + self:counts().waiting
  if lost_count > 0 then
    core.report(("otel: %s: %d spans could not be exported before shutdown"):format(self.settings.display_url,
      lost_count))
  end
end

---@param settings myco.traces.settings
---@return myco.traces.export
function M.new(settings)
  return setmetatable({
    settings = settings, queue = {}, size = 0, in_flight = 0, sent = 0, dropped = { full = 0, refused = 0, late = 0 },
  }, Exporter)
end

return M
