-- The HTTP endpoints for daemons. A daemon long-polls: its request reports its status, and the response is held until
-- there is news for it, or for as long as proxies allow. One connection thus notifies both sides immediately.
--
--     POST /daemons              {"token": from `pulse daemon invite`, "name"}  ← {"ticket", "lasts_ms"}
--     POST /daemons/NAME/link    {"hello": true?, "known", "about": {…}, "is_brief": true?}
--                                                       ← {"ticket"?, "lasts_ms"?, "known", "definitions"?, "asks"?}
--         "hello" requests a new ticket; for an expired ticket ("has_ended"), the response contains nothing else
--         "process" identifies the daemon's process, and "nodes" in the response lists the URLs of the control nodes
--         "has" and "gives" restore definitions that the control plane has lost (mycorrizal.daemon.definition_recovery)
--         "packs" in the response allows later requests in MessagePack, which is faster to decode
--     POST /daemons/NAME/receipts    {"workflow", "epoch", "kept", "has_left": true?}    ← {"received"}
--     POST /daemons/NAME/failed      {"workflow", "records"}, or {"workflow", "took"}    ← {"received"}
--         uploads the failed records of a workflow that moved away, or confirms those received as "failed"

local core <const> = require "mycorrizal.core"
local credential <const> = require "mycorrizal.daemon.credential"
local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local definition_recovery <const> = require "mycorrizal.daemon.definition_recovery"
local enrolment <const> = require "mycorrizal.fleet.enrolment"
local error_response <const> = require "control.error_response"
local failed_record_handover <const> = require "mycorrizal.fleet.failed_record_handover"
local fleet_upkeep <const> = require "control.fleet_upkeep"
local json <const> = require "mycorrizal.json"
local json_response <const> = require "control.json_response"
local loop <const> = require "mycorrizal.io.loop"
local msgpack <const> = require "mycorrizal.msgpack"
local remote_commands <const> = require "mycorrizal.fleet.remote_commands"
local task <const> = require "mycorrizal.task"

local M <const> = { DAEMONS_MAX = 5000 } -- per control node; each daemon holds one connection and one long poll

local HOLD_MS <const>, HOLD_BRIEFLY_MS <const> = 15000, 1000 -- longest wait of a poll; some proxies give up at 20 s
local POLL_CHECK_INTERVAL_MS <const> = 500
local PROCESS_ID_LENGTH_MAX <const> = 64
local NO_LABELS <const> = {}

---@class control.link Handles the requests of all daemons on one control node.
---@field private node myco.node
---@field private fleet myco.fleet?
---@field private opening myco.task? the task that is opening `fleet`
---@field private remote_commands myco.fleet.remote_commands commands for the daemons that are connected to this node
---@field private held_polls table<control.link.held_poll, true>
---@field private nodes string[]? URLs of the running control nodes, in sorted order
---@field private is_timer_running boolean? the timer that completes due polls is scheduled
local DaemonEndpoints <const> = {}
DaemonEndpoints.__index = DaemonEndpoints

---@class control.link.held_poll A daemon's long poll whose response is held. It is small, as there may be thousands.
---@field name string
---@field labels table<string, string>
---@field takes_failed boolean? the daemon can receive the failed records of a workflow that moves to it
---@field link control.link
---@field known string? the digest of the desired state that the daemon already has
---@field due_ms number
---@field reply fun(build_response: fun(): myco.http.answer)
local PendingLongPoll <const> = {}
PendingLongPoll.__index = PendingLongPoll

local function complete_all_polls(self)
  for poll in pairs(self.held_polls) do poll:complete() end
end

-- Schedules the timer that completes due polls. All polls share one timer, because there may be thousands.
local function schedule_timer(self)
  if self.is_timer_running or not next(self.held_polls) then return end
  self.is_timer_running = true
  loop.after(POLL_CHECK_INTERVAL_MS, function()
    local now_ms = loop.now_ms()
    self.is_timer_running = false
    for poll in pairs(self.held_polls) do
      if poll.due_ms <= now_ms then poll:complete() end
    end
    schedule_timer(self)
  end)
end

