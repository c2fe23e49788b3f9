-- Runs the `pulse` commands that the control plane sends to this daemon, as far as its configuration allows (see
-- remote_permissions.lua). Each command runs in its own task, and its output is uploaded in parts:
--
--     POST /daemons/NAME/asks/ID   { items =, over =, result =, message =, code = }   ← { listens = }

local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local remote_permissions <const> = require "mycorrizal.daemon.remote_permissions"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local CONCURRENT_COMMANDS_MAX <const> = 8
local OUTPUT_UPLOAD_INTERVAL_MS <const> = 100 -- minimum time between two uploads of output, to batch items
local KEEP_ALIVE_MS <const> = 5000 -- without output, an empty upload is sent this often to detect a lost peer
local QUEUED_OUTPUT_ITEMS_MAX <const> = 256 -- beyond this, the oldest unsent items are dropped
local OUTPUT_PART_BYTES_MAX <const> = 768 * 1024
local POST_TIMEOUT <const> = "20s"
local COMMAND_TIMEOUT <const> = "80s" -- applies to all commands but those that stream until the caller leaves
local SESSION_IDLE_TIMEOUT_MS <const> = 10000 -- how long an unused session stays open for the next upload

---@class myco.daemon.commands Runs pulse commands on the local node. The daemon module provides it.
---@field find fun(name: string): myco.command?
---@field connect fun(node: myco.node, who: table): table returns a client of the node's admin server

---@class myco.daemon.command_runner
---@field commands myco.daemon.commands
---@field private link myco.daemon.link
---@field private count integer commands in progress
---@field private tasks table<myco.task, true>
---@field private idle_session myco.daemon.session?
---@field private cancel_idle_timer fun()?
local CommandRunner <const> = {}
CommandRunner.__index = CommandRunner

local function take_idle_session(self)
  if self.cancel_idle_timer then self.cancel_idle_timer() end
  local session <const> = self.idle_session
  self.idle_session, self.cancel_idle_timer = nil, nil
  return session
end

local function keep_idle_session(self, session)
  local idle_session <const> = take_idle_session(self)
  if idle_session then idle_session:close() end -- One idle session is enough.
  self.idle_session = session
  self.cancel_idle_timer = loop.after(SESSION_IDLE_TIMEOUT_MS, function() take_idle_session(self):close() end)
end

---@class myco.daemon.command_run
---@field private owner myco.daemon.command_runner
---@field private link myco.daemon.link
---@field private id string
---@field private items table[] output that has not been sent yet
---@field private wake fun()?
local CommandRun <const> = {}
CommandRun.__index = CommandRun

function CommandRun:queue_output(item)
  if #self.items == QUEUED_OUTPUT_ITEMS_MAX then table.remove(self.items, 1) end
  self.items[#self.items + 1] = item
  if self.wake then self.wake() end
end

-- Uploads one piece of a command's output. Returns whether the caller is still listening for more.
local function post_output(self, part)
  self.link:wait_until_connected()
  local ticket <const> = self.link:current_ticket()
  local session <const> = ticket and (take_idle_session(self.owner) or self.link:open_extra_session(true))
  if not session then return false end
  local response
  local _ <close> = setmetatable({}, { __close = function()
    if response then keep_idle_session(self.owner, session) else session:close() end
  end })
  local body = json.encode(part)
  if #body > OUTPUT_PART_BYTES_MAX then
    body = json.encode { over = true, code = "ETOOBIG",
      message = "the response is too large to send: request less data" }
  end
  response = session:request("POST",
    ("/api/v1/daemons/%s/asks/%s"):format(self.link.node.name, self.id), body, { Authorization = "Bearer " .. ticket })
  local reply <const> = response and response.status == 200 and json.decode(response.body)
  return type(reply) == "table" and reply.listens == true and not part.over
end

local function redact_and_post_output(self, part)
  part.items, self.items = self.items, {}
  part = remote_permissions.redact_records(self.link.node.remote, part)
  return task.deadline(POST_TIMEOUT, post_output, self, part) == true
end

local function run_command(self, request)
  local name <const> = self.link.node.name
  local is_allowed <const>, message, code = remote_permissions.check_command(self.link.node.remote, request.what, name)
  if not is_allowed then return nil, message, code end
  local definition <const> = assert(self.owner.commands.find(request.what))
  local user <const> = { all = true, from = "the control plane", rights = request.rights }
  local client <const> = self.owner.commands.connect(self.link.node, user)
  local args <const>, flags <const> = json.restore(request.args or {}), json.restore(request.flags or {})
  return client:run(definition, args, flags, true, function(item) self:queue_output(item) end)
end

local function run_and_send_result(self, request)
  local command_task <const> = task.spawn(function()
    local definition <const> = self.owner.commands.find(request.what) -- may load all commands, so it runs in the task
    if definition and definition.limit == 0 then return run_command(self, request) end
    return task.deadline(COMMAND_TIMEOUT, run_command, self, request)
  end)
  command_task.joined = true -- An error that the command raises is sent to its caller below.
  command_task.on_end[1] = function()
    if self.wake then self.wake() end
  end
  local next_send_ms = 0
  while command_task.status == "running" do
    if not self.items[1] then wait_for_wake(self, KEEP_ALIVE_MS) end
    task.sleep(math.max(0, next_send_ms - loop.now_ms()) / 1000)
    if command_task.status ~= "running" then break end
    next_send_ms = loop.now_ms() + OUTPUT_UPLOAD_INTERVAL_MS
    if not redact_and_post_output(self, {}) then return command_task:cancel() end
  end
  local ok <const>, result, message, code = pcall(command_task.result, command_task)
  if not ok then result, message, code = nil, tostring(result), "ELUA" end
  redact_and_post_output(self, { over = true, result = result, message = message, code = code })
end

--- Starts the commands that the control plane has sent in its response to the daemon's poll.
---@param requests { id: string, what: string, args: table, flags: table }[]
function CommandRunner:run_all(requests)
  for _, request in ipairs(requests) do
    local run <const> = setmetatable({ owner = self, link = self.link, id = request.id, items = {} }, CommandRun)
    local has_capacity <const> = self.count < CONCURRENT_COMMANDS_MAX
    self.count = self.count + 1
    local run_task <const> = task.start(function()
      if has_capacity then return run_and_send_result(run, request) end
      redact_and_post_output(run, { over = true, code = "EBUSY",
        message = "this daemon has too many pending requests: retry shortly" })
    end)
    self.tasks[run_task] = true
    run_task.on_end[#run_task.on_end + 1] = function()
      self.tasks[run_task], self.count = nil, self.count - 1
    end
  end
end

--- Cancels all commands in progress.
function CommandRunner:stop()
  for run_task in pairs(self.tasks) do run_task:cancel() end
  local session <const> = take_idle_session(self)
  if session then session:close() end
end

---@param link myco.daemon.link
---@param commands myco.daemon.commands
---@return myco.daemon.command_runner
function M.new(link, commands)
  return setmetatable({ link = link, commands = commands, count = 0, tasks = {} }, CommandRunner)
end

return M
