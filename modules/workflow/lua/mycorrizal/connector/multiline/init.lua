-- Adds multi-line events and container logs to a source that reads text files.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local multiline_position <const> = require "mycorrizal.connector.multiline.position"
local reader <const> = require "mycorrizal.connector.multiline.reader"
local rules <const> = require "mycorrizal.connector.multiline.rules"

local M <const> = {}

local input_readers <const> = setmetatable({}, { __mode = "k" }) -- the reader for each handle of the underlying source

--- The options that join lines into events.
M.options = {
  multiline = {
    type = "list",
    doc = "join the lines of each stack trace into one record; the value is the language of the stack traces: java, "
      .. "python, go, or a list of these",
  },
  multiline_start = {
    type = "string",
    doc = "regular expression that matches the first line of a multi-line log event; the lines that follow are joined "
      .. "to it",
  },
  multiline_continue = {
    type = "string", doc = "regular expression that matches continuation lines, which are joined to the previous line",
  },
  multiline_timeout = {
    type = "duration", default = "2s",
    doc = "how long to wait for the next line of a multi-line log event before delivering the event",
  },
  multiline_max = {
    type = "size", default = 1 << 20, min = 1024, max = 8 << 20,
    doc = "maximum size of a multi-line log event; a larger event is delivered as several records",
  },
}

-- Returns the name of an invalid option, and the reason.
local function check_options(options)
  local compiled_rules <const>, message, option = rules.compile(options)
  if message then return option, message end
  if not compiled_rules and not options.container then return nil end
  if options.pattern or options.format and options.format ~= "lines" then
    return options.pattern and "pattern" or "format", "multi-line events and container logs are read as plain lines: "
      .. "remove the options format and pattern, and add a `parse` transform after the source"
  end
end

-- Returns the context for the wrapped file source, with the stored positions converted to that source's format.
local function input_context(inner, context, joins_lines)
  local start_positions <const>, stops <const> = {}, {}
  local function add_stop_position(name, position)
    -- The wrapped source needs no batch boundary at or before its resume position: reader.lua handles those.
    if joins_lines and start_positions[name] and not inner.before(start_positions[name], position) then return end
    stops[name] = stops[name] or {}
    table.insert(stops[name], multiline_position.input(position))
  end
  for name, position in pairs(context.positions) do
    start_positions[name] = multiline_position.resume_position(position)
    if position.held then add_stop_position(name, position) end
  end
  for name, stop_list in pairs(context.stops) do
    for _, position in ipairs(stop_list) do add_stop_position(name, position) end
  end
  -- Inherits from `context` instead of copying it, because the workflow changes context.batch_size while it runs.
  return setmetatable({ positions = start_positions, stops = stops }, { __index = context })
end

local function has_pending_event(context)
  for _, position in pairs(context.positions) do
    if position.held then return true end
  end
  for _, stop_list in pairs(context.stops) do
    for _, position in ipairs(stop_list) do
      if position.held then return true end
    end
  end
  return false
end

local function open_source(inner, options, context, fields_of)
  local _, problem = check_options(options)
  if problem then return nil, problem, "EINVAL" end
  local compiled_rules <const> = rules.compile(options)
  local joins_lines <const> = compiled_rules ~= nil or options.container
  if not joins_lines and has_pending_event(context) then
    return nil, "a multi-line event was pending when the workflow stopped, but the multiline and container options "
      .. "have since been removed. Restore those options, run the workflow with --once to deliver the event, and then "
      .. "remove them", "EINVAL"
  end
  local option_overrides <const> = { format = "lines", encoding = options.container and "utf-8" or nil }
  local input <const>, message, code = inner.open(
    joins_lines and merge_tables(options, option_overrides) or options, input_context(inner, context, joins_lines))
  if not input then return nil, message, code end
  if joins_lines then input_readers[input] = reader.new(inner, input, context, options, compiled_rules, fields_of) end
  return input
end

--- Wraps the source `inner`, adding the option to join several lines into one record. `inner` is the file source, or a
--- source with the same functions and positions.
---@param inner table
---@param fields_of (fun(path: string): string)? Returns more JSON members for a file's records, each ending in a comma.
---@return table
function M.wrap(inner, fields_of)
  local source <const> = merge_tables(inner)
  for _, name in ipairs { "read", "at_hand" } do
    source[name] = function(self)
      if input_readers[self] then return input_readers[self][name](input_readers[self]) end
      return inner[name](self)
    end
  end

  function source.open(options, context) return open_source(inner, options, context, fields_of) end

  function source.before(a, b) return multiline_position.is_before(inner.before, a, b) end

  function source.check(step)
    local invalid_option <const>, message = check_options(step.options)
    if message or not inner.check then return invalid_option, message end
    return inner.check(step)
  end

  function source.settled(self, part, position)
    local resume_position <const> = multiline_position.resume_position(position)
    if resume_position then inner.settled(self, part, resume_position) end
  end

  function source.backlog(self)
    local parts <const> = inner.backlog(self)
    if parts and input_readers[self] then return input_readers[self]:add_backlog(parts) end
    return parts
  end

  function source.gone(self)
    local deleted_partitions <const> = inner.gone(self)
    if input_readers[self] then input_readers[self]:forget(deleted_partitions) end
    return deleted_partitions
  end

  function source.close(self)
    if input_readers[self] then input_readers[self]:close() end
    inner.close(self)
  end

  return source
end

return M
