-- GET /watch?calls=/nodes /workflows?limit=1000: what these calls answer, now and whenever it changes (server-sent
-- events). So a page, or a program, need not ask again and again:
--
--     data: {"call": "/nodes", "status": 200, "body": { … as GET /nodes gives it … }}
--
-- Each call is looked at by itself: one that asks all nodes and daemons keeps no other waiting. That is done twice a
-- second, and when a daemon says something new, so that no number is older than a second; /findings every two seconds.
-- Who reads too slowly gets the newest answer, and not those between.

local answer <const> = require "control.handle_call"
local http <const> = require "mycorrizal.http"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local problem <const> = require "control.error_response"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CALLS_MAX <const> = 16
local EVERY_MS <const> = 500
local DENIED_PAUSE <const> = "1m" -- Each denied call adds an entry to the audit log, so it is repeated rarely.
local PAUSE_MS <const>, PAUSE_MAX_MS <const> = 100, 1000 -- between two looks,
local SHARE <const> = 4 -- and so many times as long as the processor was at work meanwhile
local SILENCE_MS <const> = 8000 -- before a keep-alive comment; proxies may close a stream that is idle for 20 s

---@class control.watched
---@field word string as it was asked for
---@field call control.call
---@field request table what it would be as a request of its own
---@field last string? what it answered last
---@field event string? that is to be sent

---@return control.watched?
local function find(calls, word, client)
  local path, query = word:match("^([^?]*)%??(.*)$")
  for _, call in ipairs(calls) do
    local params = call[1] == "GET" and http.match(call[2], path)
    if params then
      local request = {
        method = "GET", path = path, query = http.parse_query(query), params = params, headers = {}, client = client,
        stays = true,
      }
      return { word = word, call = call, request = request }
    end
  end
end

---@return control.watched[]?
---@return string? message
---@return string? code
local function read(calls, request)
  local watched = {}
  for word in (request.query.calls or ""):gmatch "%S+" do
    local found = find(calls, word, request.client)
    if not found then return nil, ("cannot watch GET %s: the route does not exist"):format(word), "ENOTFOUND" end
    watched[#watched + 1] = found
  end
  if not watched[1] or #watched > CALLS_MAX then
    return nil, ("the parameter 'calls' must list 1 to %d paths separated by spaces, such as: "
      .. "/nodes /workflows"):format(CALLS_MAX), "EINVAL"
  end
  return watched
end

-- Until there may be something new. What daemons say meanwhile is not missed: `heard` was before the look. All look at
-- the same time, and share what they ask other nodes.
local function rest(node, call, began_ms, worked_ms, heard)
  task.sleep(math.max(PAUSE_MS, math.min(SHARE * worked_ms, PAUSE_MAX_MS)) / 1000)
  local every_ms <const> = call.every_ms or EVERY_MS
  local left_ms <const> = began_ms // every_ms * every_ms + every_ms - loop.now_ms()
  if left_ms <= 0 then return end
  if call.daemons and node.watched then return node.watched:wait(heard, left_ms) end
  task.sleep(left_ms / 1000)
end

-- Looks at it again and again, and says when there is something new.
local function follow(node, who, watched, wake)
  while true do
    local began_ms, began_s, heard = loop.now_ms(), os.clock(), node.watched and node.watched.heard
    local found = answer.to(node, who, watched.call, watched.request)
    if found.body ~= watched.last then
      watched.last = found.body
      watched.event = ('data: {"call":%s,"status":%d,"body":%s}\n\n'):format(
        json.encode(watched.word), found.status or 200, (found.body:gsub("\n$", "")))
      wake()
    end
    if found.status == 403 then task.sleep(DENIED_PAUSE) end
    rest(node, watched.call, began_ms, 1000 * (os.clock() - began_s), heard)
  end
end

-- What there is to send; "" after a while without anything.
local function take(state, watched)
  local function gather()
    local events = {}
    for _, one in ipairs(watched) do events[#events + 1], one.event = one.event, nil end
    return table.concat(events)
  end
  local events, stop = gather(), nil
  if events ~= "" then return events end
  task.await(function(callback)
    state.wake, stop = callback, loop.after(SILENCE_MS, callback)
    return true
  end)
  stop()
  state.wake = nil
  return gather()
end

-- Until nobody hears it.
local function tell(node, who, watched, send)
  local state, tasks = {}, {}
  local function wake()
    if state.wake then state.wake() end
  end
  local _ <close> = setmetatable({}, { __close = function()
    for _, one in ipairs(tasks) do one:cancel() end
  end })
  for i, one in ipairs(watched) do tasks[i] = task.spawn(follow, node, who, one, wake) end
  while true do
    local events = take(state, watched)
    if not send(events ~= "" and events or ":\n\n") then return end
  end
end

--- Answers it.
---@param node myco.node
---@param who myco.who
---@param calls control.call[]
---@param request myco.http.request
---@return myco.http.answer
function M.answer(node, who, calls, request)
  local watched, message, code = read(calls, request)
  if not watched then return problem.new(code, message) end
  return {
    headers = { ["Content-Type"] = "text/event-stream", ["Cache-Control"] = "no-store" },
    body = function(send) tell(node, who, watched, send) end,
  }
end

return M
