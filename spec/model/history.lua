-- Parses the output of a driver. Its lines are in real-time order, so their numbers order the calls and events:
--
--   TIME call ID key=value…              the line ID starts; the fields are the arguments that the driver resolved
--   TIME return ID status=CODE key=value…
--   TIME event ID kind=KIND key=value…   a callback of the handle that the line ID opened
--   TIME used NAME                       the first use of a public function or option
--   TIME stall MS                        the machine did not run the driver for a while
--
-- TIME is the test cluster's clock in milliseconds. Special bytes are written as %XX. The field `items` is a list of
-- `A:B:C` with commas between them.

local programs <const> = require "spec.model.program"

local M <const> = {}

local NUMERIC <const> = {
  attempt = true, count = true, epoch = true, missed = true, next = true, offset = true, partition = true, run = true,
  ttl = true, version = true,
}

local function unescape(text)
  return (text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

local function parse_items(text)
  local items <const> = {}
  for i, item in ipairs(programs.split(text, ",")) do
    items[i] = programs.split(item, ":")
    for j, field in ipairs(items[i]) do
      items[i][j] = unescape(field)
    end
  end
  return items
end

local function parse_fields(text)
  local fields <const> = {}
  for name, value in text:gmatch "([%w_]+)=(%S*)" do
    fields[name] = name == "items" and parse_items(value) or NUMERIC[name] and tonumber(value) or unescape(value)
  end
  return fields
end

local RECORDS <const> = {}

function RECORDS.call(history, index, ms, id, rest)
  local line <const> = assert(history.lines[tonumber(id)], "the history has a call that the program lacks")
  local resolved <const> = parse_fields(rest)
  local call <const> = {
    id = line.id,
    line = line,
    actor = line.actor,
    verb = line.verb,
    args = setmetatable(resolved, { __index = line.args }),
    node = tonumber(line.args.node),
    run = resolved.run,
    start = index,
    start_ms = ms,
    finish = math.huge,
    finish_ms = math.huge,
    result = {},
    events = {},
    completions = 0,
  }
  history.calls[#history.calls + 1], history.by_id[line.id] = call, call
end

RECORDS["return"] = function(history, index, ms, id, rest)
  local call <const> = history.by_id[tonumber(id)]
  call.completions = call.completions + 1
  if call.completions > 1 then return end
  call.result, call.finish, call.finish_ms = parse_fields(rest), index, ms
  call.status = call.result.status
end

function RECORDS.event(history, index, ms, id, rest)
  local event <const> = parse_fields(rest)
  event.index, event.ms, event.handle = index, ms, history.by_id[tonumber(id)]
  table.insert(history.events, event)
  table.insert(event.handle.events, event)
end

function RECORDS.used(history, _, _, name) history.used[name] = true end

function RECORDS.stall(history, index, ms, duration)
  while index > 1 and history.times[index] >= ms - tonumber(duration) do
    index = index - 1
  end
  history.first_stall = history.first_stall or index
end

--- Returns the calls, in the order in which they started, and the events. An incomplete last line is ignored.
function M.parse(program, text)
  local history <const> = { calls = {}, events = {}, by_id = {}, used = {}, lines = {}, times = {} }
  for _, line in ipairs(program) do
    history.lines[line.id] = line
  end
  local index = 0
  for row in text:gmatch "([^\n]*)\n" do
    index = index + 1
    local ms <const>, kind <const>, id <const>, rest <const> = row:match "^(%d+) (%l+) (%S+)(.*)$"
    if not RECORDS[kind] then error(("line %d of the history is malformed: %s"):format(index, row), 0) end
    history.times[index] = tonumber(ms)
    RECORDS[kind](history, index, tonumber(ms), id, rest)
  end
  return history
end

--- Decodes a result or an event that is a document: the C driver prints MessagePack, and the others print JSON.
function M.document(fields)
  if fields.json then return require("mycorrizal.json").decode(fields.json) end
  return (require("mycorrizal.msgpack").unpack(fields.value))
end

return M
