-- Manages a node's workflows from the node's own Lua state. The workflows run on separate threads (runners), so that
-- none of them can block the node long enough to lose a lease. The configuration is:
--
--     workflows = { "orders.lua", "users.lua", published = "connections", runners = 2, stop = "1m",
--                   stalled_after = "1m" }
--
-- `published` selects the published workflows that may run here: those that use only the node's named connections
-- ("connections"), all of them ("any"), or none ("none", the default).

local core <const> = require "mycorrizal.core"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local loop <const> = require "mycorrizal.io.loop"
local named_connections <const> = require "mycorrizal.workflow.definition.named_connections"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local RUNNERS_MAX <const> = 64
local DEFAULT_STOP_TIMEOUT <const> = "30s"
local DEFAULT_STALLED_AFTER <const> = "15s"
local REPLY_TIMEOUT <const> = "10s"
-- A tick is longer than the interval of a runner's reports, so the timer does not fire while the runner responds.
local SILENCE_MS_MIN <const>, SILENCE_TICK_MS <const> = 15000, 1500
local ACTIVE_STATES <const> = { running = true, stalled = true, stopping = true, waiting = true }
-- If the time between two calls of list() is within this range, a client is assumed to be polling.
local POLL_GAP_MIN_MS <const>, POLL_GAP_MAX_MS <const> = 100, 1500

---@class myco.workflows.runner
---@field handle userdata?
---@field files string[] The configured files that it runs.
---@field workflows table[] The statuses of its last report.
---@field blocked_at string? The file and line of Lua code that has blocked it since that report.
---@field cancel_tick fun()?
---@field has_exited boolean?

---@class myco.workflows The object in node.workflows.
---@field node myco.node
---@field private settings table
---@field private connections myco.workflow.connections
---@field private runner_module string
---@field private runners myco.workflows.runner[]
---@field private pending table<integer, fun(message: table)>
---@field private last_events table<string, string> The last event that was reported for each workflow.
---@field private last_id integer
---@field private viewers table<integer, fun(trace: myco.workflow.record_trace)>
---@field private listed_ms number When list() was last called.
---@field private sped_up_ms number When the runners were last asked to report more often.
---@field private running integer The number of runners that have not exited.
---@field private on_end fun()?
---@field private on_workflow fun(name: string, what: "started"|"stopped"|"failed", why: string?)
local RunnerPool <const> = {}
RunnerPool.__index = RunnerPool

local function config_error(format, ...)
  return nil, "workflows: " .. format:format(...), "EINVAL"
end

--- Validates the configuration section `workflows`. Returns nil without an error if the section is absent.
---@param config any
---@return table? settings
---@return string? message
---@return string? code
function M.parse_config(config)
  if config == nil then return nil end
  local settings = { runners = config.runners or 1, files = {} }
  for key, value in pairs(config) do
    if math.type(key) == "integer" then
      if type(value) ~= "string" then
        return config_error("each workflow must be a file name, not a %s", type(value))
      end
    elseif key ~= "runners" and key ~= "stop" and key ~= "published" and key ~= "stalled_after" then
      return config_error("unknown option %s; valid options: files, published, runners, stalled_after, stop",
        tostring(key))
    end
  end
  if config.published ~= nil and config.published ~= "none" then
    if not named_connections.REACHES[config.published] then
      return config_error("'published' must be 'none', 'connections' or 'any'")
    end
    settings.published = config.published
  end
  if math.type(settings.runners) ~= "integer" or settings.runners < 1 or settings.runners > RUNNERS_MAX then
    return config_error("runners must be an integer from 1 to %d", RUNNERS_MAX)
  end
  local ok, stop_ms = pcall(text.duration_ms, config.stop or DEFAULT_STOP_TIMEOUT)
  if not ok then return config_error("stop: %s", stop_ms) end
  settings.stop_ms = stop_ms
  ok, settings.stalled_after_ms = pcall(text.duration_ms, config.stalled_after or DEFAULT_STALLED_AFTER)
  if not ok then return config_error("stalled_after: %s", settings.stalled_after_ms) end
  if settings.stalled_after_ms <= 0 then return config_error("stalled_after must be greater than 0") end
  local names = {}
  for i, file in ipairs(config) do
    local name = definition_load.name_of(file)
    if names[name] then return config_error("%s and %s define workflows with the same name", names[name], file) end
    names[name], settings.files[i] = file, file
  end
  settings.names = names
  return settings
end

local function event_for_state(state)
  if state == "running" or state == "stalled" then return "started" end
  return (state == "failed" or state == "wrong") and "failed" or "stopped"
end

-- Emits an event for each workflow that has started, stopped or failed since the last report.
function RunnerPool:emit_events(workflows)
  for _, status in ipairs(workflows) do
    local event = event_for_state(status.state)
    if status.state ~= "stopping" and event ~= (self.last_events[status.name] or "stopped") then
      self.last_events[status.name] = event
      self.on_workflow(status.name, event, status.message)
    end
  end
end

