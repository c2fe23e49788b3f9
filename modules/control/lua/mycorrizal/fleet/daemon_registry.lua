-- The fleet: the cluster's registry of daemons, which are remote machines that run its workflows. The state is in the
-- durable septum `_fleet`, so all control nodes are interchangeable:
--
--     "secret"             authenticates definitions that daemons send back; see definition_recovery.lua
--     "invitation HASH"    { labels =, uses =, … }; see invitations.lua
--     "daemon NAME"        { labels =, ticket = HASH, next = HASH, ends =, about = its last status report, … }
--     "workflow NAME"      { daemon = NAME, epoch =, … }: the owner of a singleton workflow; see assignment.lua
--     "rollout NAME"       { version =, state =, … }: the progress of a new version; see rollout.lua
--
-- A daemon authenticates with a ticket, which is renewed on each connection and before it expires; see credential.lua.

local assignment <const> = require "mycorrizal.fleet.assignment"
local coordinator <const> = require "mycorrizal.fleet.coordinator"
local core <const> = require "mycorrizal.core"
local credential <const> = require "mycorrizal.daemon.credential"
local daemon_view <const> = require "mycorrizal.fleet.daemon_view"
local definition_published <const> = require "mycorrizal.workflow.definition.published"
local desired_state <const> = require "mycorrizal.fleet.desired_state"
local fleet_rollout <const> = require "mycorrizal.fleet.rollout"
local loop <const> = require "mycorrizal.io.loop"
local remote_commands <const> = require "mycorrizal.fleet.remote_commands"

local M <const> = {}

local FLEET_SEPTUM <const>, SEPTUM_OPTIONS <const> = "_fleet", { kind = "durable", hyphae = 4 }

---@class myco.fleet
---@field node myco.node
---@field desired_state myco.fleet.desired_state? set by watch_desired_state()
---@field septum myco.septum
---@field published myco.workflow.published
---@field secret string? cached by definition_recovery.lua
local Fleet <const> = {}
Fleet.__index = Fleet

local function now_ms() return math.floor(loop.wall_ms()) end

--- Returns whether `secret` is a ticket of the named daemon (even an expired one), or an invitation token.
---@param name string
---@param secret string
---@return boolean
function Fleet:is_valid_secret(name, secret)
  local hash <const> = core.digest(secret)
  local daemon <const> = self.septum:get("daemon " .. name)
  return credential.validate_ticket(daemon, hash, now_ms()) ~= nil or self.septum:get("invitation " .. hash) ~= nil
end

--- Returns the daemon's entry if the ticket is valid. Unlike enrolment.accept_report(), it does not update the entry.
---@param name string
---@param ticket string
---@return table?
---@return string? message
---@return string? code
function Fleet:authenticate(name, ticket)
  local daemon, message, code = self.septum:get("daemon " .. name)
  if not daemon and code then return nil, tostring(message), code end
  local ticket_state = credential.validate_ticket(daemon, core.digest(ticket), now_ms())
  if ticket_state == "good" then return daemon end
  return nil, ticket_state and credential.EXPIRED_MESSAGE or "authentication failed: this is not the daemon's current "
    .. "credential", "EDENIED"
end

--- Starts tracking the desired state, and joins the coordinator election. Calls `on_change` whenever the workflows of
--- some daemon may have changed.
---@param on_change fun()
---@return true?
---@return string? message
---@return string? code
function Fleet:watch_desired_state(on_change)
  local desired, fleet_coordinator, message, code
  desired, message, code = desired_state.new_watching(self.septum, self.published, function()
    if fleet_coordinator then fleet_coordinator:request_run() end
    on_change()
  end, self.node)
  if not desired then return nil, message, code end
  fleet_coordinator, message, code = coordinator.start(self.node, self.septum, desired)
  if not fleet_coordinator then return nil, message, code end
  self.desired_state = desired
  return true
end

