-- Joins the lines of one file, and computes positions from which pending events can be rebuilt after a crash.
--
-- A "stop" is the position of a destination that is ahead of the others. The batches up to a stop must contain exactly
-- the lines that this destination already has. Other lines are deferred until the stop's batch has been returned.

local joiner <const> = require "mycorrizal.connector.multiline.joiner"
local multiline_position <const> = require "mycorrizal.connector.multiline.position"

local M <const> = {}

---@class myco.multiline.settings
---@field rules myco.multiline.rules?
---@field size_max integer
---@field before fun(a: table, b: table): boolean orders the positions of the underlying source
---@field deliver fun(part: myco.multiline.part, events: myco.multiline.line[], position: myco.multiline.position)
---@field log fun(level: string, message: string)

---@class myco.multiline.part
---@field name string
---@field path string?
---@field input table? the position after the last line that was read
---@field next_offset integer? where the next batch starts, unless the file was replaced
---@field read_until_ms number all lines that were written before this time have been read
---@field continuation myco.multiline.continuation? set while this file's first lines wait for the rest of a split line
---@field newer myco.multiline.part? the next file of the log, while it may complete a line of this file
---@field private earlier_end { offset: number, time_ms: number }? where the file ended at `time_ms`; see observe()
---@field private last_position myco.multiline.position? the position of the last delivered batch
---@field private settings myco.multiline.settings
---@field private resumed myco.multiline.position? After a restart: the stored position, until rereading reaches it.
---@field private stops myco.multiline.position[] Later positions that some destination has already stored, in order.
---@field private joiners table<string, myco.multiline.joiner>
---@field private deferred myco.multiline.line[]
---@field private events myco.multiline.line[]
local Partition <const> = {}
Partition.__index = Partition

