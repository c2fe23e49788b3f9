-- Joins line fragments into lines, and lines into log events, for one file or one stream (such as stdout) in it.

local M <const> = {}

local EVENT_LINES_MAX <const> = 10000 -- the maximum number of lines in a log event, and of fragments in a line
-- The most consecutive lines that may await the decision which event they belong to.
local PENDING_LINES_MAX <const> = 50

---@class myco.multiline.line A line, a fragment of a line, or a complete event.
---@field text string
---@field stream string "stdout" or "stderr"; "" for a plain file
---@field number integer the number of its first line in the file
---@field from table? a position of the file source from which this line can be read again; nil for the file's start
---@field read_ms number when the line was read
---@field time string? the container runtime's timestamp
---@field attrs table? Docker's labels
---@field is_partial boolean? The text continues in the next line or event.
---@field failure string? why the line is invalid
---@field json string? the failed record, if the input has already built one

---@class myco.multiline.joiner
---@field private rules myco.multiline.rules?
---@field private size_max integer
---@field private emit fun(event: myco.multiline.line)
---@field private fragments myco.multiline.line[]
---@field private fragments_size integer
---@field private lines myco.multiline.line[] the pending event, followed by undecided lines
---@field private decided_count integer how many of the lines belong to the event
---@field private size integer the total size of `lines` in bytes
---@field private state string the current state of the rules
local Joiner <const> = {}
Joiner.__index = Joiner

--- Creates a joiner that passes each complete event to `emit`.
---@param rules myco.multiline.rules? Without rules, each line is an event.
---@param size_max integer
---@param emit fun(event: myco.multiline.line)
---@return myco.multiline.joiner
function M.new(rules, size_max, emit)
  return setmetatable({
    rules = rules, size_max = size_max, emit = emit, fragments = {}, fragments_size = 0, lines = {}, decided_count = 0,
    size = 0, state = "none",
  }, Joiner)
end

-- Joins the text of the first `count` lines or fragments into the first one, and returns that one.
local function merge_pieces(pieces, count, separator)
  local first <const>, last <const> = pieces[1], pieces[count]
  if count == 1 then return first end
  local texts <const> = {}
  for i = 1, count do texts[i] = pieces[i].text end
  first.text, first.is_partial = table.concat(texts, separator), last.is_partial
  first.read_ms = last.read_ms
  return first
end

local add_line

-- Emits the pending multi-line event. Trailing lines that may not belong to it are left out and examined again.
local function emit_pending_event(self, is_split)
  local lines <const>, decided_count <const> = self.lines, self.decided_count
  self.lines, self.decided_count, self.size, self.state = {}, 0, 0, "none"
  local event <const> = merge_pieces(lines, decided_count, "\n")
  event.is_partial = event.is_partial or is_split
  self.emit(event)
  for i = decided_count + 1, #lines do add_line(self, lines[i]) end
end

function add_line(self, line)
  if not self.rules then return self.emit(line) end
  local line_count <const> = #self.lines
  local verdict, state = "maybe", self.state
  if line.text:find "%S" then
    verdict, state = self.rules(state, line.text)
  elseif line_count == 0 then
    return -- Blank lines between events are skipped.
  end
  if line_count > 0 then
    local is_full <const> = self.size + #line.text > self.size_max or line_count >= EVENT_LINES_MAX
      or self.lines[line_count].is_partial
    if verdict == "start" or is_full or verdict == "maybe" and line_count - self.decided_count >= PENDING_LINES_MAX then
      local must_split_event <const> = verdict == "join"
      if must_split_event then self.decided_count = line_count end
      emit_pending_event(self, must_split_event)
      if not must_split_event then return add_line(self, line) end
    end
  end
  self.lines[#self.lines + 1], self.size, self.state = line, self.size + #line.text + 1, state
  if verdict ~= "maybe" or #self.lines == 1 then self.decided_count = #self.lines end
end

local function join_fragments(self)
  local fragments <const> = self.fragments
  self.fragments, self.fragments_size = {}, 0
  add_line(self, merge_pieces(fragments, #fragments, ""))
end

---@param line myco.multiline.line
function Joiner:add(line)
  if self.fragments[1] then
    -- A container runtime may split a line mid-character. Allow more there, as a cut would leave invalid UTF-8.
    local limit_factor <const> = line.text:find "^[\x80-\xbf]" and 2 or 1
    if self.fragments_size + #line.text > limit_factor * self.size_max
        or #self.fragments >= limit_factor * EVENT_LINES_MAX then
      join_fragments(self)
    end
  elseif not line.is_partial then
    return add_line(self, line)
  end
  self.fragments[#self.fragments + 1], self.fragments_size = line, self.fragments_size + #line.text
  if not line.is_partial then join_fragments(self) end
end

--- Returns whether the last line still lacks its final fragment.
---@return boolean
function Joiner:has_open_line() return self.fragments[1] ~= nil end

--- Returns the oldest line that has not been emitted.
---@return myco.multiline.line?
function Joiner:oldest() return self.lines[1] or self.fragments[1] end

--- Returns the pending event's most recent line or fragment. The event's timeout counts from when that line was read.
---@return myco.multiline.line?
function Joiner:latest() return self.fragments[#self.fragments] or self.lines[self.decided_count] end

--- Emits the pending events.
---@param is_due (fun(latest: myco.multiline.line): boolean)? Selects the events. (default: all)
function Joiner:flush(is_due)
  local latest_line = self:latest()
  while latest_line and (not is_due or is_due(latest_line)) do
    if self.fragments[1] then join_fragments(self) else emit_pending_event(self) end
    latest_line = self:latest()
  end
end

return M
