-- Serves a node's dry-run requests. They run on a separate thread, so that a slow Lua step cannot block the node. The
-- thread starts with the first request, and exits after a minute without requests.

local core <const> = require "mycorrizal.core"
local dry_run_limits <const> = require "mycorrizal.workflow.dry_run.limits"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local IDLE_TIMEOUT_MS <const> = 60000
local REPLY_TIMEOUT <const> = "70s" -- Longer than the minute for which a dry run waits for a sender to connect.

---@class myco.workflow.dry_runs The dry-run service of one node.
---@field private node myco.node
---@field private runner userdata?
---@field private pending table<integer, fun(message: table)>
---@field private count integer
---@field private last_id integer
---@field private cancel_idle_timer fun()?
local DryRunDispatcher <const> = {}
DryRunDispatcher.__index = DryRunDispatcher

local function reset_idle_timer(self)
  if self.cancel_idle_timer then self.cancel_idle_timer() end
  self.cancel_idle_timer = self.runner and self.count == 0 and loop.after(IDLE_TIMEOUT_MS, function() self:close() end)
    or nil
end

-- Starts the worker thread if necessary. If the thread exits, all pending requests fail.
local function start_worker(self)
  if self.runner then return true end
  local worker, message, code
  worker, message, code = core.runner(self.node.handle, "mycorrizal.workflow.dry_run.worker_thread", function(reply)
    if reply then
      local callback <const> = self.pending[reply.id]
      return callback and callback(reply)
    end
    if self.runner ~= worker then return end
    self.runner = nil
    for _, callback in pairs(self.pending) do
      callback { message = "the thread that runs workflow dry runs has stopped", code = "ECLOSED" }
    end
  end)
  self.runner = worker
  return worker ~= nil, message, code
end

---@class myco.workflow.dry_run_request
---@field id integer?
---@field file string
---@field source string
---@field directory string? The directory of a local file; nil if the definition was published or sent by the user.
---@field connections table?
---@field reach string?
---@field rights string[]? The permissions of the requesting user; nil means all.
---@field given string? Test records as JSON lines, which replace the sources.
---@field failed table? A failed record, which replaces the sources.
---@field records integer
---@field size_max integer?

--- Performs a dry run on the worker thread and waits for the result. Call it in a task.
---@param request myco.workflow.dry_run_request
---@return { records: myco.workflow.record_trace[], messages: string[], errors: string[], ok: boolean }?
---@return string? message
---@return string? code
function DryRunDispatcher:run(request)
  if self.count >= dry_run_limits.CONCURRENT_RUNS_MAX then
    return nil, "too many workflow dry runs are in progress on this node: retry shortly", "EBUSY"
  end
  local ok, message, code = start_worker(self)
  if not ok then return nil, message, code end
  self.last_id, self.count = self.last_id + 1, self.count + 1
  local id <const> = self.last_id
  local _ <close> = setmetatable({}, { __close = function()
    self.pending[id], self.count = nil, self.count - 1
    reset_idle_timer(self)
  end })
  request.id = id
  local reply
  reply, message, code = task.deadline(REPLY_TIMEOUT, task.await, function(callback)
    self.pending[id] = callback
    core.runner_send(self.runner, request)
    return true
  end)
  if not reply then return nil, message, code end
  return reply.answer, reply.message, reply.code
end

--- Stops the worker thread.
function DryRunDispatcher:close()
  if self.cancel_idle_timer then self.cancel_idle_timer() end
  local runner <const> = self.runner
  self.runner, self.cancel_idle_timer = nil, nil
  if runner then core.runner_send(runner, { verb = "leave" }) end
end

--- Returns the dry-run service of a node, and creates it on first use.
---@param node myco.node
---@return myco.workflow.dry_runs
function M.for_node(node)
  if not node.dry_runs then
    node.dry_runs = setmetatable({ node = node, pending = {}, count = 0, last_id = 0 }, DryRunDispatcher)
    table.insert(node.resources, node.dry_runs)
  end
  return node.dry_runs
end

return M
