-- Message schedules: a stored message with the header Nats-Schedule makes its stream append copies at later times. Each
-- run is a delayed job, so any node can do it, and it is retried on failure. It appends the copy, with an ID that
-- prevents duplicates, and then adds the next job. A job whose message was deleted or replaced does nothing.

local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local schedule_times <const> = require "nats.schedule_times"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = api_errors.must, api_errors.raise

local M <const> = {}

local JOB_QUEUE <const> = "_nats_schedules"
local JOB_RETRIES <const> = 100
local ROLLUP_BY_HEADER_VALUE <const> = { sub = "subject", all = "all" }
local OPTION_BY_HEADER <const> = {
  ["Nats-Expected-Last-Sequence"] = "if_next", ["Nats-Expected-Last-Subject-Sequence"] = "if_subject_last",
}

local function now_ms() return math.floor(loop.wall_ms()) end

local function parse_ttl(source, value)
  if not value then return nil end
  if not source.config.allow_msg_ttl then raise "ttl_disabled" end
  return value == "never" and value or wire.format_ms(schedule_times.parse_interval_ms(value) or raise "ttl_invalid")
end

local function run_id(run) return ("schedule-%d-%d-%d"):format(run.id, run.offset, run.due_ms) end

local function enqueue_run_job(source, offset, due_ms)
  local run <const> = { stream = source.name, id = source.record.id, offset = offset, due_ms = math.max(due_ms, 1000) }
  must(source.node.jobs:push(JOB_QUEUE, run, { at = run.due_ms / 1000, unique = run_id(run), retries = JOB_RETRIES }))
end

local function publish_scheduled_message(source, run, schedule, next_ms)
  local spec <const> = wire.parse_headers(schedule.headers)
  local source_subject <const>, ttl <const> = spec["Nats-Schedule-Source"], spec["Nats-Schedule-TTL"]
  local source_entry <const> = source_subject and source:get { last_by_subj = source_subject } or schedule
  local headers = wire.add_headers(source_entry.headers and (source_entry.headers:gsub("\r\nNats%-[^\r]*", "")),
    "Nats-Scheduler", schedule.subject, "Nats-Schedule-Next", next_ms and wire.format_time(next_ms) or "purge")
  if ttl then headers = wire.add_headers(headers, "Nats-TTL", ttl) end
  if spec["Nats-Schedule-Rollup"] then headers = wire.add_headers(headers, "Nats-Rollup", "sub") end
  must(source.stream:publish(spec["Nats-Schedule-Target"], source_entry.data, {
    bytes = true, id = run_id(run), headers = { ["Nats-Headers"] = headers }, ttl = parse_ttl(source, ttl),
    rollup = spec["Nats-Schedule-Rollup"] and "subject",
  }))
end

local function run_schedule(catalog, run)
  local source <const> = catalog:find(run.stream)
  if not source or source.record.id ~= run.id or source.config.sealed then return end
  local schedule <const> = source:get { seq = run.offset }
  if not schedule or (source:get { last_by_subj = schedule.subject } or schedule).offset ~= run.offset then return end
  local headers <const> = wire.parse_headers(schedule.headers)
  if headers["Nats-Schedule"]:find "^@at " then
    publish_scheduled_message(source, run, schedule)
    return must(source.stream:purge { first = run.offset, last = run.offset })
  end
  local next_ms <const> = schedule_times.next(headers, schedule.time_ms, math.max(now_ms(), run.due_ms))
    or raise("schedule_pattern", "this node cannot load its time zone")
  publish_scheduled_message(source, run, schedule, next_ms)
  enqueue_run_job(source, run.offset, next_ms)
end

local function start_schedule_worker(jetstream)
  if jetstream.scheduler then return end
  jetstream.scheduler = must(jetstream.node.jobs:work(JOB_QUEUE, { concurrency = 16 }, function(job)
    local api_error <const> = api_errors.catch(run_schedule, jetstream.catalog, job.data)
    if api_error then job:fail(api_error.description) end
  end))
end

