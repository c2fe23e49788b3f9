-- OpenTelemetry tracing: the work done for one request, across all nodes, is recorded as a tree of spans. The otel
-- module creates and exports the spans. It is not loaded until export() is called, so while tracing is off,
-- instrumented code only pays for checking the field `on`.

local compat <const> = require "mycorrizal.compat"
local manifests <const> = require "mycorrizal.modules.manifests"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- OpenTelemetry tracing, available as `node.traces`.
---@class myco.traces
---@field on myco.traces.export|false The active exporter, or false while tracing is off.
---@field private node myco.node
local Traces <const> = {}
Traces.__index = Traces
Traces.__tostring = function() return "traces" end

-- A no-op span that is returned while tracing is off, so that programs need not check whether it is on.
local NOOP_SPAN <const> = setmetatable({
  set = function() end, event = function() end, fail = function() end, finish = function() end,
  headers = function(_, headers) return headers or {} end,
}, { __close = function() end, __tostring = function() return "cannot create a span: tracing is disabled" end })

--- Starts to record the spans of this Lua program, and to send them to an OpenTelemetry collector. The method takes the
--- same options as the `otel` module, which exports a node's spans. Omitted options are read from the `OTEL_*`
--- environment variables.
---@param options table? The options of the `otel` module, such as the address of the collector.
---@return true?
---@return string? message
---@return string? code
function Traces:export(options)
  if self.on then return nil, "trace export is already enabled", "EEXISTS" end
  local start_export <const>, message, code = manifests.find_hook("start_trace_export", "export traces")
  if not start_export then return nil, message, code end
  return start_export(self, options or {})
end

--- Stops recording spans, and spends up to one second sending the queued spans. Closing the node also stops tracing.
function Traces:stop()
  local exporter <const> = self.on
  self.on = false
  if exporter then exporter:close() end
end

--- Starts a span: local span <close> = node.traces:span("charge"). Until this span ends, it is the parent of every span
--- that this task or its child tasks start. By default, the span continues the task's current trace. To continue the
--- trace of a message or request instead, pass that message's or request's headers as the option `parent`.
---@param name string The name of the operation that the span measures.
---@param options myco.span.options? Options of the span: see `span.options`.
---@return myco.span
function Traces:span(name, options)
  if not self.on then return NOOP_SPAN --[[@as myco.span]] end
  return (self.on:span(name, options))
end

--- Returns the current span of the running task, such as the span of the message that the task is handling.
---@return myco.span
function Traces:current()
  local current_task <const> = task.current()
  return self.on and current_task and current_task.span or NOOP_SPAN --[[@as myco.span]]
end

--- Returns the numbers of finished spans that were sent, are waiting, and were dropped, or nil while tracing is off.
---@return myco.traces.counts?
function Traces:counts()
  return self.on and self.on:counts() or nil
end

--- Marks `span` (may be nil) as failed if `result` is nil or false. Returns `result` and the remaining arguments.
---@param span myco.span?
---@param result any
---@return any ...
function M.record_outcome(span, result, ...)
  if span and not result then span:fail(...) end
  return result, ...
end

---@param node myco.node
---@return myco.traces
function M.new(node)
  return setmetatable({ node = node, on = false }, Traces)
end

compat.add_function_aliases("traces.", M)

return M
