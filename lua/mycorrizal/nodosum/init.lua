-- Nodosum, coordination: members, elections, policies of the cluster.

local resources <const> = require "mycorrizal.util.session_resources"
local compat <const> = require "mycorrizal.compat"
local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.util.unknown_options"
local leader_work <const> = require "mycorrizal.nodosum.leader_work"
local lock <const> = require "mycorrizal.nodosum.lock"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local util_handler <const> = require "mycorrizal.util.handler"

local M <const> = {}

local check_handlers <const> = known("campaign", { "on_gained", "on_lost" }, { "on_change" })
local check_campaign <const> = known("campaign", {}, { "priority", "labels", "cooldown" })
local check_transfer <const> = known("transfer_leader", {}, { "timeout" }, {})
local check_sync <const> = known("sync", {}, { "timeout" })
local check_remove <const> = known("remove", {}, { "force", "timeout" }, {})
local check_drain <const> = known("drain", {}, { "undo", "timeout" }, {})
local check_set_lease <const> = known("set_lease", {}, { "timeout" }, {})
local check_look <const> = known("a nodosum query", { "linearizable" }, { "timeout" })

--- Membership, elections, locks and policies, available as `node.nodosum`.
---@class myco.nodosum
---@field private node myco.node
local Nodosum <const> = {}
Nodosum.__index = Nodosum
Nodosum.__tostring = function() return "nodosum" end

--- The state of an election, as one candidate sees it.
---@class myco.election_state
---@field name string Name of the election.
---@field held boolean True if this node is the leader.
---@field epoch integer A number that increases with every change of leader. Use it as a fencing token.
---@field leader string Name of the leader, or "" if no leader is known.

--- A candidacy in an election, as `nodosum:campaign()` returns it.
---@class myco.election
---@field name string Name of the election.
---@field state myco.election_state Last known state of the election.
---@field private handle userdata?
---@field private work myco.task? of on_gained
---@field private has_resigned boolean?
---@field private stop_timer fun()?
local Election <const> = { reports_leaders = true }
compat.add_field_aliases("election.", Election)
Election.__tostring = function(self) return ("election of %s"):format(self.name) end

-- ── Elections ──

-- The resource can be released before the task starts. Then only a candidate's loss of leadership is still reported.
local function start(resource, handler, state)
  return handler and util_handler.start(resource, function()
    if resource.handle or state.held == false then util_handler.notify(resource, handler, state) end
  end)
end

-- A leader whose work has failed would lead and do nothing. So it withdraws, and is a candidate again after a delay.
local function step_down(election, delay_ms)
  core.release(election.handle)
  election.handle, election.has_resigned = nil, true
  election:report_lost()
  election.stop_timer = loop.after(delay_ms, function()
    if not core.is_open(election.node.handle) then return end
    local handle <const>, message <const> = election.enter()
    election.handle, election.has_resigned = handle, nil
    if not handle then core.report(("%s: cannot become a candidate again: %s"):format(election, message)) end
  end)
end

-- Returns the tasks that it has started for on_lost and on_change.
local function on_state(election, state)
  if state.held and election.has_resigned then return end -- The node's thread sent this before the resignation.
  local before, handlers, loss_handler = election.state, election.handlers, nil
  election.state = state
  if state.held then election.held_epoch = state.epoch end
  if state.held and not before.held then
    election.work = handlers.on_gained and leader_work.start(election, state, step_down)
  elseif before.held and not state.held then
    if election.work then election.work:cancel() end
    election.work = nil
    loss_handler = start(election, handlers.on_lost, state)
  end
  return loss_handler, start(election, handlers.on_change, state)
end

--- Reports the leadership as lost if this node has it, and returns the tasks of the handlers.
---@private
---@return myco.task? on_lost
---@return myco.task? on_change
function Election:report_lost()
  if not self.state.held then return nil end
  return on_state(self, { name = self.name, held = false, epoch = self.state.epoch, leader = "" })
end

