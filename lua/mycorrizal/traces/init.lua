-- Traces, as OpenTelemetry has them: what was done for one cause, on whichever node, is a tree of spans.
--
--     context.lua    what goes from a span to the next in headers       span.lua   one, until it ends
--     messages.lua   the spans of messages                              otlp.lua   spans as bytes
--     export.lua     their way to a collector                           settings.lua
--
-- Until somebody calls export() none of these is loaded, and who would make a span sees `on`, and no more.

local task <const> = require "mycorrizal.task"

local M <const> = {}

--- OpenTelemetry tracing, available as `node.traces`.
---@class myco.traces
---@field on myco.traces.export|false whether spans are made
---@field private node myco.node
local Traces <const> = {}
Traces.__index = Traces
Traces.__tostring = function() return "traces" end

-- What is given in place of a span while none are made, so that programs need not ask.
local NO_SPAN <const> = setmetatable({
  set = function() end, event = function() end, fail = function() end, finish = function() end,
  headers = function(_, given) return given or {} end,
}, { __close = function() end, __tostring = function() return "no span: tracing is disabled" end })

--- From now on spans are made in this state of Lua, and sent to a collector: what the module otel does in a node. The
--- options are the module's; what is left out comes from the variables OTEL_*.
---@param options table?
---@return true?
---@return string? message
---@return string? code
function Traces:export(options)
  if self.on then return nil, "trace export is already enabled", "EEXISTS" end
  local settings <const>, message, code = require("mycorrizal.traces.settings").read(options or {}, self.node)
  if not settings then return nil, message, code end
  if not settings.is_disabled then self.on = require("mycorrizal.traces.export").new(settings) end
  return true
end

--- No more spans are made; those that wait are sent, for less than a second. Closing the node does so.
function Traces:stop()
  local export <const> = self.on
  self.on = false
  if export then export:close() end
end

--- Begins a span: local span <close> = node.traces:span("charge"). Until it ends it is the parent of what this task
--- does, and the tasks that it spawns. parent: the headers of a message or a request, in place of the task's span.
---@param name string
---@param options myco.span.options?
---@return myco.span
function Traces:span(name, options)
  if not self.on then return NO_SPAN --[[@as myco.span]] end
  return (require("mycorrizal.traces.span").of_program(self.on, name, options))
end

--- The span that this task is in, such as that of the message which it handles.
---@return myco.span
function Traces:current()
  local running <const> = task.current()
  return self.on and running and running.span or NO_SPAN --[[@as myco.span]]
end

--- What became of the spans that ended; nil while traces are off.
---@return myco.traces.counts?
function Traces:counts()
  return self.on and self.on:counts() or nil
end

--- Passes on what a call returned, and tells its span, if it has one, of a failure.
---@param span myco.span?
---@param done any
---@return any ...
function M.outcome(span, done, ...)
  if span and not done then span:fail(...) end
  return done, ...
end

--- The traces of a node.
---@param node myco.node
---@return myco.traces
function M.new(node)
  return setmetatable({ node = node, on = false }, Traces)
end

return M