--- Stores the positions that the daemon which owns a workflow reports. A report from a former owner is ignored.
---@param workflow string
---@param receipt { daemon: string, epoch: integer, kept: string, has_left: boolean, failed_ms: integer? }
---@return true?
---@return string? message
---@return string? code
function Fleet:store_receipt(workflow, receipt)
  local _, message, code = self.septum:update("workflow " .. workflow, function(owner)
    return assignment.apply_receipt(owner, receipt)
  end)
  if code then return nil, tostring(message), code end
  return true
end

--- Moves a single-daemon workflow to the daemon `name`. Unless forced, waits for the old daemon's final positions.
---@param workflow string
---@param name string
---@param is_forced boolean?
---@return myco.assignment?
---@return string? message
---@return string? code
function Fleet:move_workflow(workflow, name, is_forced)
  local daemon, message, code = self.septum:get("daemon " .. name)
  if not daemon or daemon.revoked then
    return nil, code and message or ("the daemon %s does not exist"):format(name), code or "ENOTFOUND"
  end
  local owner
  owner, message, code = self.septum:update("workflow " .. workflow, function(previous)
    return assignment.start_manual_move(previous, name, is_forced, now_ms())
  end)
  if not owner then return nil, tostring(message), code end
  return owner
end

--- Creates the rollout of a workflow's next version. Call it before that version is published.
---@param publication myco.workflow.publication The current version.
---@param next_version { on: table<string, any>?, near: boolean? }
---@param options { to: string?, at_once: boolean? }
---@return myco.rollout?
---@return string? message
---@return string? code
function Fleet:create_rollout(publication, next_version, options)
  local rollout_options = { to = options.to, at_once = options.at_once, now_ms = now_ms() }
  local rollout, message, code = self.septum:update("rollout " .. publication.name, function(previous)
    return fleet_rollout.new(publication, previous, next_version, rollout_options)
  end)
  if not rollout then return nil, tostring(message), code end
  return rollout
end

--- Restarts the rollout of the current version, or with `at_once` releases that version to all daemons.
---@param name string
---@param options { to: string?, at_once: boolean? }
---@return myco.rollout?
---@return string? message
---@return string? code
function Fleet:retry_rollout(name, options)
  local publication, message, code = self.published:get(name)
  if not publication then return nil, message, code end
  local rollout_options, is_current = { to = options.to, at_once = options.at_once, now_ms = now_ms() }, false
  local rollout
  rollout, message, code = self.septum:update("rollout " .. name, function(previous)
    is_current = previous ~= nil and previous.version == publication.version
    return is_current and fleet_rollout.retry(previous, publication, rollout_options) or nil
  end)
  if code then return nil, tostring(message), code end
  if not is_current then
    return nil, ("cannot roll back version %d of %s: there is no earlier version for daemons to return to"):format(
      publication.version, name), "ENOTFOUND"
  end
  return rollout
end

--- Returns the version that the daemons run because the rollout of `publication` was rolled back, or else nil.
---@param publication myco.workflow.publication
---@return myco.workflow.publication?
---@return string? message
---@return string? code
function Fleet:restored_version(publication)
  local rollout <const>, message <const>, code <const> = self.septum:get("rollout " .. publication.name)
  if not rollout and code then return nil, message, code end
  return rollout and rollout.state == "back" and rollout.version == publication.version and rollout.before or nil
end

