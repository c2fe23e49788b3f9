-- A runner: a thread that runs some of a node's workflows. runner_pool.lua starts it, and exchanges these messages:
--
--     receives { verb = "configure", stalled_after_ms = }: before any workflow is added
--              { verb = "add", file =, connections = }   { verb = "leave" }
--              { verb = "follow", reach =, share =, of =, own =, connections = }: run a share of the published
--              workflows
--              { verb = "start"|"restart"|"resync"|"stop"|"pause"|"show"|"add_tap"|"remove_tap", name =, id =, with = }
--              { verb = "hurry" }: a client is polling, so report more often
--     sends    { workflows = { status, … } }   { id =, answer = } or { id =, message =, code = }
--              { viewer =, seen = }: a sampled record for a viewer
--              { blocked_at = }: the file and line of Lua code that has blocked this thread for 10 s

local backlog_gc <const> = require "mycorrizal.connector.backlog_gc"
local core <const> = require "mycorrizal.core"
local definition_origin <const> = require "mycorrizal.workflow.definition.origin"
local definition_published <const> = require "mycorrizal.workflow.definition.published"
local lifecycle <const> = require "mycorrizal.workflow.supervisor.lifecycle"
local loop <const> = require "mycorrizal.io.loop"
local node_module <const> = require "mycorrizal.node"
local permissions <const> = require "mycorrizal.workflow.definition.permissions"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local task <const> = require "mycorrizal.task"

local REPORT_INTERVAL_MS <const> = 1000
-- A client that polls sends "hurry", after which reports use FAST_INTERVAL_MS for the next FAST_PERIOD_MS.
local FAST_INTERVAL_MS <const>, FAST_PERIOD_MS <const> = 100, 2500
-- Pause 9 times as long as a report took, so that reports use at most 10% of the time.
local REPORT_PAUSE_FACTOR <const> = 9
local NODE_READY_TIMEOUT <const> = "1h"

---@class myco.workflow.runner
---@field node myco.node
---@field supervisors myco.workflow.supervisor[]
---@field pause_marks myco.septum? Holds { paused = true } under the name of each workflow that is paused on all nodes.
---@field paused table<string, boolean>
---@field private send fun(message: table)
---@field private fast_until_ms number Reports are sent more often until this time.
---@field private took_ms number The duration of the last report.
---@field private stalled_after_ms number
---@field private cancel_tick fun()?
---@field private stop_review fun()?
---@field private is_leaving boolean?
---@field redirect fun(plan: myco.workflow.plan) Is applied to the workflows that a control plane assigns.
local Runner <const> = {}
Runner.__index = Runner

function Runner:send_statuses()
  local statuses = {}
  for i, supervisor in ipairs(self.supervisors) do statuses[i] = supervisor:status() end
  self.send { workflows = statuses }
end

function Runner:report_periodically()
  local started_ms <const> = loop.now_ms()
  self:send_statuses()
  local now_ms <const>, pause_ms = loop.now_ms(), REPORT_INTERVAL_MS
  -- Use the shorter of the last two report durations, because preemption may have inflated one of them.
  local report_duration_ms <const> = math.min(now_ms - started_ms, self.took_ms)
  self.took_ms = now_ms - started_ms
  if now_ms < self.fast_until_ms then
    pause_ms = math.max(FAST_INTERVAL_MS, math.min(REPORT_PAUSE_FACTOR * report_duration_ms, pause_ms))
  end
  self.cancel_tick = loop.after(pause_ms, function() self:report_periodically() end)
end

function Runner:speed_up_reports()
  local now_ms <const> = loop.now_ms()
  local was_slow <const> = now_ms >= self.fast_until_ms
  self.fast_until_ms = now_ms + FAST_PERIOD_MS
  if not was_slow or self.is_leaving then return end
  self.cancel_tick()
  self:report_periodically()
end

function Runner:apply_stored_pause_state(name, pause_mark)
  self.paused[name] = type(pause_mark) == "table" and pause_mark.paused or nil
  for _, supervisor in ipairs(self.supervisors) do
    if supervisor.name == name then supervisor:wake() end
  end
end

function Runner:watch_pause_states()
  local pause_septum, message, code = state_store.open_septum(self.node, "workflows")
  if not pause_septum then return nil, message, code end
  local watch
  watch, message, code = pause_septum:watch("", function(event)
    if event.key then self:apply_stored_pause_state(event.key, event.value) end
  end)
  if not watch then return nil, message, code end
  for name, pause_mark in pause_septum:scan() do self:apply_stored_pause_state(name, pause_mark) end
  self.pause_marks = pause_septum
  return true
end

local COMMAND_HANDLERS <const> = {}

local function unpause_workflow(self, supervisor)
  if not self.paused[supervisor.name] then return true end
  local ok, message, code = self.pause_marks:del(supervisor.name)
  if ok == nil then return nil, message, code end
  self:apply_stored_pause_state(supervisor.name)
  return true
end

function COMMAND_HANDLERS.start(self, supervisor)
  local ok, message, code = unpause_workflow(self, supervisor)
  if ok then supervisor:start() end
  return ok, message, code
end

function COMMAND_HANDLERS.restart(self, supervisor, from)
  local start_points, message, code = supervisor:find_start_points(from)
  local ok = start_points ~= nil
  if ok then ok, message, code = unpause_workflow(self, supervisor) end
  if ok then supervisor:restart(from, start_points) end
  return ok or nil, message, code
end

function COMMAND_HANDLERS.resync(self, supervisor, name)
  local ok, message, code = supervisor:request_resync(name)
  if not ok then return nil, message, code end
  return COMMAND_HANDLERS.restart(self, supervisor)