local function open_daemon_registry(self)
  local fleet, message, code = daemon_registry.open(self.node)
  if not fleet then return nil, message, code end
  self.remote_commands, message, code = remote_commands.for_node(self.node)
  if not self.remote_commands then return nil, message, code end
  local ok
  ok, message, code = self.node.hypha:watch_services(fleet_upkeep.SERVICE, function(offers)
    self.nodes = {}
    for i, offer in ipairs(offers) do self.nodes[i] = offer.address end
    table.sort(self.nodes)
    complete_all_polls(self)
  end)
  if not ok then return nil, message, code end
  local service_watch <const> = ok
  ok, message, code = fleet:watch_desired_state(function() complete_all_polls(self) end)
  if not ok then service_watch:close() end
  if not ok then return nil, message, code end
  self.fleet = fleet
  return fleet
end

-- Returns the registry of daemons. Opens it only once, even if a thousand daemons reconnect at once after a restart.
local function get_daemon_registry(self)
  if self.fleet then return self.fleet end
  if not self.opening then
    self.opening = task.start(open_daemon_registry, self)
    self.opening.on_end[1] = function() self.opening = nil end
  end
  return self.opening:join()
end

local function decode_body(request)
  local is_json = request.body:find "^%s*{" -- a MessagePack map never starts with "{"
  local body = (is_json and json.decode or msgpack.unpack)(request.body)
  return type(body) == "table" and body or {}
end

-- Builds a response that includes the daemon's new ticket (its credential), if one was issued.
local function daemon_response(ticket, value)
  value.ticket, value.lasts_ms, value.packs = ticket, ticket and credential.LIFETIME_MS or nil, true
  return json_response(value)
end

--- Returns whether `secret` is a valid ticket (credential) of this daemon, or a valid invitation token.
---@param name string
---@param secret string
---@return boolean
function DaemonEndpoints:is_valid_secret(name, secret)
  local fleet = get_daemon_registry(self)
  return fleet ~= nil and fleet:is_valid_secret(name, secret)
end

---@param request myco.http.request
---@return myco.http.answer
function DaemonEndpoints:handle_enrolment(request)
  local fleet, message, code = get_daemon_registry(self)
  if not fleet then return error_response.new(code, message) end
  local body = decode_body(request)
  if type(body.token) ~= "string" or type(body.name) ~= "string" then
    return error_response.new("EINVAL", "cannot enrol the daemon: the fields 'token' and 'name' are required")
  end
  local join_result
  join_result, message, code = enrolment.enrol(fleet, body.token, body.name, body.reused == true)
  if not join_result then return error_response.new(code, message) end
  core.note("control", ("daemon %s joined the control plane"):format(body.name))
  return daemon_response(join_result.ticket, { ephemeral = join_result.ephemeral })
end

-- Authenticates the daemon that sent a request, and records the status that it reports.
---@return table? daemon
---@return any body The decoded request, or the error message.
---@return string? ticket A newly issued ticket, or the error code.
---@return boolean? has_ended The ticket that the daemon presented has expired.
local function authenticate_daemon(self, request)
  local fleet, open_error, open_code = get_daemon_registry(self)
  if not fleet then return nil, open_error, open_code end
  local ticket = (request.headers.authorization or ""):match "^Bearer (%S+)$"
  local body = decode_body(request)
  local status = type(body.about) == "table" and body.about or nil
  local daemon, new_ticket, code, has_ended = enrolment.accept_report(fleet, request.params.name, ticket or "", {
    about = status, hello = body.hello == true,
    process = type(body.process) == "string" and body.process:sub(1, PROCESS_ID_LENGTH_MAX) or nil,
  })
  if not daemon then return nil, new_ticket, code end
  body.about = nil
  local accepts_failed_records = daemon.about and daemon.about.takes_failed
  local labels = next(daemon.labels) and daemon.labels or NO_LABELS
  return { name = daemon.name, labels = labels, takes_failed = accepts_failed_records }, body, new_ticket, has_ended
end

-- Makes an empty map encode as a JSON object. A plain empty table would be encoded as an array.
local function as_json_object(map) return next(map) and map or setmetatable({}, {}) end

-- Builds the response to a poll. `daemon_digest` identifies the desired state that the daemon already has.
local function poll_response(self, daemon, daemon_digest, ticket)
  local definitions, digest = self.fleet.desired_state:workflows_for(daemon)
  if digest == daemon_digest then
    local requests <const> = self.remote_commands:take_requests(daemon.name)
    return daemon_response(ticket, { known = digest, asks = requests, nodes = self.nodes })
  end
  local failed_records = daemon.takes_failed and failed_record_handover.next_page(self.fleet, definitions)
  if failed_records then return daemon_response(ticket, { known = daemon_digest, failed = failed_records }) end
  local signatures, message, code = definition_recovery.sign_all(self.fleet, definitions)
  if not signatures then return error_response.new(code, message) end
  return daemon_response(ticket, {
    known = digest, definitions = as_json_object(definitions), seals = as_json_object(signatures),
    asks = self.remote_commands:take_requests(daemon.name), nodes = self.nodes,
  })
