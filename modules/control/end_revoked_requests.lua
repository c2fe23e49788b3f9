-- Ends a pending request or an open event stream when its user loses a permission that it has used, or signs out.
-- An event stream also ends when its client leaves. Every route for users runs through here, so no route needs a check
-- of its own.

local error_response <const> = require "control.error_response"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local SESSION_CHECK_INTERVAL <const> = "500ms"
local SIGNED_OUT_MESSAGE <const> = "the session has expired or was revoked: sign in again"

---@class control.guard
---@field hold myco.access_watch
---@field session_check myco.task?
---@field refusal { message: string, code: string }?
---@field wake fun()?
local RevocationGuard <const> = {}
RevocationGuard.__index = RevocationGuard

function RevocationGuard:wake_waiter()
  if self.wake then self.wake() end
end

function RevocationGuard:revoke(message, code)
  self.refusal = self.refusal or { message = message, code = code }
  self:wake_waiter()
end

function RevocationGuard:wait_until(is_done)
  while not is_done() do wait_for_wake(self) end
end

function RevocationGuard:close()
  self.hold.close()
  if self.session_check then self.session_check:cancel() end
end
RevocationGuard.__close = RevocationGuard.close

-- Polls for a sign-out, then revokes the request. A sign-out may be at another node, and triggers no permission event.
local function check_session(guard, sessions, request)
  repeat
    task.sleep(SESSION_CHECK_INTERVAL)
    local _, error_reply = sessions:authenticate(request)
  until error_reply and error_reply.status == 401
  guard:revoke(SIGNED_OUT_MESSAGE, "EDENIED")
end

local function spawn_guarded(guard, fn, ...)
  local child_task <const> = task.spawn(fn, ...)
  table.insert(child_task.on_end, function() guard:wake_waiter() end)
  return child_task
end

local function make_stream_revocable(guard, request, handler, body)
  return function(send)
    local _ <close> = guard
    function request.left() guard:revoke("the client has disconnected", "ECLOSED") end
    local child_task <const> = spawn_guarded(guard, body,
      function(bytes) return not guard.refusal and send(bytes) or nil end)
    task.yield() -- the body must have started before it is cancelled, or it would not release its subscription
    guard:wait_until(function() return guard.refusal or child_task.status ~= "running" end)
    child_task:cancel()
    handler:cancel()
    if guard.refusal then send(("event: end\ndata: %s\n\n"):format(json.encode(guard.refusal))) end
  end
end

--- Runs a route's handler, and returns its response. The handler is interrupted if the user's access is revoked.
---@param node myco.node
---@param sessions control.sessions
---@param user myco.who
---@param request myco.http.request
---@param handle fun(who: myco.who, request: myco.http.request): myco.http.answer
---@param is_stream boolean? The handler opens an event stream, and is not interrupted before it has returned it.
---@return myco.http.answer
function M.run_revocable(node, sessions, user, request, handle, is_stream)
  local guard <const> = setmetatable({}, RevocationGuard)
  guard.hold = node.access.revocation:track_request(user, function(message, code) guard:revoke(message, code) end)
  guard.session_check = not request.headers.authorization and task.start(check_session, guard, sessions, request) or nil
  local response, is_streaming
  local _ <close> = setmetatable({}, { __close = function() return is_streaming or guard:close() end })
  local child_task <const> = spawn_guarded(guard, function()
    response = handle(guard.hold.who, request)
    guard:wake_waiter() -- wakes the waiter now, because child tasks may keep this task running
  end)
  guard:wait_until(function() return response or child_task.status ~= "running" or guard.refusal and not is_stream end)
  if not response and guard.refusal then
    child_task:cancel()
    return error_response.new(guard.refusal.code, guard.refusal.message)
  end
  is_streaming = response and type(response.body) == "function"
  if is_streaming then response.body = make_stream_revocable(guard, request, child_task, response.body) end
  return response
end

return M