end

function COMMAND_HANDLERS.stop(_, supervisor)
  supervisor:stop()
  return true
end

function COMMAND_HANDLERS.pause(self, supervisor)
  local version, message, code = self.pause_marks:put(supervisor.name, { paused = true })
  if not version then return nil, message, code end
  self:apply_stored_pause_state(supervisor.name, { paused = true })
  return true
end

function COMMAND_HANDLERS.show(_, supervisor)
  return supervisor:detailed_status()
end

function COMMAND_HANDLERS.add_tap(self, supervisor, viewer)
  supervisor.tap:set_viewer(viewer, function(trace) self.send { viewer = viewer, seen = trace } end)
  return true
end

function COMMAND_HANDLERS.remove_tap(_, supervisor, viewer)
  supervisor.tap:set_viewer(viewer, nil)
  return true
end

function Runner:handle_command(message)
  for _, supervisor in ipairs(self.supervisors) do
    if supervisor.name == message.name then
      local reply, err, code = COMMAND_HANDLERS[message.verb](self, supervisor, message.with)
      self:send_statuses()
      return self.send { id = message.id, answer = reply, message = not reply and err or nil, code = code }
    end
  end
  self.send { id = message.id, message = ("the workflow %s does not exist"):format(message.name), code = "ENOTFOUND" }
end

function Runner:add(origin, connections)
  local function is_paused(name) return self.paused[name] end
  local supervisor = lifecycle.new(self.node, origin, connections, is_paused, function()
    if self.cancel_tick then self:send_statuses() end
  end, self.stalled_after_ms)
  self.supervisors[#self.supervisors + 1] = supervisor
  return supervisor
end

function Runner:remove(supervisor)
  supervisor:shut_down()
  for i, other in ipairs(self.supervisors) do
    if other == supervisor then table.remove(self.supervisors, i) end
  end
  self:send_statuses()
end

-- Stops or resumes each workflow whose publisher has lost or regained a permission.
function Runner:recheck_permissions()
  for _, supervisor in ipairs(self.supervisors) do
    if definition_origin.update_block_reason(supervisor.origin) then supervisor:wake() end
  end
end

-- Watches the published workflows, and runs those whose name hashes to this runner, unless configured locally too.
function Runner:follow(request)
  local published_store, message, code = definition_published.open(self.node)
  if not published_store then return nil, message, code end
  local running_by_name = {}
  return published_store:watch_publications(function(name, publication)
    if tonumber(core.hash(name):sub(1, 8), 16) % request.of ~= request.share then return end
    local running_entry = running_by_name[name]
    -- A workflow that selects daemons (`on`) runs here only if the control plane has assigned it to this node.
    if publication and publication.on and not publication.from_control then publication = nil end
    if request.own[name] then
      core.warned("workflow", ("the published workflow %s is ignored on this node, because the node's configuration "
        .. "defines a workflow with the same name: %s"):format(
        name, request.own[name]))
    elseif not publication then
      running_by_name[name] = nil
      if running_entry then task.start(self.remove, self, running_entry.supervisor) end
    else
      local origin = running_entry and running_entry.origin
        or definition_origin.new_published(name, request.reach, self.redirect, self.node)
      local change = definition_origin.apply_publication(origin, publication)
      if running_entry and definition_origin.update_block_reason(origin) then running_entry.supervisor:wake() end
      if permissions.is_revocable(publication) and not self.stop_review and not self.is_leaving then
        self.stop_review = self.node.access.revocation:watch_permissions(function() self:recheck_permissions() end)
      end
      if not change then return end
      if running_entry and change == "leaving" then return running_entry.supervisor:wake() end
      if running_entry then return origin.on_change() end
      running_by_name[name] = { origin = origin, supervisor = self:add(origin, request.connections) }
    end
  end)
end

function Runner:leave(finish)
  local stop_tasks = {}
  self.is_leaving = true
  if self.stop_review then self.stop_review() end
  if self.cancel_tick then self.cancel_tick() end
  for i, supervisor in ipairs(self.supervisors) do stop_tasks[i] = task.spawn(supervisor.shut_down, supervisor) end
  for _, stop_task in ipairs(stop_tasks) do stop_task:join() end
  finish()
end

-- Retries a call until it succeeds, because a new cluster must first elect its leaders.
local function retry_forever(fn, ...)
  local ok, message = fn(...)
  while not ok do
    core.warned("workflow", message .. "; retrying")
    task.sleep(1)
    ok, message = fn(...)
  end
end

local function initialize_runner(self)
  self.node:ready(NODE_READY_TIMEOUT)
  retry_forever(self.watch_pause_states, self)
  self:report_periodically()
end

return function(handle, send, finish, redirect)
  backlog_gc.use_normal_pause()
  core.watch_code(function(location) send { blocked_at = location } end)
  local node <const> = node_module.new(handle, false)
  local self = setmetatable({
    node = node, supervisors = {}, paused = {}, send = send, fast_until_ms = 0, took_ms = 0, redirect = redirect,
  }, Runner)
  local init_task = task.start(initialize_runner, self)
  return function(message)
    if message.verb == "configure" then
      self.stalled_after_ms = message.stalled_after_ms
      return
    end
    task.start(function()
      if message.verb == "leave" then
        init_task:cancel()
        return self:leave(finish)
      end
      init_task:join()
      if message.verb == "add" then
        self:add(definition_origin.from_file(message.file), message.connections)
      elseif message.verb == "follow" then
        retry_forever(self.follow, self, message)
      elseif message.verb == "hurry" then
        self:speed_up_reports()
      else
        self:handle_command(message)
      end
    end)
  end
end
