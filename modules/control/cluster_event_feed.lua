-- Serves GET /events: the cluster's events, as server-sent events. A client can resume after its last event at any
-- control node, which browsers do automatically. The event ID identifies that position:
--
--     1798105508706-42-9f3a61c2    the time, the sequence number on one node, and the ID of that node's current run
--
-- The same node resumes at the next sequence number. Another node has its own numbers and timestamps, so it resumes
-- slightly earlier: no event is lost, but some may be repeated.

local access <const> = require "mycorrizal.access"
local error_response <const> = require "control.error_response"
local json <const> = require "mycorrizal.json"
local record_quotes <const> = require "mycorrizal.access.record_quotes"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local POLL_INTERVAL <const> = "500ms"
local IDLE_POLLS_PER_KEEP_ALIVE <const> = 30 -- polls without an event before a keep-alive comment is sent
local RESUME_OVERLAP_MS <const> = 2000
local NODE_RUN_ID <const> = access.new_secret():sub(1, 8) -- event numbers restart with the node, so IDs include this

-- Sends the events from sequence number `from` on. Returns the next number, or nil if the client has disconnected.
local function send_events(node, user, from, since_ms, send)
  for event in assert(node.hypha:events { from = from }) do
    if event.time_ms >= since_ms then
      local id = ("%d-%d-%s"):format(event.time_ms, event.sequence, NODE_RUN_ID)
      local data <const> = json.encode(record_quotes.for_user(node, user, event))
      if not send(("id: %s\nevent: %s\ndata: %s\n\n"):format(id, event.kind, data)) then return nil end
    end
    from = event.sequence + 1
  end
  return from
end

-- Returns the sequence number and earliest time at which to resume. An ID that is just a number is from this node.
---@param last_event_id string?
---@return integer? from
---@return integer|string since_ms The error message if `from` is nil.
local function resume_position(last_event_id)
  if not last_event_id or last_event_id == "" then return 0, 0 end
  local time_ms, number, run_id = last_event_id:match "^(%d+)%-(%d+)%-(%x+)$"
  number = math.tointeger(tonumber(number or last_event_id))
  time_ms = math.tointeger(tonumber(time_ms or 0))
  if not number or not time_ms then
    return nil, "Last-Event-ID (or `after`) is not a valid event ID: " .. last_event_id
  end
  if run_id and run_id ~= NODE_RUN_ID then return 0, time_ms - RESUME_OVERLAP_MS end
  return number + 1, 0
end

---@param node myco.node
---@param user myco.who
---@param request myco.http.request
---@return myco.http.answer
function M.serve_events(node, user, request)
  local first_number, since_ms = resume_position(request.headers["last-event-id"] or request.query.after)
  if not first_number then return error_response.new("EINVAL", since_ms --[[@as string]]) end
  return {
    headers = { ["Content-Type"] = "text/event-stream", ["Cache-Control"] = "no-store" },
    body = function(send)
      local next_number, idle_polls = first_number, 0 ---@type integer?, integer
      while next_number do
        local previous_event_number = next_number
        next_number = send_events(node, user, next_number, since_ms --[[@as integer]], send)
        idle_polls = next_number == previous_event_number and idle_polls + 1 or 0
        if idle_polls == IDLE_POLLS_PER_KEEP_ALIVE then
          if not send ":\n\n" then break end
          idle_polls = 0
        end
        task.sleep(POLL_INTERVAL)
      end
    end,
  }
end

return M