end

--- Sends the response now. Further calls have no effect.
function PendingLongPoll:complete()
  if not self.link.held_polls[self] then return end
  self.link.held_polls[self] = nil
  self.reply(function() return poll_response(self.link, self, self.known) end)
end

--- Discards the poll, because the daemon has disconnected.
function PendingLongPoll:cancel()
  self.link.held_polls[self] = nil
  self.link.remote_commands:detach_poll(self.name, self)
end

-- Defers the response until something changes, a command for the daemon arrives, or `hold_ms` expires.
local function hold_poll(self, daemon, daemon_digest, hold_ms)
  return {
    later = function(reply)
      local held_poll <const> = setmetatable({
        name = daemon.name, labels = daemon.labels, takes_failed = daemon.takes_failed, link = self,
        known = daemon_digest, due_ms = loop.now_ms() + hold_ms, reply = reply,
      }, PendingLongPoll)
      self.held_polls[held_poll] = true
      self.remote_commands:attach_poll(held_poll.name, held_poll)
      schedule_timer(self)
      return function() held_poll:cancel() end
    end,
  }
end

---@param request myco.http.request
---@return myco.http.answer
function DaemonEndpoints:handle_poll(request)
  local daemon, body, new_ticket, is_ticket_expired = authenticate_daemon(self, request)
  if not daemon then return error_response.new(new_ticket, body) end
  if is_ticket_expired then return daemon_response(new_ticket, { has_ended = true }) end
  if body.gives then
    local ok, message, code = definition_recovery.restore(self.fleet, body.gives, daemon.name)
    return ok and json_response { received = true } or error_response.new(code, message)
  end
  local missing_workflows = definition_recovery.find_missing(self.fleet, body.has)
  if missing_workflows[1] then return daemon_response(new_ticket, { lacks = missing_workflows }) end
  local should_hold_briefly = body.is_brief or self.fleet.desired_state:has_open_rollout(daemon)
  local _, digest = self.fleet.desired_state:workflows_for(daemon)
  if new_ticket or self.remote_commands:needs_response(daemon.name) or digest ~= body.known then
    return poll_response(self, daemon, body.known, new_ticket)
  end
  return hold_poll(self, daemon, digest, should_hold_briefly and HOLD_BRIEFLY_MS or HOLD_MS)
end

--- Stores the checkpoint of a workflow that runs on a single daemon, so that another daemon can resume from it.
---@param request myco.http.request
---@return myco.http.answer
function DaemonEndpoints:handle_receipt(request)
  local daemon, body, error_code = authenticate_daemon(self, request)
  if not daemon then return error_response.new(error_code, body) end
  if type(body.workflow) ~= "string" or math.type(body.epoch) ~= "integer" or type(body.kept) ~= "string" then
    return error_response.new("EINVAL",
      "invalid checkpoint from a daemon: the fields 'workflow', 'epoch' and 'kept' are required")
  end
  local ok, message, code = self.fleet:store_receipt(body.workflow, {
    daemon = daemon.name, epoch = body.epoch, kept = body.kept, has_left = body.has_left == true,
    failed_ms = math.tointeger(body.failed_ms),
  })
  if not ok then return error_response.new(code, message) end
  return json_response { received = true }
end

--- Handles the upload or the confirmation of the failed records of a workflow that moves to another daemon.
---@param request myco.http.request
---@return myco.http.answer
function DaemonEndpoints:handle_failed_records(request)
  local daemon, body, error_code = authenticate_daemon(self, request)
  if not daemon then return error_response.new(error_code, body) end
  if type(body.workflow) ~= "string" then
    return error_response.new("EINVAL", "cannot store failed records: the field 'workflow' is required")
  end
  local handle = type(body.took) == "table" and failed_record_handover.confirm_page or failed_record_handover.store_page
  local was_received, message, code = handle(self.fleet, daemon, body)
  if was_received == nil then return error_response.new(code, message) end
  return json_response { received = was_received }
end

---@param node myco.node
---@return control.link
function M.new(node) return setmetatable({ node = node, held_polls = {} }, DaemonEndpoints) end

return M