--- Starts this node's worker for scheduled messages, if it is not running yet and some stream allows schedules.
---@param jetstream nats.jetstream
function M.start_if_needed(jetstream)
  for _, record in ipairs(jetstream.scheduler and {} or must(jetstream.node:inspect "septum_names")) do
    if (record.relay_settings or ""):find "Schedules: yes" then return start_schedule_worker(jetstream) end
  end
end

local function check_schedule_headers(request, source, headers)
  local target_subject <const>, origin <const> = headers["Nats-Schedule-Target"], headers["Nats-Schedule-Source"]
  if not schedule_times.next(headers, 0, now_ms()) then raise "schedule_pattern" end
  if not wire.is_subject(target_subject) or target_subject == request.subject
      or not wire.overlaps_any(source.config.subjects, target_subject) then
    raise "schedule_target"
  end
  request:authorize("write", target_subject, "cytoplasm")
  if origin and (not wire.is_subject(origin) or origin == target_subject or origin == request.subject) then
    raise "schedule_source"
  end
  if origin then request:authorize("read", source.record.name, "cytoplasm") end
  if (headers["Nats-Schedule-Rollup"] or "sub") ~= "sub" or (headers["Nats-Rollup"] or "sub") ~= "sub" then
    raise "schedule_rollup"
  end
  parse_ttl(source, headers["Nats-Schedule-TTL"])
end

local function check_schedule_cancellation(request, source, subject)
  if not wire.is_subject(subject) or subject == request.subject then raise "scheduler" end
  request:authorize("write", subject, "cytoplasm")
  local last_entry <const> = source:get { last_by_subj = subject }
  if last_entry and not wire.parse_headers(last_entry.headers or "")["Nats-Schedule"] then raise "scheduler" end
end

local function publish_options(request, source, headers)
  ---@type table<string, any>
  local options <const> = {
    bytes = true, headers = { ["Nats-Headers"] = request.headers },
    id = wire.to_dedup_id(headers["Nats-Msg-Id"]),
    rollup = headers["Nats-Schedule"] and "subject" or ROLLUP_BY_HEADER_VALUE[headers["Nats-Rollup"]],
    ttl = parse_ttl(source, headers["Nats-TTL"]), if_last_id = wire.to_dedup_id(headers["Nats-Expected-Last-Msg-Id"]),
    if_subject = headers["Nats-Expected-Last-Subject-Sequence-Subject"],
  }
  for name, option in pairs(OPTION_BY_HEADER) do options[option] = math.tointeger(tonumber(headers[name]) or false) end
  options.if_next = options.if_next and options.if_next + 1
  return options
end

--- Stores a schedule, or a message that cancels one, and acknowledges it once it has taken effect.
--- jetstream_publish.c has checked the permission for the subject, and the headers that any message can have.
---@param request nats.request
function M.publish(request)
  local jetstream <const>, headers <const> = request.jetstream, wire.parse_headers(request.headers)
  local stored_name <const> = core.stream_keeper(jetstream.node.handle, request.subject)
  local name <const> = stored_name and jetstream.catalog:stream_name(stored_name)
  local source <const> = name and jetstream.catalog:find(name) or raise "no_stream"
  local cancelled_subject <const> = headers["Nats-Scheduler"]
  if headers["Nats-Schedule"] then check_schedule_headers(request, source, headers) end
  if cancelled_subject then check_schedule_cancellation(request, source, cancelled_subject) end
  local offset <const>, message <const>, code <const> =
    source.stream:publish(request.subject, request.data, publish_options(request, source, headers))
  if code == "ECONFLICT" then raise "wrong_last" end
  local stored_msg <const> = source:get { seq = (must(offset, message, code)) } -- The original, if this is a duplicate.
  local spec <const> = wire.parse_headers(stored_msg and stored_msg.headers or "")
  if cancelled_subject then must(source.stream:purge { filter = cancelled_subject, last = offset }) end
  if spec["Nats-Schedule"] then
    enqueue_run_job(source, offset, schedule_times.next(spec, stored_msg.time_ms, now_ms()) or raise "schedule_pattern")
  end
  start_schedule_worker(jetstream)
  if not source.config.no_ack then request:respond(must(json.encode { stream = name, seq = offset })) end
end

return M
