-- The admin requests that hold a leadership or a lock for their client (see requests.lua).

local task <const> = require "mycorrizal.task"

local M <const> = {}

local HEARTBEAT_INTERVAL <const> = "1s"
local SILENCE_MARGIN_MS <const> = 3000 -- Covers that interval, and delays on the way to the client.

local function is_sole_voter(node)
  local is_voter = false
  for _, server in ipairs((node:inspect "voters" or {}).servers or {}) do
    if server.role == "voter" and not server.self then return false end
    is_voter = is_voter or server.role == "voter"
  end
  return is_voter
end

-- A paused node cannot report that it has lost its lease. So each heartbeat has the silence after which the client
-- must assume that, or false if the lease cannot expire.
local function send_heartbeats(context)
  while true do
    local timing <const> = not is_sole_voter(context.node) and context.node:inspect "timing"
    context.tell { silence_ms = timing and timing.lease_ms + SILENCE_MARGIN_MS or false }
    task.sleep(HEARTBEAT_INTERVAL)
  end
end

--- Campaigns in an election until the request is cancelled or the client disconnects. Sends {duty} at each change.
function M.campaign(context, request)
  if type(request.name) ~= "string" then
    return nil, "invalid request: the name of the election or lock is missing", "EINVAL"
  end
  local options = request.priority and { priority = request.priority } or nil
  local election <close>, message, code = context.node.nodosum:campaign(request.name, {
    on_change = function(duty) context.tell({ duty = duty }) end,
  }, options)
  if not election then return nil, message, code end
  if request.heartbeats then task.spawn(send_heartbeats, context) end
  task.await(function() return true end)
end

--- Acquires a lock, or one of `permits`, and holds it until the request is cancelled or the client disconnects. Sends
--- {duty} once it is held.
function M.lock(context, request)
  if type(request.name) ~= "string" then
    return nil, "invalid request: the name of the election or lock is missing", "EINVAL"
  end
  local lost
  local held <close>, message, code = context.node.nodosum:semaphore(
    request.name, request.permits or 1, { on_lost = function() if lost then lost() end end })
  if not held then return nil, message, code end
  context.tell({ duty = { name = request.name, held = true, epoch = held.epoch, leader = context.node.name } })
  local heartbeats <const> = request.heartbeats and task.spawn(send_heartbeats, context)
  task.await(function(callback)
    lost = callback
    return held.held
  end)
  if heartbeats then heartbeats:cancel() end
  return nil, ("the lock %s was lost"):format(request.name), "EFENCED"
end

return M