---@param name string
---@param settings myco.multiline.settings
---@param stored table? the position at which the workflow resumes
---@param stops table[]?
---@return myco.multiline.part
function M.new(name, settings, stored, stops)
  local sorted_stops <const> = table.move(stops or {}, 1, #(stops or {}), 1, {})
  table.sort(sorted_stops, function(a, b) return multiline_position.is_before(settings.before, a, b) end)
  return setmetatable({
    name = name, settings = settings, input = stored and multiline_position.resume_position(stored),
    stops = sorted_stops,
    joiners = {}, resumed = stored and stored.held and stored or nil, last_position = stored, deferred = {},
    events = {}, read_until_ms = 0,
  }, Partition)
end

local function is_line_delivered(position, line)
  local first_pending <const> = not line.failure and position.held and position.held[line.stream]
  return not first_pending or line.number < first_pending
end

local function join_line(self, line)
  local stream_joiner = self.joiners[line.stream]
  if line.failure then
    if stream_joiner then stream_joiner:flush() end
    return table.insert(self.events, line)
  end
  if not stream_joiner then
    stream_joiner = joiner.new(self.settings.rules, self.settings.size_max, function(event)
      self.events[#self.events + 1] = event
    end)
    self.joiners[line.stream] = stream_joiner
  end
  stream_joiner:add(line)
end

---@param line myco.multiline.line
function Partition:add(line)
  local next_stop <const> = self.resumed or self.stops[1]
  if next_stop and not is_line_delivered(next_stop, line) then
    self.deferred[#self.deferred + 1] = line
    return
  end
  if self.resumed then return end
  if not self.continuation then return join_line(self, line) end
  if self.continuation:add(line) then self:end_continuation() end
end

--- Returns the streams whose last line lacks its final fragment, or nil if there are none.
---@return table<string, true>?
function Partition:open_streams()
  local streams <const> = {}
  for stream, stream_joiner in pairs(self.joiners) do streams[stream] = stream_joiner:has_open_line() or nil end
  return next(streams) and streams or nil
end

--- Returns whether the rest of a line may be in the next file.
---@return boolean
function Partition:has_open_line()
  return self:open_streams() ~= nil or self.continuation ~= nil and self.continuation.older ~= nil
end

--- Treats the pending events as complete, so that the next call of publish() delivers them.
---@param is_due (fun(latest: myco.multiline.line): boolean)? Selects the events. (default: all)
---@return boolean has_events
function Partition:flush(is_due)
  for _, stream_joiner in pairs(self.joiners) do stream_joiner:flush(is_due) end
  return self.events[1] ~= nil
end

local function deliver_events(self, position)
  local events <const> = self.events
  self.events, self.last_position = {}, position
  self.settings.deliver(self, events, position)
end

-- Replays after a restart: ends a batch at each stored position that `is_reached` accepts, then adds the later lines.
local function deliver_up_to_stops(self, is_reached)
  while self:is_replaying() and is_reached(self.resumed or self.stops[1]) do
    if self.resumed then
      self.resumed = nil
    else
      self:flush()
      deliver_events(self, table.remove(self.stops, 1))
    end
    local deferred_lines <const> = self.deferred
    self.deferred = {}
    for _, line in ipairs(deferred_lines) do self:add(line) end
  end
end

local function warn_of_lost_event(self)
  self.settings.log("warn", ("cannot read the last event of %s again, because the file was deleted or truncated while "
    .. "the workflow was stopped"):format(self.resumed.path or self.name))
end

--- Prepares for an input batch that ends at `to`. A stored position that the batch skips was in a file that is gone.
---@param to table
function Partition:begin(to)
  local is_before <const> = self.settings.before
  if self.resumed and is_before(self.resumed, to) then warn_of_lost_event(self) end
  if self.input and self.input.turn ~= to.turn then self.earlier_end = nil end
  deliver_up_to_stops(self, function(stop) return is_before(stop, to) end)
end

--- Called if the file is gone, so unfinished multi-line events cannot be rebuilt from it. Leaves no event pending.
function Partition:abandon()
  self:end_continuation()
  if self.resumed then warn_of_lost_event(self) end
  self.input = multiline_position.input(self.stops[#self.stops] or self.resumed)
  deliver_up_to_stops(self, function() return true end)
  self:flush()
end

--- Delivers a failed record that reports a read error. It does not interrupt a pending event.
---@param line myco.multiline.line
function Partition:report(line)
  local last <const> = self.last_position
  if self.resumed and last then
    self.events[1] = line
    deliver_events(self, multiline_position.new(multiline_position.input(last), last, last.held, last.from))
  else
    table.insert(self.events, line)
  end
end

--- Records up to what time the file has been read, so that an event does not time out while its next line is unread.
---@param end_offset number where the complete lines of the file end now
---@param now_ms number
function Partition:observe(end_offset, now_ms)
  local offset <const>, earlier_end <const> = self.input.offset, self.earlier_end
  if offset >= end_offset then
    self.read_until_ms, self.earlier_end = now_ms, nil
  elseif not earlier_end or offset >= earlier_end.offset or end_offset < earlier_end.offset then
    if earlier_end and offset >= earlier_end.offset then self.read_until_ms = earlier_end.time_ms end
    self.earlier_end = { offset = end_offset, time_ms = now_ms }
  end
end

local function current_position(self)
  local first_pending, oldest_line
  local function mark_pending(line)
    first_pending = first_pending or {}
    first_pending[line.stream] = math.min(first_pending[line.stream] or line.number, line.number)
    if not oldest_line or line.number < oldest_line.number then oldest_line = line end
  end
  for _, stream_joiner in pairs(self.joiners) do
    if stream_joiner:oldest() then mark_pending(stream_joiner:oldest()) end
  end
  for _, line in ipairs(self.deferred) do mark_pending(line) end
  for _, line in ipairs(self.continuation and self.continuation.lines or {}) do mark_pending(line) end
  return multiline_position.new(self.input, self.last_position, first_pending, oldest_line and oldest_line.from)
end

--- Ends and delivers a batch at each position that a destination had stored earlier and that reading has now reached.
function Partition:deliver_reached_stops()
  deliver_up_to_stops(self, function(stop)
    local needs_next_file <const> = stop.continued and self:open_streams()
      or not stop.held and self.continuation and self.continuation.older
    if needs_next_file and not self.resumed then return false end
    return self.input ~= nil and not self.settings.before(self.input, stop)
  end)
end

-- Delivers the file's last events, completed with lines of the next files, which are numbered as if they were its own.
local function finish_with_lines(self, lines, marker)
  for i, line in ipairs(lines) do
    line.number = self.input.lines + i
    join_line(self, line)
  end
  self.newer = nil
  self:flush()
  self:deliver_reached_stops()
  if not self.events[1] then return end
  local position <const> = current_position(self)
  position.continued = lines[1] and marker or position.continued
  deliver_events(self, position)
end

--- Stops waiting for the rest of the previous file's last line, and passes on what has arrived.
function Partition:end_continuation()
  local continuation <const> = self.continuation
  if not continuation then return end
  if self.newer then return self.newer:end_continuation() end
  local parts <const>, older <const>, all_taken <const>, remaining <const> =
    continuation.passed, continuation.older, {}, {}
  parts[#parts + 1] = self
  local marker <const> = parts[1].continuation.marker
  for i, part in ipairs(parts) do
    local taken
    taken, remaining[i] = part.continuation:split()
    table.move(taken, 1, #taken, #all_taken + 1, all_taken)
    part.continuation, part.newer = nil, nil
  end
  if older then finish_with_lines(older, all_taken, marker) end
  for i, part in ipairs(parts) do
    for _, line in ipairs(remaining[i]) do join_line(part, line) end
    if part ~= self then part:publish() end
  end
end

--- Delivers the complete events, with the current position.
function Partition:publish()
  self:deliver_reached_stops()
  if self.resumed then return end
  local position <const>, last_position <const> = current_position(self), self.last_position
  if self.events[1] or not last_position or not multiline_position.is_same(position, last_position) then
    deliver_events(self, position)
  end
end

--- Returns whether the file is being read again up to a stored position. Timeouts do not apply meanwhile.
---@return boolean
function Partition:is_replaying() return self.resumed ~= nil or self.stops[1] ~= nil end

--- Returns whether some pending event has received no line after `time_ms`.
---@param time_ms number
---@return boolean
function Partition:has_event_idle_since(time_ms)
  local waiting <const> = self.continuation and self.continuation.lines
  if waiting and waiting[1] and waiting[1].read_ms <= time_ms then return true end
  for _, stream_joiner in pairs(self.joiners) do
    local latest_line <const> = stream_joiner:latest()
    if latest_line and latest_line.read_ms <= time_ms then return true end
  end
  return false
end

--- Returns whether an event is pending, or the file is being read again.
---@return boolean
function Partition:is_pending()
  for _, stream_joiner in pairs(self.joiners) do
    if stream_joiner:oldest() then return true end
  end
  return self:is_replaying() or self.continuation ~= nil and self.continuation.lines[1] ~= nil
end

return M