-- Returns the statuses of a runner's active workflows, and of the files that it has not finished loading.
local function list_active(self, runner)
  local active <const>, is_loaded <const> = {}, {}
  for _, status in ipairs(runner.workflows) do
    if status.file then is_loaded[status.file] = true end
    if ACTIVE_STATES[status.state] then active[#active + 1] = status end
  end
  for _, file in ipairs(runner.files) do
    active[#active + 1] = not is_loaded[file] and {
      name = definition_load.name_of(file), file = file, node = self.node.name, steps = {}, connections = {},
      records = 0, written = 0, failed = 0, failed_total = 0, bytes = 0,
    } or nil
  end
  return active
end

local function describe_thread(self, runner)
  local names <const> = {}
  for i, status in ipairs(list_active(self, runner)) do names[i] = status.name end
  return names[1] and "the thread of " .. table.concat(names, ", ") or "a thread without running workflows"
end

local function describe_silence(runner)
  local cause <const> = runner.blocked_at and "is blocked by the Lua code at " .. runner.blocked_at
    or "does not respond, probably because of a blocking call in a connector"
  return cause .. ". If that code does not return, fix it and restart the process"
end

-- A stall without a step is one of the whole thread. The runner's next report replaces these statuses.
local function mark_stalled(self, runner)
  local now_ms <const>, reason <const> = math.floor(loop.wall_ms()), describe_silence(runner)
  core.warned("workflow", ("stalled: %s %s"):format(describe_thread(self, runner), reason))
  for _, status in ipairs(list_active(self, runner)) do
    if not status.state then table.insert(runner.workflows, status) end
    status.state, status.message, status.rate = "stalled", "its thread " .. reason, 0
    status.waiting_for, status.is_opening, status.is_retrying = nil, nil, nil
    status.stall = status.stall or { since_ms = now_ms }
    status.since_ms = status.stall.since_ms
  end
end

-- Counts ticks instead of comparing times, so that a pause of the whole process counts as one tick.
local function watch_silence(self, runner, silent_ms)
  if self.is_stopping then return end -- A runner that leaves sends no periodic reports.
  if silent_ms >= math.max(SILENCE_MS_MIN, self.settings.stalled_after_ms) then return mark_stalled(self, runner) end
  runner.cancel_tick = loop.after(SILENCE_TICK_MS, function()
    watch_silence(self, runner, silent_ms + SILENCE_TICK_MS)
  end)
end

local function on_message(self, runner, message)
  if message == nil then -- The runner has exited.
    runner.has_exited = true
    self.running = self.running - 1
    if self.running == 0 and self.on_end then self.on_end() end
  elseif message.workflows then
    self:emit_events(message.workflows)
    runner.workflows, runner.blocked_at = message.workflows, nil
    if runner.cancel_tick then runner.cancel_tick() end
    watch_silence(self, runner, 0)
  elseif message.blocked_at then
    runner.blocked_at = message.blocked_at
    core.warned("workflow", ("%s: Lua code has blocked %s for 10 s"):format(
      runner.blocked_at, describe_thread(self, runner)))
  elseif message.viewer then
    local callback = self.viewers[message.viewer]
    if callback then callback(message.seen) end
  else
    local callback = self.pending[message.id]
    self.pending[message.id] = nil
    if callback then callback(message) end
  end
end

local function open_runner(self)
  local runner = { workflows = {}, files = {} }
  local message, code
  runner.handle, message, code = core.runner(self.node.handle, self.runner_module,
    function(received) on_message(self, runner, received) end)
  if not runner.handle then return nil, message, code end
  self.running = self.running + 1
  return runner
end

--- Starts the runners. The node must be ready.
function RunnerPool:start()
  if self.is_stopping then return end
  local runner_count = self.settings.published and self.settings.runners
    or math.min(self.settings.runners, #self.settings.files)
  core.spare_memory()
  for i = 1, runner_count do
    local runner, message = open_runner(self)
    if not runner then return core.report("workflows: " .. message) end
    self.runners[i] = runner
    core.runner_send(runner.handle, { verb = "configure", stalled_after_ms = self.settings.stalled_after_ms })
  end
  for i, file in ipairs(self.settings.files) do
    local runner <const> = self.runners[(i - 1) % #self.runners + 1]
    table.insert(runner.files, file)
    core.runner_send(runner.handle, { verb = "add", file = file, connections = self.connections })
  end
  if not self.settings.published then return end
  for i, runner in ipairs(self.runners) do
    core.runner_send(runner.handle, {
      verb = "follow", reach = self.settings.published, share = i - 1, of = runner_count, own = self.settings.names,
      connections = self.connections,
    })
  end
end

--- Stops all workflows, and calls `callback` when their positions are stored or the stop timeout expires.
---@param callback fun()
function RunnerPool:stop(callback)
  local cancel_timer, is_finished
  local function finish_stop()
    if cancel_timer then cancel_timer() end
    if not is_finished then loop.defer(callback) end
    is_finished = true
  end
  self.is_stopping = true
  if self.running == 0 then return finish_stop() end
  self.on_end = finish_stop
  cancel_timer = loop.after(self.settings.stop_ms, function()
    for _, runner in ipairs(self.runners) do
      if not runner.has_exited then
        core.report(("workflows: %s did not stop within %s; its in-flight records will be read again at the next start")
          :format(describe_thread(self, runner), text.show_duration(self.settings.stop_ms)))
      end
    end
    finish_stop()
  end)
  for _, runner in ipairs(self.runners) do core.runner_send(runner.handle, { verb = "leave" }) end
end

--- Returns the connector name of each named connection. The settings are private to the node's owner.
---@return table<string, string>
function RunnerPool:connection_types()
  local connector_by_connection = {}
  for name, connection in pairs(self.connections) do connector_by_connection[name] = connection[1] end
  return connector_by_connection
end

-- Asks the runners to report more often than once per second while a client is polling.
local function speed_up_reports(self)
  local now_ms <const> = loop.now_ms()
  local elapsed_ms <const> = now_ms - self.listed_ms
  if elapsed_ms < POLL_GAP_MIN_MS then return end
  self.listed_ms = now_ms
  if elapsed_ms > POLL_GAP_MAX_MS or now_ms - self.sped_up_ms < POLL_GAP_MAX_MS then return end
  self.sped_up_ms = now_ms
  for _, runner in ipairs(self.runners) do core.runner_send(runner.handle, { verb = "hurry" }) end
end

--- Returns how long a step may fail before its workflow is stalled.
---@return number
function RunnerPool:stalled_after_ms() return self.settings.stalled_after_ms end

--- Returns the status of all workflows, sorted by name.
---@return table[]
function RunnerPool:list()
  speed_up_reports(self)
  local list = {}
  for _, runner in ipairs(self.runners) do table.move(runner.workflows, 1, #runner.workflows, #list + 1, list) end
  table.sort(list, function(a, b) return a.name < b.name end)
  return list
end

local function find_runner(self, name)
  for _, runner in ipairs(self.runners) do
    for _, status in ipairs(runner.workflows) do
      if status.name == name then return runner end
    end
  end
end

--- Sends a command, such as "start", "restart", "stop" or "show", to a workflow's runner, and returns the reply.
---@param verb string
---@param name string
---@param argument any The start point for "restart", the table for "resync", or the viewer for "add_tap".
---@return any reply
---@return string? message
---@return string? code
function RunnerPool:send_command(verb, name, argument)
  local runner = find_runner(self, name)
  if not runner then return nil, ("the workflow %s does not exist on this node"):format(name), "ENOTFOUND" end
  self.last_id = self.last_id + 1
  local id = self.last_id
  local message, err, code = task.deadline(REPLY_TIMEOUT, task.await, function(callback)
    self.pending[id] = callback
    core.runner_send(runner.handle, { verb = verb, name = name, id = id, with = argument })
    return true
  end)
  self.pending[id] = nil
  if not message then return nil, err, code end
  return message.answer, message.message, message.code
end

--- Passes samples of a workflow's records to `callback`, until the returned value is closed.
---@param name string
---@param callback fun(trace: myco.workflow.record_trace)
---@return table?
---@return string? message
---@return string? code
function RunnerPool:sample_records(name, callback)
  local runner = find_runner(self, name)
  self.last_id = self.last_id + 1
  local tap_id, is_subscribed = self.last_id, false
  local function unsubscribe()
    self.viewers[tap_id] = nil
    if runner then core.runner_send(runner.handle, { verb = "remove_tap", name = name, id = 0, with = tap_id }) end
  end
  local subscription = setmetatable({}, { __close = unsubscribe }) ---@type table
  local _ <close> = setmetatable({}, { __close = function() return is_subscribed or unsubscribe() end })
  self.viewers[tap_id] = callback
  local ok, message, code = self:send_command("add_tap", name, tap_id)
  if not ok then return nil, message, code end
  is_subscribed = true
  return subscription
end

--- Returns true if the node's configuration lists a workflow with this name.
---@param name string
---@return boolean
function RunnerPool:declares(name) return self.settings.names[name] ~= nil end

--- Returns the node's named connections, and the access level of published workflows (nil if none may run here).
---@return myco.workflow.connections
---@return "connections"|"any"|nil
function RunnerPool:access_settings() return self.connections, self.settings.published end

---@param node myco.node
---@param settings table The result of parse_config().
---@param connections myco.workflow.connections The connections that the workflows may use.
---@param on_workflow fun(name: string, what: "started"|"stopped"|"failed", why: string?) Emits a node event.
---@param runner_module string the Lua module that each runner thread starts with
---@return myco.workflows
function M.new(node, settings, connections, on_workflow, runner_module)
  return setmetatable({
    runner_module = runner_module,
    node = node, settings = settings, connections = connections, on_workflow = on_workflow, runners = {}, pending = {},
    viewers = {}, last_events = {}, last_id = 0, running = 0, listed_ms = -math.huge, sped_up_ms = -math.huge,
  }, RunnerPool)
end

return M