-- Formats { zone = "a" } as "zone=a", sorted by label name.
local function label_text(labels)
  if not labels then return nil end
  local words = {}
  for name, label in pairs(labels) do
    local word = ("%s=%s"):format(name, tostring(label))
    if word:find("[,%s]") or tostring(name):find("=") then
      error(("campaign: '%s' is not a valid label"):format(word), 3)
    end
    words[#words + 1] = word
  end
  table.sort(words)
  return table.concat(words, ",")
end

--- Makes this node a candidate in the election `name`. When the node becomes the leader, on_gained(state) runs as a
--- task. If it fails, the node gives up the leadership, and waits from 250 ms to a minute to be a candidate again.
--- When the node loses the leadership, the on_gained task is cancelled, and on_lost(state) runs. This also happens if a
--- reload closes the campaign, and the script's next start() then waits up to 5 s for on_lost. on_change(state)
--- runs when the leader changes, but not for a leadership that this node has already resigned. The callbacks' `state`
--- argument describes the leadership, and you can pass it to other operations as a fencing token.
--- The options `priority` and `labels` are passed to the election policy.
--- Candidates with a higher `priority` are preferred (default: 0). The option `labels` overrides the node's labels for
--- this election. The option `cooldown` sets how long a node that has lost the leadership waits before it becomes a
--- candidate again (default: no wait).
---@param name string The name of the election.
---@param handlers table<"on_gained"|"on_lost"|"on_change", fun(state: myco.election_state)>? The callbacks to run
--- when the leadership changes.
---@param options { priority: integer?, labels: table<string, any>?, cooldown: number|string? }? Options of the
--- candidacy, which are described above.
---@return myco.election?
---@return string? message
---@return string? code
function Nodosum:campaign(name, handlers, options)
  handlers, options = handlers or {}, options or {}
  if type(handlers) ~= "table" then error("campaign: the handlers must be a table, such as { on_gained = fn }", 2) end
  check_handlers(handlers)
  check_campaign(options)
  local election = setmetatable({ node = self.node, name = name, handlers = handlers, held_epoch = 0 }, Election)
  election.state = { name = name, held = false, epoch = 0, leader = "" }
  local priority <const>, labels <const> = options.priority, label_text(options.labels)
  local cooldown_ms <const> = text.optional_ms(options, "cooldown")
  election.enter = function()
    return core.campaign(
      self.node.handle, name, priority, labels, cooldown_ms, function(state) on_state(election, state) end)
  end
  local handle, message, code = election.enter()
  if not handle then return nil, message, code end
  election.handle = handle
  return resources.track(election)
end

--- Gives up the leadership and withdraws the candidacy. The task that runs the on_gained callback is cancelled first.
function Election:resign()
  resources.untrack(self)
  if self.work then self.work:cancel() end
  if self.handle then core.release(self.handle) end
  if self.stop_timer then self.stop_timer() end
  self.work, self.handle, self.has_resigned = nil, nil, true
  self.state = { name = self.name, held = false, epoch = self.state.epoch, leader = "" }
end

--- Reports a leadership as lost, and resigns. If on_gained itself closes the node, only its child tasks are cancelled.
---@private
function Election:on_node_close()
  local closer <const> = task.current() --[[@as myco.task]]
  if self.work and self.work.children[1] == closer then
    for _, child in ipairs(closer.children) do child:cancel() end
    self.work = nil
  end
  self:report_lost()
  self:resign()
end

--- An alias of `election:resign()`.
Election.close = Election.resign
Election.__close = Election.resign

--- An observer of elections, as `nodosum:observe()` returns it.
---@class myco.observer
---@field private name string
---@field private handle userdata?
local Observer <const> = { reports_leaders = true }
Observer.__index = Observer
Observer.__tostring = function(self) return ("observer of %s"):format(self.name) end

--- Calls handler(leadership) in a task, first with the current leader and then after every change. The argument is a
--- table with the election's `name`, its `leader`, the leader's `epoch`, and the `reason` for the change. The parameter
--- `name` is the name of one election, or a prefix pattern such as "jobs.*".
---@param name string The name of the election.
---@param handler fun(leadership: table) The function to call with the current leader, and after each change.
---@return myco.observer?
---@return string? message
---@return string? code
function Nodosum:observe(name, handler)
  local observer <const> = setmetatable({ node = self.node, name = name, handler = handler }, Observer)
  local handle, message, code = core.observe(self.node.handle, name, function(duty) start(observer, handler, duty) end)
  if not handle then return nil, message, code end
  observer.handle = handle
  return resources.track(observer)
end

--- Stops the observer.
function Observer:close()
  resources.untrack(self)
  if self.handle then core.release(self.handle) end
  self.handle = nil
end

Observer.__close = Observer.close

--- Transfers the leadership of the election `name` to the candidate on the node `to`.
---@param name string The name of the election.
---@param to string The node that becomes the leader.
---@param options { timeout: number|string? }? `timeout` is the time limit, in seconds or as a string such as "5s".
---@return true?
---@return string? message
---@return string? code
function Nodosum:transfer_leader(name, to, options)
  check_transfer(options)
  return task.await(core.hand_over, self.node.handle, name, to, text.optional_ms(options, "timeout"))
end

-- ── Locks ──

--- Acquires a lock, waiting if necessary: local lock <close> = assert(nodosum:lock("import", { wait = "2s" })).
--- With wait = 0, the call fails immediately if the lock is taken. The callback on_lost(lock) runs if the node loses
--- the lock because its lease has expired. Locks are not re-entrant: a task that already holds the lock gets EBUSY.
--- Pass the lock as a fencing token to the operations that it protects: septum:put(key, value, { fence = lock }).
---@param name string The name of the lock.
---@param options { wait: number|string?, on_lost: fun(lock: myco.lock)? }? `wait` is the maximum time to wait (default:
--- the node's timeout). `on_lost` is called if the node loses the lock.
---@return myco.lock?
---@return string? message
---@return string? code
function Nodosum:lock(name, options)
  return lock.lock(self.node, name, 1, options)
end

--- Acquires one permit of a semaphore. `permits` is the total number of permits. Apart from allowing several holders, a
--- semaphore works like nodosum:lock(). All callers that use the same name must pass the same number of permits.
---@param name string The name of the semaphore.
---@param permits integer The maximum number of concurrent holders.
---@param options { wait: number|string?, on_lost: fun(lock: myco.lock)? }? `wait` is the maximum time to wait (default:
--- the node's timeout). `on_lost` is called if the node loses the permit.
---@return myco.lock?
---@return string? message
---@return string? code
function Nodosum:semaphore(name, permits, options)
  return lock.lock(self.node, name, permits, options)
end

--- Returns a barrier for `parties` participants. For example, nodosum:barrier("start", 3):enter { wait = "1m" }
--- returns once three participants have entered. The barrier's leave() method waits until all participants have left.
---@param name string The name of the barrier.
---@param parties integer The number of participants that must enter the barrier.
---@return myco.barrier
function Nodosum:barrier(name, parties)
  return lock.barrier(self.node, name, parties)
end

--- Returns the locks and barriers in use, as a list. Each entry has a `name` and a `kind` ("lock" or "barrier"). For a
--- lock, `permits` is the maximum number of holders. `holders` lists each holder's `node`, `epoch` and fencing token
--- (`fence`). `waiters` lists the names of the waiting nodes.
---@return table[]?
---@return string? message
---@return string? code
function Nodosum:locks() return self.node:inspect("locks") end

-- ── Cluster state ──

--- Waits until this node has applied all Raft log entries that were committed before the call. After the call, reads of
--- the cluster's state, such as its members and leaders, include every change that was made before the call. The call
--- works by writing a marker entry to the Raft log, so it does not depend on the accuracy of clocks.
---@param options { timeout: number|string? }? `timeout` is the time limit, in seconds or as a string such as "5s".
---@return true?
---@return string? message
---@return string? code
function Nodosum:sync(options)
  check_sync(options)
  return task.await(core.sync, self.node.handle, text.optional_ms(options, "timeout"))
end

--- Sets the minimum length of node leases for the whole cluster, from 50ms to 60s.
---@param lease number|string The minimum lease duration, in seconds or as a string such as "300ms".
---@param options { timeout: number|string? }? `timeout` is the time limit, in seconds or as a string such as "5s".
---@return integer? ms the lease duration in milliseconds that the cluster uses, which is longer than `lease` if the
--- network is too slow for that value
---@return string? message
---@return string? code
function Nodosum:set_lease(lease, options)
  check_set_lease(options)
  return task.await(core.set_lease, self.node.handle, text.duration_ms(lease, "lease"),
    text.optional_ms(options, "timeout"))
end

--- Permanently removes a member, given by name or ID. Unless you set the option `force`, the member must be down and
--- must not hold the last replica of any data.
---@param member string The member's name or ID.
---@param options { force: boolean?, timeout: number|string? }? Set `force` to remove a member that is running or holds
--- the last replica of some data. `timeout` is the time limit of the call.
---@return true?
---@return string? message
---@return string? code
function Nodosum:remove(member, options)
  check_remove(options)
  local force = options and options.force or false
  return task.await(core.remove, self.node.handle, member, force, text.optional_ms(options, "timeout"))
end

--- Starts to drain a running member: its data and its role as a Raft voter move to other nodes. The option `undo`
--- cancels the drain, so that the member can hold data and vote again.
---@param member string Name or ID of the member.
---@param options { undo: boolean?, timeout: number|string? }? Set `undo` to cancel the drain. `timeout` is the time
--- limit of the call.
---@return string? id the member's ID
---@return string? message
---@return string? code
function Nodosum:drain(member, options)
  check_drain(options)
  local undo = options and options.undo or false
  return task.await(core.drain, self.node.handle, member, undo, text.optional_ms(options, "timeout"))
end

-- A node's view may be stale. A sync brings it up to date.
local function look(self, topic, options)
  check_look(options)
  if options and options.linearizable then
    local ok, message, code = self:sync { timeout = options.timeout }
    if not ok then return nil, message, code end
  end
  return self.node:inspect(topic)
end

--- Returns the members, as a list. Each member has a `name`, `id`, `addr`, `labels` and `state` ("alive", "suspect",
--- "dead" or "left"). `generation` is a counter that increases each time the member starts. `role` is its role in the
--- Raft group, such as "voter" or "standby". `self` is true for this node.
---@param options { linearizable: boolean?, timeout: number|string? }? With `linearizable = true`, the call first waits
--- until this node has applied all committed cluster changes, so that the result is up to date.
---@return table[]?
---@return string? message
---@return string? code
function Nodosum:members(options)
  return look(self, "members", options)
end

--- Returns the elections, as a list. Each entry has the election's `name`, its `leader` and the leader's `epoch`.
--- `held_here` is true if this node is the leader.
---@param options { linearizable: boolean?, timeout: number|string? }? With `linearizable = true`, the call first waits
--- until this node has applied all committed cluster changes, so that the result is up to date.
---@return table[]?
---@return string? message
---@return string? code
function Nodosum:leaders(options)
  local leaders, message, code = look(self, "leaders", options)
  if not leaders then return nil, message, code end
  for _, leader in ipairs(leaders) do leader.name = leader.subsystem end
  return leaders
end

--- Transfers the Raft leadership from this node to another voter, and returns once the transfer has started. If this
--- node is not the leader, fails with ENOTLEADER and a message that names the leader.
---@param to string? Name of a voter. (default: the voter with the longest log)
---@return true?
---@return string? message
---@return string? code
function Nodosum:transfer_raft_leader(to)
  return core.lead_transfer(self.node.handle, to)
end

-- ── Gossip keys ──

--- Returns the gossip encryption keys as a list. Each entry has the key's `id`, and the `version` of the cluster's list
--- of keys. The field `seals` is true for the key that currently encrypts gossip messages. The key that currently
--- encrypts is listed first. The secret keys themselves are never returned.
---@return table[]?
---@return string? message
---@return string? code
function Nodosum:gossip_keys() return self.node:inspect("keys") end

--- Changes the gossip keys on all nodes, and returns once the change has started. To rotate keys, "install" the new
--- key, "use" it by its ID, and then "remove" the old key by its ID.
---@param verb "install"|"use"|"remove" The step of the key rotation.
---@param key string The new key for "install", and otherwise the ID of a key.
---@return true?
---@return string? message
---@return string? code
function Nodosum:gossip_keys_change(verb, key)
  return core.keys_change(self.node.handle, verb, key)
end

require("mycorrizal.nodosum.features")(Nodosum)
require("mycorrizal.nodosum.policies")(Nodosum)
compat.add_function_aliases("nodosum:", Nodosum)

--- Creates `node.nodosum`.
---@param node myco.node
---@return myco.nodosum
function M.new(node)
  return setmetatable({ node = node }, Nodosum)
end

return M
