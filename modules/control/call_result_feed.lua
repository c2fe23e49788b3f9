-- Serves GET /watch?calls=…, which takes a space-separated list of API paths, such as "/nodes /workflows?limit=1000".
-- It sends each path's result as a server-sent event, initially and on every change, so that clients need not poll:
--
--     data: {"call": "/nodes", "status": 200, "body": { … the response of GET /nodes … }}
--
-- Each path is polled in its own task, so a slow one does not delay the others: twice a second (/findings: every 2 s)
-- and when a daemon reports news, which keeps the numbers under a second old. A slow client gets only the newest
-- result.

local error_response <const> = require "control.error_response"
local handle_call <const> = require "control.handle_call"
local http <const> = require "mycorrizal.http"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local WATCHED_CALLS_MAX <const> = 16
local POLL_INTERVAL_MS <const> = 500
local DENIED_RETRY_DELAY <const> = "1m" -- Each denied call adds an entry to the audit log, so it is repeated rarely.
local PAUSE_MIN_MS <const>, PAUSE_MAX_MS <const> = 100, 1000 -- limits of the pause between two polls
local POLL_PAUSE_PER_CPU_TIME <const> = 4 -- the pause is this multiple of the CPU time that the last poll took
local KEEP_ALIVE_MS <const> = 8000 -- idle time before a keep-alive is sent; proxies may close a stream after 20 s

---@class control.watched
---@field target string the path and query, as the client listed them
---@field call control.call
---@field request table the equivalent standalone request
---@field last_body string? the previous response body
---@field event string? the event that is waiting to be sent

---@return control.watched?
local function resolve_watched_call(calls, target, client)
  local path, query = target:match("^([^?]*)%??(.*)$")
  for _, call in ipairs(calls) do
    local params = call[1] == "GET" and http.match(call[2], path)
    if params then
      local request = {
        method = "GET", path = path, query = http.parse_query(query), params = params, headers = {}, client = client,
        is_watch = true,
      }
      return { target = target, call = call, request = request }
    end
  end
end

---@return control.watched[]?
---@return string? message
---@return string? code
local function parse_watched_calls(calls, request)
  local watched_calls = {}
  for target in (request.query.calls or ""):gmatch "%S+" do
    local resolved = resolve_watched_call(calls, target, request.client)
    if not resolved then return nil, ("cannot watch GET %s: the route does not exist"):format(target), "ENOTFOUND" end
    watched_calls[#watched_calls + 1] = resolved
  end
  if not watched_calls[1] or #watched_calls > WATCHED_CALLS_MAX then
    return nil, ("the parameter 'calls' must list 1 to %d paths separated by spaces, such as: "
      .. "/nodes /workflows"):format(WATCHED_CALLS_MAX), "EINVAL"
  end
  return watched_calls
end

-- Waits until the result may have changed. `report_count` is the number of daemon reports before the last poll, so no
-- later one is missed. All watchers poll at the same instants, so they can share their requests to other nodes.
local function wait_for_next_poll(node, call, started_ms, cpu_ms, report_count)
  task.sleep(math.max(PAUSE_MIN_MS, math.min(POLL_PAUSE_PER_CPU_TIME * cpu_ms, PAUSE_MAX_MS)) / 1000)
  local interval_ms <const> = call.watch_interval_ms or POLL_INTERVAL_MS
  local remaining_ms <const> = started_ms // interval_ms * interval_ms + interval_ms - loop.now_ms()
  if remaining_ms <= 0 then return end
  if call.daemons_field and node.live_status then return node.live_status:wait(report_count, remaining_ms) end
  task.sleep(remaining_ms / 1000)
end

-- Polls one call until the task is cancelled, and calls wake() whenever its result changes.
local function poll_call(node, user, watched, wake)
  while true do
    local started_ms, started_cpu_s = loop.now_ms(), os.clock()
    local report_count = node.live_status and node.live_status.report_count
    local response = handle_call.run_command(node, user, watched.call, watched.request)
    if response.body ~= watched.last_body then
      watched.last_body = response.body
      watched.event = ('data: {"call":%s,"status":%d,"body":%s}\n\n'):format(
        json.encode(watched.target), response.status or 200,
        response.body:byte(-1) == 10 and response.body:sub(1, -2) or response.body)
      wake()
    end
    if response.status == 403 then task.sleep(DENIED_RETRY_DELAY) end
    wait_for_next_poll(node, watched.call, started_ms, 1000 * (os.clock() - started_cpu_s), report_count)
  end
end

-- Waits for events and returns them concatenated. Returns "" if there are none within KEEP_ALIVE_MS.
local function wait_for_events(state, watched)
  local function collect_events()
    local events = {}
    for _, watched_call in ipairs(watched) do events[#events + 1], watched_call.event = watched_call.event, nil end
    return table.concat(events)
  end
  local event_text = collect_events()
  if event_text ~= "" then return event_text end
  wait_for_wake(state, KEEP_ALIVE_MS)
  return collect_events()
end

-- Sends events until the client disconnects.
local function stream_events(node, user, watched, send)
  local wait_state, tasks = {}, {}
  local function wake_stream()
    if wait_state.wake then wait_state.wake() end
  end
  local _ <close> = setmetatable({}, { __close = function()
    for _, poller in ipairs(tasks) do poller:cancel() end
  end })
  for i, watched_call in ipairs(watched) do tasks[i] = task.spawn(poll_call, node, user, watched_call, wake_stream) end
  while true do
    local event_text = wait_for_events(wait_state, watched)
    if not send(event_text ~= "" and event_text or ":\n\n") then return end
  end
end

--- Handles GET /watch, which sends the results of API calls as server-sent events whenever they change.
---@param node myco.node
---@param user myco.who
---@param calls control.call[]
---@param request myco.http.request
---@return myco.http.answer
function M.handle(node, user, calls, request)
  local watched_calls, message, code = parse_watched_calls(calls, request)
  if not watched_calls then return error_response.new(code, message) end
  return {
    headers = { ["Content-Type"] = "text/event-stream", ["Cache-Control"] = "no-store" },
    body = function(send) stream_events(node, user, watched_calls, send) end,
  }
end

return M
