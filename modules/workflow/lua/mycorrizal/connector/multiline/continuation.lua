-- Joins a container log line whose fragments are in several files, because the log was rotated between them.
--
--     0.log.20260101   … stdout P "order 7 was "        position: continued = { file = HASH, stdout = 2 }
--     0.log            stderr F …, stdout F "paid", …
--
-- The newer file's lines wait here until the line is complete. The older file then delivers it, with a position that
-- names the lines it has taken. After a crash between the two files' batches, the newer file still skips those lines.
-- If the line is still incomplete at the end of the newer file, all of that file's lines are taken, and the next file
-- continues in the same way.

local M <const> = {}

---@class myco.multiline.marker
---@field file string Identifies the newer file: a hash of the log's name and of the file's first line.
---@field stdout integer? The last line of this stream that was taken.
---@field stderr integer?
---@field is_passed boolean? The line continues beyond this file.
---@field later myco.multiline.marker[]? In the first marker: those of the files that follow.

---@class myco.multiline.continuation
---@field older myco.multiline.part? The file with the first fragments. Nil if all destinations have the joined line.
---@field lines myco.multiline.line[] The lines of the newer file that wait.
---@field marker myco.multiline.marker
---@field passed myco.multiline.part[] The files between `older` and this one.
---@field private open_streams table<string, true>? The streams with an incomplete line. Nil if the marker was stored.
---@field private bytes_left integer
local Continuation <const> = {}
Continuation.__index = Continuation

--- Returns the continuation for a file that begins, or nil if it continues no line.
---@param file string See myco.multiline.marker.
---@param older myco.multiline.part? The previous file of the same log.
---@param stored myco.multiline.marker? What an earlier run has taken from this file.
---@param size_max integer
---@return myco.multiline.continuation?
function M.new(file, older, stored, size_max)
  local open_streams <const> = older and older:open_streams()
  if not open_streams and not stored then return nil end
  return setmetatable({
    older = open_streams and older or nil, lines = {}, marker = stored or { file = file }, passed = {},
    bytes_left = 2 * size_max, open_streams = not stored and open_streams or nil,
  }, Continuation)
end

--- Returns the continuation for the next file, because this one has ended without completing the line.
---@param part myco.multiline.part The file that has ended.
---@param file string Identifies the next file.
---@param stored myco.multiline.marker? What an earlier run has taken from the next file.
---@return myco.multiline.continuation
function Continuation:pass_on(part, file, stored)
  local open_streams <const>, passed <const> = self.open_streams or {}, self.passed
  for _, line in ipairs(self.lines) do
    if not line.failure then
      self.marker[line.stream], open_streams[line.stream] = line.number, line.is_partial or nil
    end
  end
  self.marker.is_passed, passed[#passed + 1] = true, part
  local first_marker <const>, marker <const> = passed[1].continuation.marker, stored or { file = file }
  first_marker.later = first_marker.later or {}
  first_marker.later[#passed] = marker
  return setmetatable({
    older = self.older, lines = {}, marker = marker, bytes_left = self.bytes_left,
    open_streams = not stored and open_streams or nil, passed = passed,
  }, Continuation)
end

--- Adds the next line of the newer file. Returns true if no more lines need to wait.
---@param line myco.multiline.line
---@return boolean
function Continuation:add(line)
  local marker <const>, open_streams <const> = self.marker, self.open_streams
  self.lines[#self.lines + 1], self.bytes_left = line, self.bytes_left - #line.text - 1
  if marker.is_passed and self.older then return false end
  if not open_streams then return line.number >= math.max(marker.stdout or 0, marker.stderr or 0) end
  if open_streams[line.stream] then
    marker[line.stream], open_streams[line.stream] = line.number, line.is_partial or nil
  end
  return next(open_streams) == nil or self.bytes_left < 0
end

--- Returns the waiting lines that belong to the older file, and those that stay in the newer one.
---@return myco.multiline.line[] taken
---@return myco.multiline.line[] remaining
function Continuation:split()
  local taken <const>, remaining <const> = {}, {}
  for _, line in ipairs(self.lines) do
    table.insert(line.number <= (self.marker[line.stream] or 0) and taken or remaining, line)
  end
  return taken, remaining
end

return M