--- Returns the rollouts of the current versions, sorted by workflow name.
---@return { name: string, rollout: myco.rollout }[]
function Fleet:rollouts()
  local current_rollouts = {}
  for key, rollout in self.septum:scan "rollout " do
    local name = key:sub(#"rollout " + 1)
    local publication = self.published:get(name)
    local is_current = publication ~= nil and publication.version == rollout.version
    if is_current then current_rollouts[#current_rollouts + 1] = { name = name, rollout = rollout } end
  end
  table.sort(current_rollouts, function(a, b) return a.name < b.name end)
  return current_rollouts
end

--- Returns the name of the most recently seen daemon that has these labels.
---@param labels table<string, any>
---@return string?
function Fleet:find_daemon(labels)
  local latest_daemon
  for _, daemon in self.septum:scan "daemon " do
    local is_eligible = not daemon.revoked and desired_state.labels_match(labels, daemon.labels)
    if is_eligible and (not latest_daemon or daemon.seen_ms > latest_daemon.seen_ms) then latest_daemon = daemon end
  end
  return latest_daemon and latest_daemon.name
end

--- Returns a daemon that runs the workflow, or nil if the workflow does not run on daemons.
---@param workflow string
---@return string?
function Fleet:daemon_running(workflow)
  local publication = self.published:get(workflow)
  if not publication or not publication.on then return nil end
  local owner = not publication.near and self.septum:get("workflow " .. workflow)
  return owner and owner.daemon or self:find_daemon(publication.on)
end

--- Returns all daemons that report the workflow, or else the daemon that should run it.
---@param workflow string
---@return string[]
function Fleet:daemons_running(workflow)
  local names = {}
  for _, daemon in ipairs(self:list_daemons()) do
    for _, item in ipairs(daemon.state ~= "revoked" and daemon.workflows or {}) do
      if item.name == workflow then names[#names + 1] = daemon.name end
    end
  end
  return names[1] and names or { self:daemon_running(workflow) }
end

--- Runs a `pulse` command on a daemon, through the control node that it is connected to. The daemon may deny it.
---@param name string
---@param request { what: string, args: table, flags: table, rights: string[]? }
---@param on_item fun(item: table)? Receives each item that the command emits before its result.
---@return table? result
---@return string? message
---@return string? code EUNAVAILABLE if the daemon is offline.
function Fleet:call_daemon(name, request, on_item)
  local daemon, message, code = self.septum:get("daemon " .. name)
  if not daemon and code then return nil, tostring(message), code end
  if not daemon then return nil, ("the daemon %s does not exist"):format(name), "ENOTFOUND" end
  if daemon.revoked then return nil, ("the daemon %s was revoked"):format(name), "EUNAVAILABLE" end
  if daemon.about and not daemon.about.answers then
    return nil, ("the daemon %s runs an older version that does not support remote requests: upgrade it"):format(name),
      "ENOTSUP"
  end
  local command_relay
  command_relay, message, code = remote_commands.for_node(self.node)
  if not command_relay then return nil, message, code end
  return command_relay:run_on_daemon(daemon, request, on_item or function() end)
end

--- Returns a description of each daemon (see daemon_view.lua), sorted by name.
---@return table[]
function Fleet:list_daemons()
  local daemons, nodes = {}, daemon_view.node_names(self)
  for _, daemon in self.septum:scan("daemon ") do daemons[#daemons + 1] = daemon_view.describe(self, daemon, nodes) end
  table.sort(daemons, function(a, b) return a.name < b.name end)
  return daemons
end

--- Revokes a daemon's credentials and disconnects it. Its workflows keep running until it is stopped on its machine.
---@param name string
---@return true?
---@return string? message
---@return string? code
function Fleet:revoke(name)
  local revoked_daemon, message, code = self.septum:update("daemon " .. name, function(daemon)
    if not daemon then return nil end
    daemon.revoked, daemon.ticket, daemon.next, daemon.ends = true, nil, nil, nil
    return daemon
  end)
  if not revoked_daemon then
    return nil, code and tostring(message) or ("the daemon %s does not exist"):format(name), code or "ENOTFOUND"
  end
  return remote_commands.interrupt_poll(self.node, revoked_daemon)
end

---@param node myco.node A node that is ready.
---@return myco.fleet?
---@return string? message
---@return string? code
function M.open(node)
  local septum, message, code = node.mycel:septum(FLEET_SEPTUM, SEPTUM_OPTIONS)
  if not septum then return nil, message, code end
  local published_store
  published_store, message, code = definition_published.open(node)
  if not published_store then return nil, message, code end
  local self = setmetatable({ node = node, septum = septum, published = published_store }, Fleet)
  return self
end

return M
